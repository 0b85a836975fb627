//! Tests of `/tasks`.

use std::sync::Arc;
use std::time::Duration;

use model::object::{NodeId, NodeRole, NodeState, TaskSlot, TaskState};
use serde_json::json;

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost, NOW, id_of};
use super::work::{create_service, spec, update_service, url_encoded};

const IN_A_SECOND: Duration = Duration::from_secs(1);

/// Starts the API of a cluster with two services: `web` has two slots, the first with an additional failed task. The
/// global service `all` has a task on each of two nodes.
async fn served() -> (TestApi, Arc<FakeCluster>) {
    let cluster = FakeCluster::new();
    cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    let api = TestApi::new(FakeHost::manager(&cluster));
    let mut web = spec("web", "nginx:1");
    web["Labels"] = json!({"tier": "front"});
    create_service(&api, &web).await;
    let mut all = spec("all", "nginx:1");
    all["Mode"] = json!({"Global": {}});
    create_service(&api, &all).await;
    let failed = cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Failed);
    cluster.change_task(failed.id, |task| {
        task.desired = TaskState::Shutdown;
        task.status.error = "task: non-zero exit (1)".into();
        task.status.container.as_mut().expect("the task has a container").exit_code = Some(1);
    });
    cluster.task("web", 2, TaskSlot::Number(1), Some(1), TaskState::Running);
    cluster.task("web", 3, TaskSlot::Number(2), None, TaskState::Pending);
    cluster.task("all", 4, TaskSlot::Node(NodeId(id_of(1))), Some(1), TaskState::Running);
    cluster.task("all", 5, TaskSlot::Node(NodeId(id_of(2))), Some(2), TaskState::Running);
    (api, cluster)
}

fn id(number: u8) -> String {
    model::object::TaskId(id_of(number)).to_string()
}

#[tokio::test]
async fn task_is_shown_in_docker_format() {
    let (api, cluster) = served().await;
    let service = cluster.service("web");
    let task = api.get(&format!("/v1.41/tasks/{}", id(1))).await.json();
    assert_eq!(
        task,
        json!({
            "ID": id(1), "Version": {"Index": 7}, "CreatedAt": "2026-11-20T08:00:00Z", "UpdatedAt": "2026-11-20T08:00:00Z",
            "Name": format!("web.1.{}", id(1)), "Labels": {"tier": "front"},
            "Spec": {"ContainerSpec": {"Image": "nginx:1", "TTY": false, "ReadOnly": false}, "ForceUpdate": 0, "Runtime": "container"},
            "ServiceID": service.id.to_string(), "Slot": 1, "NodeID": NodeId(id_of(2)).to_string(),
            "Status": {
                "Timestamp": "2026-11-20T08:00:00Z", "State": "failed", "Message": "failed", "Err": "task: non-zero exit (1)",
                "Cause": "other",
                "ContainerStatus": {"ContainerID": "container1", "PID": 42, "ExitCode": 1}, "PortStatus": {},
            },
            "DesiredState": "shutdown", "SpecNumber": 1,
            "Timeline": [
                {"Time": "2026-11-20T08:00:00Z", "Text": "Created"},
                {"Time": "2026-11-20T08:00:00Z", "Text": "Failed: non-zero exit (1)"},
            ],
        })
    );
    for name in [format!("web.1.{}", id(2)), id(2)[..6].to_string(), "web.1".to_string()] {
        assert_eq!(api.get(&format!("/tasks/{name}")).await.json()["ID"], id(2), "{name}");
    }
    let global = api.get(&format!("/tasks/{}", id(5))).await.json();
    assert_eq!(global["Name"], format!("all.{}.{}", NodeId(id_of(2)), id(5)));
    assert_eq!(global.get("Slot"), None);
    assert_eq!(api.get("/tasks/nobody").await.error(), (404, "task nobody not found".into()));
    assert_eq!(api.get("/tasks/4").await.status, 404);
    assert_eq!(api.post("/tasks/create", "{}").await.status, 404);
}

