//! Tests of `/swarm/x/overview`.

use model::object::{NodeId, NodeRole, NodeState, TaskSlot, TaskState};
use model::time::Clock;
use model::wire::load::{LoadReport, LoadSample};
use serde_json::json;
use system::clock::SystemClock;

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost, id_of};
use super::work::{create_service, spec};

#[tokio::test]
async fn overview_works_with_and_without_a_leader() {
    let cluster = FakeCluster::new();
    cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    let api = TestApi::new(FakeHost::manager(&cluster));
    let mut web = spec("shop_web", "nginx:1");
    web["Labels"] = json!({"com.docker.stack.namespace": "shop"});
    create_service(&api, &web).await;
    create_service(&api, &spec("db", "postgres:17")).await;
    let task = cluster.task("shop_web", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
    cluster.task("db", 2, TaskSlot::Number(1), None, TaskState::Pending);
    let sample = LoadSample { cpu_millis: Some(500), new_connections: 10, ..LoadSample::default() };
    let report = LoadReport { node: sample, tasks: vec![(task.id, sample)], ..LoadReport::default() };
    cluster.load.record(NodeId(id_of(2)), report, &cluster.store.snapshot(), SystemClock.monotonic());

    let shown = api.get("/swarm/x/overview").await.json();
    assert_eq!(
        (&shown["Leader"], &shown["RunningTasks"], &shown["DesiredTasks"]),
        (&json!("host-1"), &json!(1), &json!(2))
    );
    let node = &shown["Nodes"][1];
    assert_eq!(
        (&node["Hostname"], &node["Cpus"], &node["UsedCpus"]),
        (&json!("host-2"), &json!(2.0), &json!(0.5))
    );
    assert_eq!(
        (&node["Tasks"][0]["Name"], &node["Tasks"][0]["Service"]),
        (&json!("web.1"), &json!("shop_web"))
    );
    assert_eq!((&shown["Unassigned"][0]["Name"], &shown["UnassignedCount"]), (&json!("db.1"), &json!(1)));
    assert_eq!(
        (&shown["Services"][0]["Name"], &shown["Services"][1]["Name"]),
        (&json!("db"), &json!("shop_web"))
    );
    assert_eq!(shown["Services"][1]["Load"]["NewConnectionsPerSecond"], 2.0);
    assert_eq!((&shown["Stacks"][0]["Name"], &shown["Stacks"][0]["Revision"]), (&json!("shop"), &json!(0)));

    cluster.lose_leader();
    let shown = api.get("/swarm/x/overview?filter=Shop").await.json();
    assert_eq!((&shown["Leader"], &shown["ServiceCount"]), (&json!(""), &json!(1)));
    assert_eq!((&shown["Services"][0]["RunningTasks"], shown["Services"][0].get("Load")), (&json!(1), None));
    assert_eq!(shown["Nodes"].as_array().map(Vec::len), Some(2));
    assert_eq!(api.get("/swarm/x/overview?offset=x").await.error(), (400, "invalid offset 'x'".into()));
}
