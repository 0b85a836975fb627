//! A task stays with its data, on nodes with separate engines.

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::engine::start_engines;
use harness::services::{TestRuntime, TestTask};
use model::object::NodeState;
use serde_json::{Value, json};

pub async fn database_waits_for_its_node_and_finds_its_data_again() {
    let mut options = options(1, 2);
    let _engines = start_engines(&mut options).await;
    let mut cluster = TestCluster::with_options(1, options).await.unwrap();
    // Each start adds a line. The task only gets the state `running` if the file has the expected number of lines.
    let script = "echo start >> /data/log; [ $(wc -l < /data/log) = $STARTS ] && exec sleep 1000";
    let mounts = json!([{ "Type": "volume", "Source": "shop_data", "Target": "/data" }]);
    let service = |starts: u32| {
        TestRuntime::Docker
            .service("db", 1)
            .shell(script)
            .env(&[&format!("STARTS={starts}")])
            .with("TaskTemplate.ContainerSpec.Mounts", mounts.clone())
            .with("TaskTemplate.RestartPolicy", json!({ "Condition": "none" }))
            .with("TaskTemplate.Placement.Constraints", json!(["node.role==worker"]))
    };
    cluster.client(0).create_service(&service(1)).await.unwrap();
    let first = running(&cluster).await;
    let index = cluster.index_of(&first.node).unwrap();

    // The node is lost. Another node is free, but does not have the data.
    cluster.nodes[index].kill();
    cluster.wait_for_node_state(index, NodeState::Down, SOON).await.unwrap();
    let waits = "which is down and has the volume shop_data";
    let shown = run_swarm(&cluster.nodes[0], &["service", "ps", "--no-trunc", "db"], "").await.unwrap();
    assert!(shown.stdout.contains(waits), "{shown:?}");
    let problems = run_swarm(&cluster.nodes[0], &["doctor"], "").await.unwrap();
    assert!(problems.stdout.contains(waits), "{problems:?}");

    // The node returns, and the container still runs.
    cluster.nodes[index].launch().await.unwrap();
    cluster.wait_for_node_state(index, NodeState::Ready, SOON).await.unwrap();
    assert_eq!(running(&cluster).await.id, first.id, "the task continues");

    // A new specification starts on the same node, with the same data, and so does a new service with the same name.
    cluster
        .client(0)
        .change_service("db", |spec| spec.env(&["STARTS=2"]).update(json!({ "Order": "start-first" })))
        .await
        .unwrap();
    cluster.wait_for_update_state("db", &["completed"], SOON).await.unwrap();
    assert_eq!(running(&cluster).await.node, first.node);
    cluster.client(0).remove_service("db").await.unwrap();
    cluster.client(0).create_service(&service(3)).await.unwrap();
    assert_eq!(running(&cluster).await.node, first.node);
    let copies: Value = cluster.client(0).get("/swarm/x/volumes").await.unwrap().json().unwrap();
    assert_eq!((copies.as_array().unwrap().len(), &copies[0]["UsedBy"]), (1, &json!(["db.1"])), "{copies}");
}

async fn running(cluster: &TestCluster) -> TestTask {
    let tasks = cluster.wait_for_running("db", 1, SOON).await.unwrap();
    tasks.into_iter().find(TestTask::runs).expect("one task runs")
}
