//! Tests of requests for the containers of tasks on other nodes: the API forwards them to the node of the task, which
//! forwards them to its Docker Engine. The transport between the nodes is in memory.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use model::object::task::ContainerStatus;
use model::object::{NodeId, NodeRole, NodeState, TaskSlot, TaskState};
use serde_json::json;
use store::{ObjectWrite, ProposedChange};
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use super::client::{TestApi, read_until};
use super::docker::{ContainerTest, ENGINE, docker_command, docker_stdout, run_docker, run_with_input};
use super::engine::{FakeEngineSocket, expect_closed, send};
use super::fake::{FakeCluster, FakeHost};
use super::work::{create_service, spec};
use crate::{ClusterControl, EngineSettings, TaskContainerServer};

/// A manager without a Docker Engine, and the task web.1 in a container on the node host-2.
struct RemoteTask {
    api: TestApi,
    cluster: Arc<FakeCluster>,
    node: NodeId,
    container: String,
}

impl RemoteTask {
    async fn start(container: &str) -> Self {
        let cluster = FakeCluster::new();
        let node = cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
        let api = TestApi::new(FakeHost::manager(&cluster));
        create_service(&api, &spec("web", "nginx")).await;
        let task = cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
        cluster.change_task(task.id, |task| {
            let status = ContainerStatus { id: container.into(), ..ContainerStatus::default() };
            task.status.container = Some(Box::new(status));
        });
        Self { api, cluster, node, container: container.into() }
    }

    /// Starts the part of the node that handles requests for its containers.
    fn serve(&self, engine: EngineSettings) {
        let container = self.container.clone();
        let server = TaskContainerServer::new(
            "host-2",
            engine,
            Arc::new(move |id| id == container),
            BackgroundTasks::new(),
        );
        self.cluster.containers.lock().unwrap().insert(self.node, server);
    }
}

#[tokio::test]
async fn request_reaches_the_engine_of_the_tasks_node() {
    let container = "ab".repeat(32);
    let task = RemoteTask::start(&container).await;
    let engine = FakeEngineSocket::new();
    task.serve(engine.settings());
    for name in ["web.1", &container, &container[..12]] {
        let request = format!("GET /v1.50/containers/{name}/json?size=1 HTTP/1.1\r\nHost: x\r\n\r\n");
        let mut client = send(&task.api, &request).await;
        let mut asked = engine.next_forwarded().await;
        let expected = format!("get /v1.41/containers/{container}/json?size=1 http/1.1");
        assert_eq!(asked.request_line(), expected, "{name}");
        asked.respond("HTTP/1.1 200 OK\r\nX-Own: kept\r\nContent-Length: 3\r\n\r\nabc").await;
        let answer = read_until(&mut client, "abc").await.to_ascii_lowercase();
        assert!(answer.starts_with("http/1.1 200 ") && answer.contains("x-own: kept\r\n"), "{answer}");
    }
}

#[tokio::test]
async fn commit_of_a_container_on_another_node_names_the_node() {
    let container = "ab".repeat(32);
    let task = RemoteTask::start(&container).await;
    for name in ["web.1", &container] {
        let (status, message) =
            task.api.post(&format!("/commit?container={name}&repo=debug"), "").await.error();
        assert_eq!(status, 409, "{message}");
        assert!(message.contains("Run `docker commit abababababab IMAGE` on host-2"), "{message}");
    }
    // The engine of this node receives the ID instead of the name of the task.
    let engine = FakeEngineSocket::new();
    let api = TestApi::with_engine(FakeHost::manager(&task.cluster), engine.settings());
    let own = task.cluster.task("web", 2, TaskSlot::Number(2), Some(1), TaskState::Running);
    task.cluster.change_task(own.id, |task| {
        task.status.container =
            Some(Box::new(ContainerStatus { id: "cd".repeat(32), ..ContainerStatus::default() }));
    });
    let _client =
        send(&api, "POST /v1.41/commit?container=web.2&repo=debug HTTP/1.1\r\nHost: x\r\n\r\n").await;
    let asked = engine.next_forwarded().await;
    let expected =
        format!("post /v1.41/commit?container={}&container=web.2&repo=debug http/1.1", "cd".repeat(32));
    assert_eq!(asked.request_line(), expected);
}

