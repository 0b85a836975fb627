//! The content of a volume cannot harm the daemon, and a copy does not open a volume to operators.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::Path;

use super::setup::VolumeCluster;

#[tokio::test]
async fn deeply_nested_folders_only_fail_their_job() {
    let test = VolumeCluster::start(1).await;
    let service = test.service("trap exit INT; touch /data/rows; sleep 1000 & wait", vec![]);
    test.cluster.client(0).create_service(&service).await.unwrap();
    let node = test.node_of_task().await;
    test.wait_for_copy("the record of the volume", |copy| copy["Name"] == "data").await;
    let data = test.folder(node, "data");
    nest(&data);
    test.add_folder_target(node).await;
    for command in ["volume clone data other", "volume backup data"] {
        let failed = test.swarm(command, false).await;
        assert!(failed.contains("nested too deeply"), "{command}: {failed}");
    }

    // A restore leaves the previous content in this folder, and the next job deletes it.
    let incoming = data.with_file_name("swarm-incoming");
    fs::create_dir(&incoming).unwrap();
    fs::rename(data.join("d"), incoming.join("d")).unwrap();
    test.swarm("volume backup data", true).await;
    assert!(!incoming.join("d").exists());
}

#[tokio::test]
async fn the_clone_of_a_volume_keeps_its_owner() {
    let test = VolumeCluster::start(1).await;
    for engine in &test.engines {
        for volume in [&["--label", "swarm.volume.owner=shop", "data"][..], &["open"]] {
            engine.docker().run_successfully(&[&["volume", "create"], volume].concat()).await.unwrap();
        }
    }
    let service = test.service("trap exit INT; touch /data/rows; sleep 1000 & wait", vec![]);
    test.cluster.client(0).create_service(&service).await.unwrap();
    test.wait_for_copy("the record of the volume", |copy| copy["Name"] == "data").await;
    // The record exists before the container starts, and a start during the last pass would fail the clone.
    let engine = &test.engines[test.node_of_task().await - test.managers];
    assert!(test.swarm("volume clone data open", false).await.contains("has another owner"));
    test.swarm("volume clone data other", true).await;
    let found = engine.docker().run_successfully(&["volume", "inspect", "other"]).await.unwrap();
    assert!(format!("{found:?}").contains("shop"), "{found:?}");
}

#[tokio::test]
async fn a_volume_receives_no_data_of_another_owner() {
    let test = VolumeCluster::start(2).await;
    let service = test.service("trap exit INT; touch /data/rows; sleep 1000 & wait", vec![]);
    test.cluster.client(0).create_service(&service).await.unwrap();
    test.wait_for_copy("the record of the volume", |copy| copy["Name"] == "data").await;
    let source = test.node_of_task().await - test.managers;
    for (engine, name) in [(source, "hooks"), (1 - source, "data")] {
        let create = ["volume", "create", "--label", "swarm.volume.owner=shop", name];
        test.engines[engine].docker().run_successfully(&create).await.unwrap();
    }
    let target = test.cluster.id(test.managers + 1 - source);
    for command in ["volume clone data hooks", &format!("volume move data --to {target}")] {
        let refused = test.swarm(command, false).await;
        assert!(refused.contains("has another owner"), "{command}: {refused}");
    }
}

/// Creates 19,000 nested folders. Their path is longer than the kernel accepts.
fn nest(top: &Path) {
    let mut folder = File::open(top).unwrap();
    for _ in 0..19_000 {
        let next = format!("/proc/self/fd/{}/d", folder.as_raw_fd());
        fs::create_dir(&next).unwrap();
        folder = File::open(next).unwrap();
    }
}
