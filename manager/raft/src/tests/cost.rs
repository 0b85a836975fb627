//! The cost of writes: concurrent writes share syncs, and tasks are compressed.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::future::join_all;
use model::object::{ServiceId, Task, TaskId, TaskSlot, TaskState};
use model::random::SeededRandom;
use model::time::Timestamp;
use store::{ObjectWrite, Proposal, ProposedChange};

use super::disk::{DiskFaults, FaultyDisk};
use super::group::{RaftTestGroup, wait_until};
use super::{create_cluster, create_node};
use crate::SnapshotPolicy;
use crate::types::EncodedProposal;

const TASKS: u64 = 200;

fn create_tasks(id: u64) -> Proposal {
    let mut random = SeededRandom::new(id, "tasks");
    let task = |slot| {
        let id = TaskId::generate(&mut random);
        let task = Task::new(id, ServiceId(1), TaskSlot::Number(slot), 1, TaskState::Running);
        ProposedChange::Task(ObjectWrite::create(task))
    };
    Proposal { id, at: Timestamp(1), changes: (1..=TASKS).map(task).collect() }
}

#[test]
fn only_proposals_without_secrets_are_compressed() {
    let with =
        |other: Proposal| Proposal { changes: [create_tasks(1).changes, other.changes].concat(), ..other };
    #[rustfmt::skip]
    let cases = [ // proposal, is compressed
        (create_tasks(1),         true),
        (with(create_cluster(1)), false),
        (create_node(1, 10_000),  false),
    ];
    for (proposal, is_compressed) in cases {
        let plain = EncodedProposal::new(&proposal);
        let stored = plain.clone().compressed(&proposal);
        assert!(if is_compressed { 4 * stored.bytes() < plain.bytes() } else { stored == plain }, "{stored}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compressed_tasks_survive_restarts_and_reach_new_members() {
    let mut group = RaftTestGroup::new();
    group.policy = SnapshotPolicy { interval: 20, log_entries_kept: 0 };
    group.grow_to(1).await;
    for id in 1..=30 {
        group.write(&create_tasks(id)).await;
    }
    let raft = group.members[&1].raft.clone();
    wait_until("the log is purged", || raft.status().purged.is_some()).await;
    assert!(raft.snapshot_bytes() < 30 * TASKS * 40, "{} bytes", raft.snapshot_bytes());
    let before = group.stop(1).await.store.snapshot();
    group.start(1).await.unwrap();
    group.start(2).await.unwrap();
    group.join(2).await;
    group.all_reach(group.write(&create_node(99, 0)).await).await;
    for member in group.members.values() {
        let tables = member.store.snapshot();
        assert!(tables.tasks == before.tasks);
        assert_eq!(tables.tasks_of_service(ServiceId(1)).count() as u64, 30 * TASKS);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_not_lost_or_mixed_up_while_they_wait_for_a_slow_batch() {
    let mut group = RaftTestGroup::of(1).await;
    group.stop(1).await;
    let faults = Arc::new(DiskFaults::default());
    let switches = faults.clone();
    group.start_on(1, 1, move |path| FaultyDisk::open(path, switches)).await.unwrap();
    group.write(&create_node(1_000, 0)).await;
    faults.sync_takes_ms.store(50, SeqCst);
    let (member, before) = (&group.members[&1], faults.syncs.load(SeqCst));
    let write = async |number| {
        let proposal = create_node(number, 0);
        // Every third caller gives up, which must not hold up the others.
        let patience = Duration::from_millis(if number % 3 == 0 { 1 } else { 60_000 });
        let Ok(written) = tokio::time::timeout(patience, member.raft.propose(&proposal)).await else {
            return assert_eq!(number % 3, 0);
        };
        let node = member.store.snapshot().nodes.iter().find(|node| node.id.0 == number.into()).cloned();
        assert_eq!(node.unwrap().meta.version, written.unwrap());
    };
    join_all((0..100).map(write)).await;
    let syncs = faults.syncs.load(SeqCst) - before;
    assert!(syncs <= 20, "{syncs} syncs for 100 writes");
}
