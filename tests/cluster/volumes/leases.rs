//! Shared data with a single writer: the old task is killed before its replacement starts.

use std::fs;

use harness::run;
use harness::services::{TestRuntime, TestTask};
use harness::wait::wait_until;
use serde_json::json;

use super::LATER;
use super::setup::VolumeCluster;

#[tokio::test]
#[ignore = "long"]
async fn task_without_a_daemon_is_killed_before_its_replacement_starts() {
    let mut test = VolumeCluster::start(1).await;
    // Both engines mount the same folder. The type makes the volume count as shared storage, and `bind` overrides it.
    let folder = run::folder().join("storage");
    fs::create_dir(&folder).unwrap();
    let driver = json!({ "Name": "local", "Options": { "type": "nfs-like", "o": "bind", "device": folder } });
    let options = json!({ "DriverConfig": driver, "Labels": { "swarm.volume.writers": "one" } });
    let mounts = json!([{ "Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": options }]);
    let service = TestRuntime::Docker
        .service("db", 1)
        .shell("trap exit TERM; while :; do hostname >>/data/writers; sleep 0.1; done")
        .with("TaskTemplate.ContainerSpec.Mounts", mounts)
        .with("TaskTemplate.Placement.Constraints", json!(["node.role==worker"]));
    // Returns the containers in the order of their writes. A container appears twice if another one wrote in between.
    let wait_for_writers = async |count: usize| {
        let read = async || {
            let text = fs::read_to_string(folder.join("writers")).unwrap_or_default();
            let mut writers: Vec<String> = text.lines().map(Into::into).collect();
            writers.dedup();
            if writers.len() == count { Ok(()) } else { Err(writers.join(" ")) }
        };
        wait_until("the next writer", LATER, read).await.unwrap();
    };
    test.cluster.client(0).create_service(&service).await.unwrap();
    wait_for_writers(1).await;

    let start_first = json!({ "Order": "start-first" });
    test.cluster
        .client(0)
        .change_service("db", |spec| spec.env(&["A=1"]).update(start_first.clone()))
        .await
        .unwrap();
    test.cluster.wait_for_update_state("db", &["completed"], LATER).await.unwrap();
    wait_for_writers(2).await;

    let lost = test.node_of_task().await;
    test.cluster.nodes[lost].kill();
    let other = test.cluster.id(test.other_worker(lost));
    let runs = |tasks: &[TestTask]| tasks.iter().any(|task| task.runs() && task.node == other);
    test.cluster.tasks_until("the replacement", "db", LATER, runs).await.unwrap();
    assert_eq!(test.engines[lost - 1].docker().run_successfully(&["ps", "-q"]).await.unwrap(), "");
    wait_for_writers(3).await;

    test.cluster.nodes[lost].launch().await.unwrap();
    let reported = async || {
        let tasks = test.swarm("service ps --no-trunc db", true).await;
        tasks.contains("could not renew the lease").then_some(()).ok_or(tasks)
    };
    wait_until("the reason of the kill", LATER, reported).await.unwrap();
    test.cluster.client(0).scale("db", 0).await.unwrap();
    let has_ended = |tasks: &[TestTask]| tasks.is_empty() || !tasks.iter().any(TestTask::runs);
    test.cluster.tasks_until("the end of the task", "db", LATER, has_ended).await.unwrap();
}
