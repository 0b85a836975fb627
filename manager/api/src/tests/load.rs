//! Tests of `/swarm/x/load`.

use model::object::{NodeId, NodeRole, NodeState, TaskId, TaskSlot, TaskState};
use model::time::Clock;
use model::wire::load::{LoadReport, LoadSample};
use serde_json::json;
use system::clock::SystemClock;

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost, id_of};
use super::work::create_service;

#[tokio::test]
async fn load_is_shown_for_the_cluster_a_service_and_a_node() {
    let cluster = FakeCluster::new();
    cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    let api = TestApi::new(FakeHost::manager(&cluster));
    let resources = json!({"Limits": {"MemoryBytes": 64 << 20}});
    let template =
        json!({"Runtime": "process", "ContainerSpec": {"Command": ["program"]}, "Resources": resources});
    create_service(&api, &json!({"Name": "web", "TaskTemplate": template})).await;
    let task = cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
    let empty = api.get("/swarm/x/load/services/web").await.json();
    assert_eq!((&empty["Load"], &empty["Tasks"][0]["Load"]), (&json!(null), &json!(null)));

    let sample = LoadSample {
        cpu_millis: Some(1_500),
        memory_kib: Some(32 << 10),
        open_connections: 2,
        new_connections: 10,
        first_byte_us: Some(2_500),
        ..LoadSample::default()
    };
    let report = LoadReport { node: sample, tasks: vec![(task.id, sample)], ..LoadReport::default() };
    cluster.load.record(NodeId(id_of(2)), report, &cluster.store.snapshot(), SystemClock.monotonic());
    let load = json!({
        "Cpus": 1.5, "MemoryBytes": 32 << 20, "ReceivedBytesPerSecond": null, "SentBytesPerSecond": null,
        "OpenConnections": 2, "NewConnectionsPerSecond": 2.0, "FailedConnectionsPerSecond": 0.0, "FirstByteMs": 2.5,
    });
    let all = api.get("/swarm/x/load").await.json();
    assert_eq!((&all["Services"][0]["Name"], &all["Services"][0]["Load"]), (&json!("web"), &load));
    assert_eq!((&all["Nodes"][0]["Load"], &all["Nodes"][1]["Load"]), (&json!(null), &load));
    for path in ["services/web", "nodes/host-2"] {
        let one = api.get(&format!("/swarm/x/load/{path}")).await.json();
        let task = &one["Tasks"][0];
        assert_eq!((&one["Load"], &task["Load"], &task["Name"]), (&load, &load, &json!("web.1")), "{path}");
        assert_eq!((&task["Hostname"], &task["MemoryLimitBytes"]), (&json!("host-2"), &json!(64 << 20)));
    }

    let tasks_of = async |query: String| api.get(&format!("/swarm/x/load/services/web?tasks={query}")).await;
    assert_eq!(tasks_of(task.id.to_string()).await.json()["Tasks"][0]["Load"], load);
    let other = tasks_of(TaskId(9).to_string()).await.json();
    assert_eq!((&other["Load"], other["Tasks"].as_array()), (&load, None), "only the tasks are limited");
    assert_eq!(tasks_of("?".into()).await.status, 400);

    assert_eq!(api.get("/swarm/x/load/services/none").await.error(), (404, "service none not found".into()));
    assert_eq!(api.get("/swarm/x/load/nodes/none").await.error(), (404, "node none not found".into()));
    cluster.lose_leader();
    assert_eq!(api.get("/swarm/x/load").await.status, 500);
}