#[tokio::test]
async fn limited_list_begins_with_tasks_that_do_not_run() {
    let (api, cluster) = served().await;
    cluster
        .change_task(model::object::TaskId(id_of(4)), |task| task.status.applied_at = NOW.plus(IN_A_SECOND));
    let list = async |query: &str| -> Vec<String> {
        let tasks = api.get(&format!("/tasks{query}")).await.json();
        let ids = tasks.as_array().expect("the response is a list").iter().map(|task| task["ID"].as_str());
        ids.map(|id| id.expect("the task has an ID").to_owned()).collect()
    };
    assert_eq!(list("?limit=2").await, [3, 4].map(id), "the pending task, and the newest change");
    assert_eq!(list("?limit=0").await, Vec::<String>::new());
    assert_eq!(list("?limit=9").await.len(), 5);
    assert_eq!(api.get("/tasks?limit=x").await.error(), (400, "invalid limit 'x'".into()));
}

#[tokio::test]
async fn tasks_are_filtered() {
    let (api, cluster) = served().await;
    let service = cluster.service("web").id.to_string();
    #[rustfmt::skip]
    let cases = [ // filters, expected task numbers
        ("{}".to_string(),                                        vec![1, 2, 3, 4, 5]),
        (r#"{"service":["web"]}"#.into(),                         vec![1, 2, 3]),
        (format!(r#"{{"service":{{"{service}":true}}}}"#),        vec![1, 2, 3]),
        (r#"{"service":["web","all"],"node":["host-2"]}"#.into(), vec![1, 5]),
        (r#"{"node":["host-1"]}"#.into(),                         vec![2, 4]),
        (r#"{"desired-state":["running"]}"#.into(),               vec![2, 3, 4, 5]),
        (r#"{"desired-state":["shutdown"]}"#.into(),              vec![1]),
        (r#"{"desired-state":["shutdown","running"]}"#.into(),    vec![1, 2, 3, 4, 5]),
        (r#"{"selector":["tier=front"]}"#.into(),                 vec![1, 2, 3]),
        (r#"{"label":["tier=front"]}"#.into(),                    vec![1, 2, 3]),
        (r#"{"name":["web.2"]}"#.into(),                          vec![3]),
        (r#"{"runtime":["container"]}"#.into(),                   vec![1, 2, 3, 4, 5]),
        (r#"{"runtime":["plugin"]}"#.into(),                      vec![]),
        (format!(r#"{{"id":["{}"]}}"#, &id(4)[..8]),              vec![4]),
        (r#"{"_up-to-date":{"true":true},"service":["web"]}"#.into(), vec![1, 2, 3]),
    ];
    let list = async |filters: &str| {
        let tasks = api.get(&format!("/tasks?filters={}", url_encoded(filters))).await.json();
        let ids = tasks
            .as_array()
            .expect("the response is a list")
            .iter()
            .map(|task| task["ID"].as_str().expect("the task has an ID").to_string());
        let mut ids: Vec<String> = ids.collect();
        ids.sort();
        ids
    };
    for (filters, expected) in cases {
        assert_eq!(list(&filters).await, expected.into_iter().map(id).collect::<Vec<_>>(), "{filters}");
    }
    // A task with the previous task template is outdated. A task is up to date if only the number of its spec differs.
    update_service(&api, "web", "", |spec| spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("nginx:2"))
        .await;
    update_service(&api, "all", "", |spec| spec["Labels"] = json!({"a": "b"})).await;
    cluster.task("web", 6, TaskSlot::Number(2), Some(1), TaskState::Starting);
    assert_eq!(list(r#"{"_up-to-date":["true"]}"#).await, [4, 5, 6].map(id));
    assert_eq!(list(r#"{"_up-to-date":["false"]}"#).await, [1, 2, 3].map(id));
    #[rustfmt::skip]
    let refusals = [
        (r#"{"x":["a"]}"#,               400, "invalid filter 'x'"),
        (r#"{"desired-state":["x"]}"#,   400, "Invalid desired-state filter: 'x'"),
        (r#"{"_up-to-date":["x"]}"#,     400, "Invalid _up-to-date filter: 'x'"),
        (r#"{"service":["x"]}"#,         404, "service x not found"),
        (r#"{"node":["x"]}"#,            404, "node x not found"),
    ];
    for (filters, status, sentence) in refusals {
        let answer = api.get(&format!("/tasks?filters={}", url_encoded(filters))).await;
        assert_eq!(answer.error(), (status, sentence.into()));
    }
}