#[tokio::test]
async fn exec_session_stays_on_the_tasks_node() {
    let (container, exec) = ("ab".repeat(32), "c".repeat(64));
    let task = RemoteTask::start(&container).await;
    let engine = FakeEngineSocket::new();
    task.serve(engine.settings());
    let create = async {
        let mut asked = engine.next_forwarded().await;
        assert_eq!(asked.request_line(), format!("post /v1.41/containers/{container}/exec http/1.1"));
        let body = json!({ "Id": exec }).to_string();
        asked.respond(&format!("HTTP/1.1 201 Created\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await;
    };
    let (created, ()) = tokio::join!(task.api.post("/v1.41/containers/web.1/exec", "{}"), create);
    assert_eq!(created.status, 201, "{}", created.text);
    let id = created.json()["Id"].as_str().expect("the response contains an ID").to_owned();
    assert!(id.bytes().all(|byte| byte.is_ascii_hexdigit()), "clients check the format of the ID: {id}");

    let request = format!(
        "POST /v1.41/exec/{id}/start HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 2\r\n\r\n{{}}"
    );
    let mut client = send(&task.api, &request).await;
    let mut asked = engine.next_forwarded().await;
    assert_eq!(asked.request_line(), format!("get /v1.41/exec/{exec}/json http/1.1"));
    let body = json!({ "ContainerID": container }).to_string();
    asked.respond(&format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await;
    let mut asked = engine.next_forwarded().await;
    assert_eq!(asked.request_line(), format!("post /v1.41/exec/{exec}/start http/1.1"));
    assert_eq!(read_until(&mut asked.stream, "{}").await, "{}");
    asked.respond("HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\nhello").await;
    assert!(read_until(&mut client, "hello").await.starts_with("HTTP/1.1 101 "));
    // The client closes its sending direction and continues to read.
    client.write_all(b"typed").await.expect("send data");
    client.shutdown().await.expect("close the sending direction");
    assert_eq!(read_until(&mut asked.stream, "").await, "typed");
    asked.respond("last words").await;
    drop(asked);
    assert_eq!(read_until(&mut client, "").await, "last words");
}

#[tokio::test]
async fn disconnected_client_ends_its_request_on_the_tasks_node() {
    let task = RemoteTask::start(&"ab".repeat(32)).await;
    let engine = FakeEngineSocket::new();
    task.serve(engine.settings());
    let request = "GET /v1.41/containers/web.1/logs?follow=1 HTTP/1.1\r\nHost: x\r\n\r\n";
    let mut client = send(&task.api, request).await;
    let mut asked = engine.next_forwarded().await;
    asked.respond("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nline\r\n").await;
    read_until(&mut client, "line").await;
    drop(client);
    expect_closed(&mut asked.stream).await;
}

#[tokio::test]
async fn unavailable_containers_are_reported_with_the_reason() {
    let task = RemoteTask::start(&"ab".repeat(32)).await;
    let error = async || task.api.get("/containers/web.1/json").await.error();
    let (status, sentence) = error().await;
    assert_eq!(status, 503);
    assert_eq!(
        sentence,
        "cannot connect to node host-2, which runs the container: gossip does not know the node"
    );

    task.serve(EngineSettings::default());
    let (status, sentence) = error().await;
    assert_eq!(status, 501);
    assert!(sentence.starts_with("node host-2: this node has no Docker Engine"), "{sentence}");

    let mut node = model::object::Node::clone(&task.cluster.node(task.node).expect("the node exists"));
    node.status.state = NodeState::Down;
    task.cluster.apply(vec![ProposedChange::Node(ObjectWrite::update(node))]).expect("no conflict");
    let (status, sentence) = error().await;
    assert_eq!(status, 503);
    assert!(sentence.starts_with("node host-2 is down"), "{sentence}");
}

#[tokio::test]
async fn a_node_forwards_only_requests_for_containers_of_its_tasks() {
    let (container, exec) = ("ab".repeat(32), "c".repeat(64));
    let task = RemoteTask::start(&container).await;
    let engine = FakeEngineSocket::new();
    task.serve(engine.settings());
    let other = "cd".repeat(32);
    let ask = async |request: String| {
        let mut stream = task.cluster.open_engine(task.node).await.expect("the node is available");
        let request = format!("{request} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.send.write_all(request.as_bytes()).await.expect("send the request");
        read_until(&mut stream.recv, "").await
    };
    for request in [
        format!("GET /containers/{other}/json"),
        format!("GET /containers/{}/json", &container[..12]),
        format!("GET /containers/{container}/../{other}/json"),
        "GET /containers/json".into(),
        "POST /containers/create".into(),
        "POST /containers/prune".into(),
        "GET /info".into(),
        "POST /exec/..%2fimages/start".into(),
        "POST /exec/x%20y/start".into(),
    ] {
        let answer = ask(request.clone()).await;
        assert!(answer.starts_with("HTTP/1.1 404 "), "{request}: {answer}");
    }
    let inspect = async {
        let mut asked = engine.next_forwarded().await;
        assert_eq!(asked.request_line(), format!("get /v1.41/exec/{exec}/json http/1.1"));
        let body = json!({ "ContainerID": other }).to_string();
        asked.respond(&format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await;
    };
    let (answer, ()) = tokio::join!(ask(format!("POST /exec/{exec}/start")), inspect);
    assert!(answer.starts_with("HTTP/1.1 404 ") && answer.contains("No such container"), "{answer}");
}

#[tokio::test]
#[ignore = "needs Docker"]
async fn tasks_are_shown_after_their_process_was_removed() {
    let cluster = FakeCluster::new();
    let api = TestApi::new(FakeHost::manager(&cluster));
    let template = json!({ "Runtime": "process", "ContainerSpec": { "Command": ["sleep", "1000"] } });
    create_service(&api, &json!({ "Name": "batch", "TaskTemplate": template })).await;
    let task = cluster.task("batch", 1, TaskSlot::Number(1), Some(1), TaskState::Running);
    let name = format!("batch.1.{}", task.id);
    assert_eq!(docker_stdout(&api, &["inspect", "-f", "{{.ID}}", &name]).await.trim(), task.id.to_string());
    let refused = run_docker(&api, &["exec", "batch.1", "sh"]).await;
    assert!(refused.err.contains("No such container"), "{}", refused.err);
}

/// Runs Docker's commands on a manager that has no engine. The container runs in the engine of this machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Docker"]
async fn docker_commands_work_for_containers_on_other_nodes() {
    const TEST: &str = "docker_commands_work_for_containers_on_other_nodes";
    let containers = ContainerTest::start(TEST).await;
    let script = "echo first; while ! [ -e /go ]; do sleep 0.1; done; echo second; sleep 1000";
    let arguments = ["run", "-d", "-p", "127.0.0.1::80", &containers.image, "sh", "-c", script];
    let container = docker_stdout(&containers.api, &arguments).await.trim().to_owned();
    let task = RemoteTask::start(&container).await;
    task.serve(EngineSettings { socket: Some(PathBuf::from(ENGINE)) });
    let api = &task.api;

    let format = ["inspect", "-f", "{{.Id}} {{.State.Status}}", "web.1"];
    assert_eq!(docker_stdout(api, &format).await, format!("{container} running\n"));
    assert!(docker_stdout(api, &["top", "web.1"]).await.contains("sleep"));
    assert!(docker_stdout(api, &["port", "web.1"]).await.starts_with("80/tcp -> 127.0.0.1:"));
    let stats = ["stats", "--no-stream", "--format", "{{.MemUsage}}", "web.1"];
    assert!(docker_stdout(api, &stats).await.contains("iB / "));

    let mut follow = docker_command(api);
    follow.args(["logs", "-f", "web.1"]).stdout(Stdio::piped());
    let mut follow = follow.spawn().expect("start docker");
    let mut lines = BufReader::new(follow.stdout.take().expect("standard output is piped")).lines();
    let mut line = async || {
        let next = tokio::time::timeout(Duration::from_secs(60), lines.next_line()).await;
        next.expect("the log must continue in time").expect("read the log").expect("the log must not end")
    };
    assert_eq!(line().await, "first");
    let failed = run_docker(api, &["exec", "web.1", "sh", "-c", "echo > /go; echo no >&2; exit 7"]).await;
    assert_eq!((failed.code, failed.err.as_str()), (Some(7), "no\n"));
    assert_eq!(line().await, "second");
    follow.kill().await.expect("kill docker");

    let text: String = (0..1_500_000).map(|number| format!("{number}\n")).collect();
    let copied = run_with_input(api, &["exec", "-i", "web.1", "cat"], text.clone().into_bytes()).await;
    assert!(copied.ok && copied.out == text, "{} of {} bytes: {}", copied.out.len(), text.len(), copied.err);

    use_terminal(api).await;

    let folder = tempfile::tempdir().expect("create a temporary folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("there"), &text).expect("write the file");
    docker_stdout(api, &["cp", &path("there"), "web.1:/copied"]).await;
    docker_stdout(api, &["cp", "web.1:/copied", &path("back")]).await;
    assert!(std::fs::read(path("back")).expect("read the file") == text.as_bytes());
    assert!(docker_stdout(api, &["diff", "web.1"]).await.contains("A /copied"));

    docker_stdout(api, &["restart", "-t", "0", "web.1"]).await;
    docker_stdout(api, &["kill", "web.1"]).await;
    assert_eq!(docker_stdout(api, &["wait", "web.1"]).await, "137\n");
    let stopped = run_docker(api, &["exec", "web.1", "true"]).await;
    assert!(!stopped.ok && stopped.err.contains("is not running"), "{}", stopped.err);
    docker_stdout(api, &["start", "web.1"]).await;
    docker_stdout(api, &["stop", "-t", "0", "web.1"]).await;
    docker_stdout(api, &["rm", "-f", "web.1"]).await;
    containers.end().await;
}

/// Runs a command on a terminal. The command first waits for the size of the terminal, which the client sends after the
/// start, and then for Ctrl-C.
async fn use_terminal(api: &TestApi) {
    let wait = "trap \"exit 5\" INT; until [ \"$(busybox stty size)\" = \"33 101\" ]; do sleep 0.1; done; \
        echo resized; while true; do sleep 0.1; done";
    let socket = api.socket();
    let line =
        format!("stty rows 33 cols 101; docker -H unix://{} exec -it web.1 sh -c '{wait}'", socket.display());
    let mut command = Command::new("script");
    command
        .args(["-qec", &line, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    let mut terminal = command.spawn().expect("start `script`");
    let mut keys = terminal.stdin.take().expect("standard input is piped");
    let mut screen = terminal.stdout.take().expect("standard output is piped");
    let shown = read_until(&mut screen, "resized").await;
    assert!(shown.contains("resized"), "{shown}");
    keys.write_all(b"\x03").await.expect("press Ctrl-C");
    let ended = tokio::time::timeout(Duration::from_secs(60), terminal.wait()).await;
    assert_eq!(ended.expect("docker must exit in time").expect("wait for docker").code(), Some(5));
}
