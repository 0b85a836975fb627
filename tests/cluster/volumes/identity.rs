//! Nodes check the data before each start, and before it replaces a copy.

use std::fs;

use harness::commands::run_swarm;
use harness::wait::wait_until;
use serde_json::json;

use super::LATER;
use super::setup::VolumeCluster;

#[tokio::test]
async fn task_waits_for_deleted_data_and_its_standby_copy_is_kept() {
    let test = VolumeCluster::start(1).await;
    let script =
        "trap exit INT; [ -e /data/rows ] || echo >>/shared/empty; touch /data/rows; sleep 1000 & wait";
    let service = test.service(script, vec![]).with("Labels", json!({ "swarm.copy": "5s" }));
    test.cluster.client(0).create_service(&service).await.unwrap();
    let first = test.node_of_task().await;
    let second = test.other_worker(first);
    test.wait_for_copy("a standby copy", |copy| copy["Standby"] == true).await;
    let empty_starts = || fs::read_to_string(test.shared.join("empty")).unwrap().len();

    delete_volume(&test, first).await;
    test.cluster.client(0).scale("db", 1).await.unwrap();
    wait_for_error(&test, "is missing. Use another copy").await;

    // The engine creates a new volume for any container that mounts its name.
    let docker = test.engines[first - 1].docker();
    docker.run_successfully(&["volume", "create", "data"]).await.unwrap();
    fs::write(test.folder(first, "data").join("other"), "").unwrap();
    wait_for_error(&test, "contains other data").await;
    let is_refused =
        |copy: &serde_json::Value| copy["Job"]["Error"].to_string().contains("contains other data");
    test.wait_for_copy("a refused update of the standby copy", is_refused).await;
    assert!(test.folder(second, "data").join("rows").exists());

    test.swarm("volume recover data", true).await;
    assert_eq!((test.node_of_task().await, empty_starts()), (second, 1));
    assert!(test.folder(first, "data").join("other").exists());

    // A user puts files into a new volume by hand.
    delete_volume(&test, second).await;
    test.engines[second - 1].docker().run_successfully(&["volume", "create", "data"]).await.unwrap();
    test.swarm("volume accept data", false).await;
    fs::write(test.folder(second, "data").join("rows"), "").unwrap();
    test.cluster.client(0).scale("db", 1).await.unwrap();
    wait_for_error(&test, "swarm volume accept data").await;
    test.swarm("volume accept data", true).await;
    assert_eq!((test.node_of_task().await, empty_starts()), (second, 1));
}

/// Stops the service, and deletes its volume directly in the engine.
async fn delete_volume(test: &VolumeCluster, worker: usize) {
    test.cluster.client(0).scale("db", 0).await.unwrap();
    let docker = test.engines[worker - 1].docker();
    let delete =
        async || docker.run_successfully(&["volume", "rm", "data"]).await.map_err(|error| error.to_string());
    wait_until("the removal of the volume", LATER, delete).await.unwrap();
}

async fn wait_for_error(test: &VolumeCluster, text: &str) {
    let shown = async || {
        let tasks =
            run_swarm(&test.cluster.nodes[0], &["service", "ps", "--no-trunc", "db"], "").await.unwrap();
        tasks.stdout.contains(text).then_some(()).ok_or(tasks.stdout)
    };
    wait_until(text, LATER, shown).await.unwrap();
}
