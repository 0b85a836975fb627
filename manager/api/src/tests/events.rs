//! Tests of `/events`.

use std::sync::Arc;

use model::object::{NodeRole, NodeState, TaskSlot, TaskState};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use super::client::{TestApi, read_until};
use super::fake::{FakeCluster, FakeHost};
use super::work::{create_service, spec, update_service, url_encoded};

fn served() -> (TestApi, Arc<FakeCluster>) {
    let cluster = FakeCluster::new();
    cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    (TestApi::new(FakeHost::manager(&cluster)), cluster)
}

/// Returns all events so far. Each event consists of its type, action, object name and changed attributes.
async fn past_events(api: &TestApi, filters: &str) -> Vec<String> {
    let answer = api.get(&format!("/v1.41/events?since=0&until=1&filters={}", url_encoded(filters))).await;
    assert_eq!(answer.status, 200, "{}", answer.text);
    // All events of these tests happened later than one second after the Unix epoch.
    assert_eq!(answer.text, "");
    let answer =
        api.get(&format!("/v1.41/events?since=0&until=1795161601&filters={}", url_encoded(filters))).await;
    answer.text.lines().map(format_event).collect()
}

fn format_event(line: &str) -> String {
    let event: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    assert_eq!((&event["scope"], &event["time"]), (&json!("swarm"), &json!(1_795_161_600)));
    let attributes = event["Actor"]["Attributes"].as_object().expect("the event has attributes");
    let changed = attributes.iter().filter(|(name, _)| name.contains('.'));
    let changed: Vec<String> = changed
        .map(|(name, value)| format!("{name}={}", value.as_str().expect("the attribute is a string")))
        .collect();
    let name = attributes.get("name").and_then(Value::as_str).unwrap_or_default();
    let name = name.rsplit_once('.').map_or(name, |(name, _)| name);
    let kind = |member: &str| event[member].as_str().expect("the field is a string").to_string();
    [kind("Type"), kind("Action"), name.into()].into_iter().chain(changed).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn events_have_docker_format_and_filters() {
    let (api, cluster) = served();
    create_service(&api, &spec("web", "nginx:1")).await;
    update_service(&api, "web", "", |spec| {
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("nginx:2");
        spec["Mode"]["Replicated"]["Replicas"] = json!(3);
    })
    .await;
    update_service(&api, "web", "&rollback=previous", |_| ()).await;
    cluster.change_service("web", |service| service.update.as_mut().expect("update started").failed = 1);
    let task = cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Starting);
    cluster.change_task(task.id, |task| {
        task.status.state = TaskState::Running;
        task.status.ready = true;
    });
    let node = api.get("/nodes/host-2").await.json();
    let mut drained = node["Spec"].clone();
    drained["Availability"] = json!("drain");
    drained["Labels"] = json!({"disk": "ssd"});
    let target = format!("/nodes/host-2/update?version={}", node["Version"]["Index"]);
    assert_eq!(api.post(&target, &drained.to_string()).await.status, 200);
    api.send("DELETE", "/services/web", "").await;

    let all = [
        "node create host-1",
        "node create host-2",
        "service create web",
        "service update web image.new=nginx:2 image.old=nginx:1 replicas.new=3 replicas.old=1",
        "service update web image.new=nginx:1 image.old=nginx:2 replicas.new=1 replicas.old=3 updatestate.new=rollback_started",
        "task create web.1",
        "task update web.1 ready.new=true ready.old=false state.new=running state.old=starting",
        "node update host-2 availability.new=drain availability.old=active label.disk.new=ssd",
        "service remove web",
    ];
    let some = |start: &str| {
        all.iter().filter(|line| line.starts_with(start)).map(|line| line.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(past_events(&api, "{}").await, all);
    assert_eq!(past_events(&api, r#"{"type":["service"]}"#).await, some("service"));
    assert_eq!(
        past_events(&api, r#"{"type":{"node":true},"event":{"update":true}}"#).await,
        some("node update")
    );
    assert_eq!(past_events(&api, r#"{"node":["host-2"]}"#).await, [all[1], all[5], all[6], all[7]]);
    assert_eq!(past_events(&api, r#"{"task":["web.1"]}"#).await, some("task"));
    assert_eq!(past_events(&api, r#"{"scope":["local"]}"#).await, Vec::<String>::new());
    assert_eq!(past_events(&api, r#"{"container":["x"]}"#).await, Vec::<String>::new());
    let refused = api.get(&format!("/events?filters={}", url_encoded(r#"{"x":["y"]}"#))).await;
    assert_eq!(refused.error(), (400, "invalid filter 'x'".into()));
}

#[tokio::test]
async fn events_are_streamed_without_gaps() {
    let (api, cluster) = served();
    let mut client = api.connect().await;
    client
        .write_all(b"GET /v1.41/events?since=1795161600 HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .expect("send the request");
    read_until(&mut client, "host-2").await;
    create_service(&api, &spec("web", "nginx:1")).await;
    let read = read_until(&mut client, "\"web\"").await;
    assert!(read.contains(r#""Action":"create""#), "{read}");
    // Without `since`, the API does not return past events.
    let mut late = api.connect().await;
    late.write_all(b"GET /events HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .await
        .expect("send the request");
    read_until(&mut late, "\r\n\r\n").await;
    cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
    let read = read_until(&mut late, "web.1").await;
    assert!(!read.contains(r#""service""#) || read.contains(r#""Type":"task""#), "{read}");
    // The API disconnects a client that has missed events, instead of sending an incomplete stream.
    let mut later = cluster.store.snapshot();
    later.version.0 += 10;
    cluster.store.restore(later);
    read_until(&mut late, "").await;
}

#[tokio::test]
async fn streams_end_when_their_manager_stops() {
    for path in ["/events", "/services/web/logs?follow=1&stdout=1"] {
        let (api, cluster) = served();
        create_service(&api, &spec("web", "nginx:1")).await;
        let mut stream = api.connect().await;
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).await.unwrap();
        read_until(&mut stream, "\r\n\r\n").await;
        cluster.tasks.stop().await;
        let last_chunk = "0\r\n\r\n";
        assert_eq!(read_until(&mut stream, last_chunk).await, last_chunk, "{path}");
    }
}
