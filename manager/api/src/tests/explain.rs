//! Tests of `/swarm/x/services/{name}/explain`.

use std::sync::Arc;
use std::time::Duration;

use model::object::task::{FailureSeries, RestartHistory};
use model::object::task_error::{TaskCause, TaskError};
use model::object::{NodeRole, NodeState, Task, TaskSlot, TaskState};
use serde_json::{Value, json};

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost, NOW};
use super::work::create_service;

/// Returns the spec of a process service, which the nodes in these tests can run.
fn spec(name: &str) -> Value {
    json!({"Name": name, "TaskTemplate": {"Runtime": "process", "ContainerSpec": {"Command": ["program"]}}})
}

/// Starts the API of a cluster with two nodes and creates this service in it.
async fn served(web: &Value) -> (TestApi, Arc<FakeCluster>) {
    let cluster = FakeCluster::new();
    cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    let api = TestApi::new(FakeHost::manager(&cluster));
    create_service(&api, web).await;
    (api, cluster)
}

async fn explain(api: &TestApi, service: &str) -> Value {
    api.get(&format!("/swarm/x/services/{service}/explain")).await.json()
}

/// Sets the restart history of a task whose predecessor has failed or completed.
fn restarted(task: &mut Task, failures: u32) {
    let since = (failures > 0).then_some(FailureSeries { since: NOW, count: failures });
    task.restarts = Some(Box::new(RestartHistory { count: 1, failures: since, ..RestartHistory::default() }));
}

#[tokio::test]
async fn causes_count_the_slots_without_a_running_task() {
    let mut web = spec("web");
    web["Mode"] = json!({"Replicated": {"Replicas": 4}});
    let (api, cluster) = served(&web).await;
    #[rustfmt::skip]
    let tasks = [ // id, slot, state, cause, error
        (1, 1, TaskState::Rejected, TaskCause::ImageNotFound, "No such image: nginx:nope"),
        (2, 2, TaskState::Rejected, TaskCause::ImageNotFound, "No such image: nginx:nope"),
        (3, 2, TaskState::Ready,    TaskCause::Other,         ""),
        (4, 3, TaskState::Failed,   TaskCause::Exited,        "task: non-zero exit (1)"),
        // Slot 4 has recovered, so the response does not contain its error.
        (5, 4, TaskState::Failed,   TaskCause::Exited,        "task: non-zero exit (2)"),
        (6, 4, TaskState::Running,  TaskCause::Other,         ""),
    ];
    for (id, slot, state, cause, error) in tasks {
        let task = cluster.task("web", id, TaskSlot::Number(slot), Some(2), state);
        cluster.change_task(task.id, |task| {
            task.status.error = TaskError::new(cause, error);
            if !state.is_final() {
                restarted(task, 1);
            }
        });
    }
    let explained = explain(&api, "web").await;
    let verdict = &explained["Verdict"];
    let causes = verdict["Causes"].as_array().expect("the response is a list").iter();
    let causes: Vec<_> = causes.map(|cause| (&cause["Summary"], &cause["Tasks"])).collect();
    let image = json!("2 of 4 tasks cannot get their image: No such image: nginx:nope");
    let exit = json!("1 of 4 tasks keeps failing: non-zero exit (1)");
    assert_eq!(causes, [(&image, &json!(2)), (&exit, &json!(1))]);
    assert_eq!(verdict["Causes"][0]["Hostname"], "host-2");
    assert_eq!(verdict["State"], "degraded");
    assert_eq!(explained["ServiceStatus"]["RunningTasks"], 1);
}

#[tokio::test]
async fn successful_end_is_an_error_unless_the_service_is_a_job() {
    for (mode, expected) in [("Replicated", 1), ("ReplicatedJob", 0)] {
        let mut web = spec("web");
        web["Mode"] = json!({ mode: {} });
        let (api, cluster) = served(&web).await;
        let ended = cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Complete);
        cluster.change_task(ended.id, |task| task.desired = TaskState::Shutdown);
        let next = cluster.task("web", 2, TaskSlot::Number(1), Some(2), TaskState::Ready);
        if mode == "Replicated" {
            cluster.change_task(next.id, |task| restarted(task, 0));
        }
        let explained = explain(&api, "web").await;
        let causes = explained["Verdict"]["Causes"].as_array().map_or(0, Vec::len);
        assert_eq!(causes, expected, "{explained}");
    }
}

