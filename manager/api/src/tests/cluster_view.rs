//! Tests of `cluster.sock`, which shows the containers, images and volumes of all nodes. Each node has a fake Docker
//! Engine, and the transport between the nodes is in memory.

use std::sync::Arc;

use hyper::Request;
use model::object::{NodeId, NodeRole, NodeState};
use serde_json::{Value, json};
use system::shutdown::BackgroundTasks;
use tokio::io::AsyncWriteExt;

use super::client::{TestApi, read_until};
use super::engine::FakeEngineSocket;
use super::fake::{FakeCluster, FakeHost};
use crate::{ClusterControl, EngineSettings, TaskContainerServer};

/// Starts a fake engine with these containers, given as ID, name and creation time. The engine finds containers by name or
/// by the start of their ID, and responds to all other requests for them with the request line.
fn start_engine(tasks: &BackgroundTasks, containers: &[(&str, &str, u64)]) -> EngineSettings {
    let engine = FakeEngineSocket::new();
    let settings = engine.settings();
    let containers: Vec<Value> = containers
        .iter()
        .map(|(id, name, created)| {
            json!({ "Id": id.repeat(32), "Name": format!("/{name}"), "Created": created, "Config": {} })
        })
        .collect();
    tasks.spawn_until_stopped(async move {
        loop {
            let mut asked = engine.next_forwarded().await;
            let line = asked.request_line().to_owned();
            let (status, body) = respond(&containers, &line);
            let length = body.len();
            asked
                .respond(&format!(
                    "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
                ))
                .await;
        }
    });
    settings
}

fn respond(containers: &[Value], line: &str) -> (&'static str, String) {
    let target = line.split(' ').nth(1).expect("a request line").trim_start_matches("/v1.41");
    let (path, _) = target.split_once('?').unwrap_or((target, ""));
    let path: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let find = |name: &str| {
        containers.iter().find(|found| {
            let id = found["Id"].as_str().unwrap_or_default();
            found["Name"] == format!("/{name}") || (name.len() >= 12 && id.starts_with(name))
        })
    };
    match path.as_slice() {
        ["containers", "json"] => ("200 OK", Value::from(containers).to_string()),
        ["info"] => ("200 OK", json!({ "Containers": containers.len(), "Name": "engine" }).to_string()),
        ["containers", name, rest @ ..] => match (find(name), rest) {
            (None, _) => {
                ("404 Not Found", json!({ "message": format!("No such container: {name}") }).to_string())
            }
            (Some(found), ["json"]) => ("200 OK", found.to_string()),
            (Some(_), ["exec"]) => ("201 Created", json!({ "Id": "e".repeat(64) }).to_string()),
            (Some(_), _) => ("200 OK", json!({ "line": line }).to_string()),
        },
        ["exec", ..] => ("200 OK", json!({ "line": line }).to_string()),
        _ => ("404 Not Found", json!({ "message": "page not found" }).to_string()),
    }
}

struct TwoNodes {
    cluster: Arc<FakeCluster>,
    engine: EngineSettings,
    api: TestApi,
    tasks: BackgroundTasks,
    worker: NodeId,
}

impl Drop for TwoNodes {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}

/// Starts the manager host-1 and the worker host-2. No task runs in their containers.
fn two_nodes() -> TwoNodes {
    let (cluster, tasks) = (FakeCluster::new(), BackgroundTasks::new());
    let worker = cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    let engine = start_engine(&tasks, &[("a1", "db", 10)]);
    let remote = start_engine(&tasks, &[("b2", "db", 20), ("c3", "web", 5)]);
    let server = TaskContainerServer::new("host-2", remote, Arc::new(|_| false), tasks.clone());
    cluster.containers.lock().unwrap().insert(worker, server);
    let api = TestApi::with_cluster_socket(FakeHost::manager(&cluster), engine.clone());
    TwoNodes { cluster, engine, api, tasks, worker }
}

#[tokio::test]
async fn containers_of_all_nodes_are_listed() {
    let nodes = two_nodes();
    let hosts = |list: &Value| -> Vec<String> {
        let containers = list.as_array().expect("a list").iter();
        let shown = |one: &Value| {
            format!("{} {}", one["Name"], one["Labels"]["swarm.node.hostname"]).replace('"', "")
        };
        containers.map(shown).collect()
    };
    let listed = nodes.api.get("/v1.41/containers/json?all=1").await;
    assert_eq!(hosts(&listed.json()), ["/db host-2", "/db host-1", "/web host-2"]);
    assert_eq!(listed.json()[0]["Labels"]["swarm.node.id"], nodes.worker.to_string());
    assert_eq!(listed.header("swarm-missing-nodes"), "");
    assert_eq!(hosts(&nodes.api.get("/containers/json?limit=1").await.json()), ["/db host-2"]);

    // A node that cannot be reached does not prevent the list.
    nodes.cluster.add(3, NodeRole::Worker, "host-3", NodeState::Ready);
    nodes.cluster.add(4, NodeRole::Worker, "host-4", NodeState::Down);
    let listed = nodes.api.get("/containers/json").await;
    assert_eq!((hosts(&listed.json()).len(), listed.header("swarm-missing-nodes")), (3, "host-3"));

    let info = nodes.api.get("/info").await.json();
    // Three nodes are ready, each with two processors and 1 GiB.
    assert_eq!(
        (&info["Containers"], &info["NCPU"], &info["MemTotal"]),
        (&json!(3), &json!(6), &json!(3_u64 << 30))
    );
    assert!(info["Warnings"].to_string().contains("not counted: host-3"), "{info}");
    assert_eq!(info["Swarm"]["LocalNodeState"], "active");
}

