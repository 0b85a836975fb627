//! Members whose disks were restored from older copies must not vote, and must never replace committed entries.

use std::fs;
use std::path::Path;

use model::object::NodeId;

use super::create_node;
use super::group::{RaftTestGroup, retry_until_ready, wait_until};
use crate::StopReason;
use crate::log_file::file_backend;

/// Copies the data of a stopped member.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// Replaces the data of a member with an older copy, and starts the member.
async fn restore(group: &mut RaftTestGroup, raft_id: u64, image: &Path) {
    fs::remove_dir_all(group.path(raft_id)).unwrap();
    copy(image, &group.path(raft_id));
    group.start(raft_id).await.unwrap();
}

/// Creates nodes with these numbers, and waits until every running member has applied the changes.
async fn write(group: &RaftTestGroup, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let version = group.write(&create_node(number, 0)).await;
        group.all_reach(version).await;
    }
}

async fn stop_reason(group: &RaftTestGroup, raft_id: u64) -> StopReason {
    let mut failure = group.members[&raft_id].raft.watch_failure();
    failure.wait_for(Option::is_some).await.unwrap().clone().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_restored_from_an_older_copy_stops_and_joins_again_under_a_new_id() {
    let mut group = RaftTestGroup::of(3).await;
    let leader = group.leader().await;
    let restored = if leader == 3 { 2 } else { 3 };
    let images = tempfile::tempdir().unwrap();
    write(&group, 0..3).await;
    group.stop(restored).await;
    copy(&group.path(restored), images.path());
    group.start(restored).await.unwrap();
    write(&group, 3..10).await;

    group.stop(restored).await;
    restore(&mut group, restored, images.path()).await;
    assert_eq!(stop_reason(&group, restored).await, StopReason::Reverted);
    let raft = group.members[&leader].raft.clone();
    wait_until("the loss is detected", || {
        raft.status().member(restored).is_some_and(|member| member.reverted)
    })
    .await;

    group.stop(restored).await;
    fs::remove_dir_all(group.path(restored)).unwrap();
    group.start_on(9, restored, file_backend).await.unwrap();
    retry_until_ready(|| raft.remove(restored)).await.unwrap();
    retry_until_ready(|| raft.add_learner(9, NodeId(restored.into()), "127.0.0.1:1")).await.unwrap();
    retry_until_ready(|| raft.add_voter(9)).await.unwrap();
    write(&group, 10..11).await;
    assert_eq!(group.members[&9].store.snapshot().nodes.len(), 11);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_restored_from_older_copies_does_not_replace_committed_entries() {
    let mut group = RaftTestGroup::of(3).await;
    let images = tempfile::tempdir().unwrap();
    write(&group, 0..3).await;
    for raft_id in 1..=3 {
        group.stop(raft_id).await;
        copy(&group.path(raft_id), &images.path().join(raft_id.to_string()));
    }
    for raft_id in 1..=3 {
        group.start(raft_id).await.unwrap();
    }
    write(&group, 3..10).await;
    let newest_term = group.members[&3].raft.status().term;
    for raft_id in 1..=3 {
        group.stop(raft_id).await;
    }
    // While the third member is stopped, no other member can detect that these two have lost entries.
    for raft_id in 1..=2 {
        restore(&mut group, raft_id, &images.path().join(raft_id.to_string())).await;
    }
    // Raft identifies an entry only by its index, its term and its leader. The new entries must therefore have a later
    // term than the lost ones.
    while group.members[&group.leader().await].raft.status().term <= newest_term {
        let leader = group.leader().await;
        let _ = group.members[&leader].raft.transfer_leadership(3 - leader).await; // a failed transfer leads to an election
    }
    write(&group, 20..21).await;
    group.start(3).await.unwrap();
    assert_eq!(stop_reason(&group, 3).await, StopReason::Contradicted);
    assert_eq!(group.members[&3].store.snapshot().nodes.len(), 10, "the third member keeps the newest data");
}