#[tokio::test]
async fn waiting_tasks_and_unsuitable_nodes_have_a_reason() {
    let mut web = spec("web");
    web["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.hostname==host-2"]});
    let (api, cluster) = served(&web).await;
    let pending = cluster.task("web", 1, TaskSlot::Number(1), None, TaskState::Pending);
    cluster.change_task(pending.id, |task| task.status.error = "no suitable node (x)".into());
    let delayed = cluster.task("web", 2, TaskSlot::Number(2), Some(2), TaskState::Ready);
    cluster.change_task(delayed.id, |task| task.start_at = Some(NOW.plus(Duration::from_millis(3_200))));
    let explained = explain(&api, "web").await;
    let waiting = explained["Waiting"].as_array().expect("the response is a list").iter();
    let reasons: Vec<_> =
        waiting.map(|task| task["Reason"].as_str().expect("the reason is a string")).collect();
    assert_eq!(reasons, ["no suitable node (x)", "the restart delay (4 s left)"]);
    let suitable = |host: &str| {
        let nodes = explained["Nodes"].as_array().expect("the response is a list");
        nodes.iter().find(|node| node["Hostname"] == host).map(|node| node["Suitable"].clone())
    };
    assert_eq!((suitable("host-1"), suitable("host-2")), (Some(json!(false)), Some(json!(true))));
}

#[tokio::test]
async fn a_used_host_port_is_shown_with_the_service_that_uses_it() {
    let mut web = spec("web");
    web["EndpointSpec"] =
        json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}]});
    let (api, cluster) = served(&web).await;
    web["Name"] = "proxy".into();
    create_service(&api, &web).await;
    cluster.task("proxy", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
    let explained = explain(&api, "web").await;
    let nodes = explained["Nodes"].as_array().expect("the response is a list");
    let node = nodes.iter().find(|node| node["Hostname"] == "host-2").expect("host-2 is in the list");
    assert_eq!(node["Reasons"], json!(["host-mode port already in use: 8080/tcp, used by proxy"]));
}

#[tokio::test]
async fn a_limited_explanation_contains_the_tasks_that_deviate() {
    let mut web = spec("web");
    web["Mode"] = json!({"Replicated": {"Replicas": 100}});
    let (api, cluster) = served(&web).await;
    for slot in 1..=100 {
        let state = if slot == 70 { TaskState::Preparing } else { TaskState::Running };
        cluster.task("web", slot, TaskSlot::Number(slot.into()), Some(2), state);
    }
    let explained = api.get("/swarm/x/services/web/explain?limit=3").await.json();
    let tasks = explained["Tasks"].as_array().expect("the response is a list").iter();
    let slots: Vec<_> = tasks.map(|task| task["Slot"].as_u64().expect("the slot is a number")).collect();
    assert_eq!(
        (slots, &explained["Slots"], &explained["WaitingTasks"]),
        (vec![70, 1, 2], &json!(100), &json!(1))
    );
    assert_eq!(explained["Tasks"][0]["Hostname"], "host-2");
    assert_eq!(explained["Nodes"], json!([]), "no task waits for a node");

    cluster.task("web", 101, TaskSlot::Number(101), None, TaskState::Pending);
    let explained = api.get("/swarm/x/services/web/explain?limit=1").await.json();
    assert_eq!((&explained["Tasks"][0]["Slot"], &explained["Waiting"][0]["Slot"]), (&json!(70), &json!(101)));
    assert_eq!(explained["Nodes"].as_array().map(Vec::len), Some(1));
    assert_eq!(api.get("/swarm/x/services/web/explain?limit=x").await.error().0, 400);
}