#[tokio::test]
async fn containers_are_found_on_every_node() {
    let nodes = two_nodes();
    let api = &nodes.api;
    let (one, web) = ("a1".repeat(32), "c3".repeat(32));
    let inspected = api.get("/containers/web/json").await.json();
    assert_eq!(inspected["Config"]["Labels"]["swarm.node.hostname"], "host-2");
    #[rustfmt::skip]
    let cases = [ // request, request to the engine of the container
        ("/containers/web/top?x=1".to_owned(),    format!("get /v1.41/containers/{web}/top?x=1 http/1.1")),
        (format!("/containers/{web}/top"),       format!("get /v1.41/containers/{web}/top http/1.1")),
        (format!("/containers/{}/top", &web[..12]), format!("get /v1.41/containers/{web}/top http/1.1")),
        (format!("/containers/{one}/top"),       format!("get /v1.41/containers/{one}/top http/1.1")),
    ];
    for round in ["first", "with remembered containers"] {
        for (request, expected) in &cases {
            let response = api.get(&format!("/v1.41{request}")).await;
            assert_eq!(response.json()["line"], expected.as_str(), "{request}, {round}");
        }
        api.get("/containers/json?all=1").await;
    }

    let (status, message) = api.send("DELETE", "/containers/db?force=1", "").await.error();
    assert_eq!(status, 409);
    assert!(
        message.contains("a1a1a1a1a1a1 on host-1") && message.contains("b2b2b2b2b2b2 on host-2"),
        "{message}"
    );
    assert_eq!(api.get("/containers/none/json").await.error(), (404, "No such container: none".into()));

    // The ID of a command contains its container, so that every manager finds its node.
    for container in [&web, &one] {
        let created = api.post(&format!("/containers/{container}/exec"), "{}").await;
        let id = created.json()["Id"].as_str().expect("the response contains an ID").to_owned();
        assert_eq!(id, format!("{}{container}", "e".repeat(64)));
        let line = api.get(&format!("/v1.41/exec/{id}/json")).await.json()["line"].clone();
        assert_eq!(line, format!("get /v1.41/exec/{}/json http/1.1", "e".repeat(64)));
    }
}

#[tokio::test]
async fn past_events_are_requested_again_after_an_error() {
    let engine = FakeEngineSocket::new();
    let api = TestApi::with_cluster_socket(FakeHost::manager(&FakeCluster::new()), engine.settings());
    let mut client = api.connect().await;
    client.write_all(b"GET /events?since=5 HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("send the request");
    for _ in 0..2 {
        let mut asked = engine.next_forwarded().await;
        assert!(asked.request_line().contains("/events?since=5 "), "{}", asked.request_line());
        asked.respond("HTTP/1.1 500 x\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await;
    }
}

#[tokio::test]
async fn normal_socket_never_reaches_containers_of_other_nodes_without_a_task() {
    let nodes = two_nodes();
    let api = TestApi::with_engine(FakeHost::manager(&nodes.cluster), nodes.engine.clone());
    let web = "c3".repeat(32);
    assert_eq!(api.get("/containers/json").await.json().as_array().map(Vec::len), Some(1));
    for name in ["web", &web] {
        // A client cannot use the header with which managers ask for all containers.
        let request = Request::builder()
            .method("DELETE")
            .uri(format!("/containers/{name}"))
            .header("host", "x")
            .header("swarm-cluster-view", "1")
            .body(Default::default())
            .expect("valid request");
        assert_eq!(api.exchange(request).await.error(), (404, format!("No such container: {name}")));
    }
    let ask = async |request: &str, header: &str| {
        let mut stream = nodes.cluster.open_engine(nodes.worker).await.expect("the node is available");
        let request = format!("{request} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{header}\r\n");
        stream.send.write_all(request.as_bytes()).await.expect("send the request");
        read_until(&mut stream.recv, "").await
    };
    let inspect = format!("GET /containers/{web}/json");
    assert!(ask(&inspect, "").await.starts_with("HTTP/1.1 404 "));
    assert!(ask(&inspect, "Swarm-Cluster-View: 1\r\n").await.starts_with("HTTP/1.1 200 "));
    let create = ask("POST /containers/create", "Swarm-Cluster-View: 1\r\n").await;
    assert!(
        create.starts_with("HTTP/1.1 404 ") && create.contains("not available to other nodes"),
        "{create}"
    );
}

#[tokio::test]
async fn workers_and_single_nodes_explain_why_they_cannot_list_all_nodes() {
    for host in [FakeHost::worker(), FakeHost::outside_cluster()] {
        let api = TestApi::with_cluster_socket(host, EngineSettings::default());
        let (status, message) = api.get("/containers/json").await.error();
        assert!(status == 503 && message.starts_with("This node is not a swarm manager."), "{message}");
    }
}
