//! Changing the data key while the manager is running. At every step, a killed manager must be able to start again with
//! both keys.

use std::fs;
use std::path::Path;

use model::identity::DataKeys;
use model::object::{ClusterId, NodeId};
use store::Tables;

use super::group::{RaftTestGroup, data_key, data_keys, wait_until};
use super::{SECRET, create_cluster, create_node};
use crate::log_file::file_backend;
use crate::{SnapshotPolicy, force_new_cluster};

const PADDING: usize = 40_000;

fn both() -> DataKeys {
    DataKeys { current: data_key(2), version: 2, previous: Some(data_key(1)) }
}

fn second() -> DataKeys {
    DataKeys { previous: None, ..both() }
}

/// Starts another manager with a copy of the data on disk, as after a kill, and returns its state.
async fn found_after_a_kill(folder: &Path, keys: DataKeys) -> Result<Tables, String> {
    let mut group = RaftTestGroup::new();
    group.data_keys = keys;
    copy(folder, &group.path(1));
    group.start(1).await.map_err(|error| model::error_chain::Report(&error).to_string())?;
    let version = group.write(&create_node(u64::MAX - 1, 0)).await;
    group.all_reach(version).await;
    let tables = group.members[&1].store.snapshot();
    group.stop(1).await;
    Ok(tables)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
    fs::copy(from.with_extension("id"), to.with_extension("id")).unwrap();
}

async fn a_manager_with_a_log_and_snapshots() -> RaftTestGroup {
    let mut group = RaftTestGroup::new();
    group.policy = SnapshotPolicy { interval: 10_000, log_entries_kept: 200 };
    group.grow_to(1).await;
    group.write(&create_cluster(1)).await;
    for number in 10..100 {
        group.write(&create_node(number, PADDING)).await;
    }
    let raft = group.members[&1].raft.clone();
    raft.snapshot_now().await.unwrap();
    wait_until("a snapshot exists", || raft.status().snapshot.is_some()).await;
    for number in 100..130 {
        group.write(&create_node(number, PADDING)).await;
    }
    group
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_is_readable_after_a_kill_at_any_step() {
    let group = a_manager_with_a_log_and_snapshots().await;
    let (folder, member) = (group.path(1), &group.members[&1]);
    let expected = member.store.snapshot().nodes;
    // Only the keys are replaced here. Existing data is still encrypted with the old key, and new data uses the new
    // key.
    let setup = &member.raft.shared.setup;
    setup.sealer.set_keys(&both());
    group.write(&create_node(500, 10)).await;
    let mut steps = 0;
    let check = async |step: &str| {
        let tables =
            found_after_a_kill(&folder, both()).await.unwrap_or_else(|error| panic!("{step}: {error}"));
        assert_eq!(tables.nodes.len(), expected.len() + 2, "{step}");
        assert!(expected.iter().all(|node| tables.nodes.get(node.id) == Some(node)), "{step}");
    };
    check("after replacing the keys").await;
    // Re-encrypts the log part by part, as `LogStore::reencrypt` does.
    let mut from = Some(0);
    while let Some(start) = from {
        from = setup.log.reencrypt_part(start).await.unwrap();
        steps += 1;
        if steps < 4 || from.is_none() {
            check(&format!("after re-encrypting the log up to {from:?}")).await;
        }
    }
    assert!(steps > 1, "the log is too short for this test");
    let early = found_after_a_kill(&folder, second()).await;
    assert!(early.is_err_and(|error| error.contains("snapshot")), "the snapshots still need the old key");
    setup.snapshots.reencrypt().unwrap();
    check("after re-encrypting the snapshots").await;
    let tables = found_after_a_kill(&folder, second()).await.expect("no data needs the old key");
    assert_eq!(tables.nodes.len(), expected.len() + 2);
    let early = found_after_a_kill(&folder, data_keys()).await;
    assert!(early.is_err(), "the old key decrypts nothing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_that_is_written_to_changes_its_key_and_starts_with_the_new_one_alone() {
    let mut group = a_manager_with_a_log_and_snapshots().await;
    let member = &group.members[&1];
    let (raft, keys) = (member.raft.clone(), both());
    assert_eq!(raft.data_key_version(), 1);
    let resealing = async {
        raft.reencrypt(&keys).await.unwrap();
        raft.forget_previous_key(&keys);
    };
    let writing = async {
        for number in 200..260 {
            group.write(&create_node(number, 1_000)).await;
        }
    };
    tokio::join!(resealing, writing);
    assert_eq!(raft.data_key_version(), 2);
    raft.snapshot_now().await.unwrap();
    let version = group.write(&create_node(300, 0)).await;
    group.all_reach(version).await;
    let before = member.store.snapshot();
    group.stop(1).await;
    let error = group.start(1).await.unwrap_err();
    assert!(model::error_chain::Report(&error).to_string().contains("another data key"), "{error}");
    group.data_keys = second();
    group.start(1).await.unwrap();
    let version = group.write(&create_node(301, 0)).await;
    group.all_reach(version).await;
    let after = group.members[&1].store.snapshot();
    assert_eq!(after.nodes.len(), before.nodes.len() + 1);
    assert_eq!(after.cluster().unwrap().authority.key_pem.reveal(), SECRET);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_arrives_across_a_change_is_kept_under_the_new_key() {
    let group = a_manager_with_a_log_and_snapshots().await;
    let snapshots = &group.members[&1].raft.shared.setup.snapshots;
    let newest = snapshots.newest().unwrap().unwrap();
    // Receives a snapshot that is encrypted with the old key, and installs it after the old key was dropped.
    let mut reader = snapshots.read(&newest.snapshot).unwrap();
    let (unfinished, mut writer) = snapshots.create_unfinished(&newest.meta).unwrap();
    while let Some(chunk) = reader.next_chunk().unwrap() {
        std::io::Write::write_all(&mut writer, &chunk).unwrap();
    }
    writer.finish().unwrap();
    let received = snapshots.received(unfinished).unwrap();
    group.members[&1].raft.reencrypt(&both()).await.unwrap();
    group.members[&1].raft.forget_previous_key(&both());
    snapshots.install(&received).unwrap();
    assert!(snapshots.newest().unwrap().is_some(), "the snapshot can be read with only the new key");
    // A snapshot that was opened before the change stays readable.
    let mut reader = snapshots.read(&newest.snapshot).unwrap();
    while reader.next_chunk().unwrap().is_some() {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_works_during_a_key_change() {
    let mut group = a_manager_with_a_log_and_snapshots().await;
    group.members[&1].raft.shared.setup.sealer.set_keys(&both());
    group.write(&create_node(500, 10)).await;
    group.stop(1).await;
    let (path, keys) = (group.path(1), both());
    let forced =
        force_new_cluster(&path, ClusterId(5), &keys, NodeId(1), "127.0.0.1:1001", |_, _| None).unwrap();
    group.data_keys = second();
    group.start_on(forced.raft_id, 1, file_backend).await.unwrap();
    assert!(group.members[&forced.raft_id].store.snapshot().nodes.get(NodeId(500)).is_some());
}
