//! An important service in a full cluster. `tests/scenarios/priority.txt` checks which tasks it replaces.

use harness::cluster::{SOON, TestCluster};
use harness::commands::run_swarm;
use harness::services::TestRuntime;
use serde_json::json;

#[tokio::test]
async fn important_service_replaces_one_task_after_the_loss_of_its_node() {
    let mut cluster = TestCluster::new(1, 2).await.unwrap();
    let client = cluster.client(0);
    let node = serde_json::to_value(client.node(cluster.id(1)).await.unwrap()).unwrap();
    let half = node["Description"]["Resources"]["NanoCPUs"].as_i64().unwrap() / 2;
    let service = |name, replicas| {
        TestRuntime::Process
            .service(name, replicas)
            .with("TaskTemplate.RestartPolicy", json!(null))
            .with("TaskTemplate.Placement.Constraints", json!(["node.role==worker"]))
            .with("TaskTemplate.Resources.Reservations.NanoCPUs", json!(half))
    };
    client
        .create_service(&service("shop", 1).with("Labels", json!({ "swarm.priority": "10" })))
        .await
        .unwrap();
    client.create_service(&service("batch", 3)).await.unwrap();
    let lost = cluster.wait_for_running("shop", 1, SOON).await.unwrap().remove(0).node;
    cluster.wait_for_running("batch", 3, SOON).await.unwrap();

    let index = cluster.index_of(&lost).unwrap();
    let start = tokio::time::Instant::now();
    cluster.nodes[index].kill();
    cluster
        .tasks_until("shop runs on the other worker", "shop", SOON, |tasks| {
            tasks.iter().any(|task| task.runs() && task.node != lost)
        })
        .await
        .unwrap();
    println!("shop runs again after {:?}", start.elapsed());

    let batch = client.tasks("batch").await.unwrap();
    assert_eq!(batch.iter().filter(|task| task.runs()).count(), 1, "{batch:?}");
    for command in ["service ps --no-trunc batch", "events --since 1h --until 0s"] {
        let output = run_swarm(&cluster.nodes[0], &Vec::from_iter(command.split(' ')), "").await.unwrap();
        assert!(output.stdout.contains("make room for shop.1"), "{}{}", output.stdout, output.stderr);
    }
}
