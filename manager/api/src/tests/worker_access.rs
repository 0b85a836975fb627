//! Tests of requests that a worker forwards to a manager for its users. The manager checks the role in its own store.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::task::ContainerStatus;
use model::object::task_socket::TaskGrant;
use model::object::{AccessRole, Node, NodeId, NodeRole, NodeState, TaskId, TaskSlot, TaskState};
use serde_json::{Value, json};
use store::{ObjectWrite, ProposedChange};
use system::shutdown::BackgroundTasks;
use tokio::sync::mpsc;

use super::client::{TestApi, read_until};
use super::engine::{FakeEngineSocket, expect_closed, send};
use super::fake::{FakeCluster, FakeHost};
use super::work::{create_service, spec};
use crate::audit::Audit;
use crate::{ApiError, ApiServer, EngineSettings, TaskContainerServer};

/// The manager host-1, and the worker host-2 with the API that its users see.
struct ManagerAndWorker {
    cluster: Arc<FakeCluster>,
    host: Arc<FakeHost>,
    api: TestApi,
    worker: NodeId,
    tasks: BackgroundTasks,
    /// API on the socket of the manager.
    manager: TestApi,
}

impl Drop for ManagerAndWorker {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}

impl ManagerAndWorker {
    fn start(engine: EngineSettings) -> Self {
        let (cluster, tasks) = (FakeCluster::new(), BackgroundTasks::new());
        let worker = cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
        let (sender, streams) = mpsc::channel(16);
        let served = FakeHost::manager(&cluster);
        let server =
            ApiServer::new(served.clone(), EngineSettings::default(), Audit::default(), tasks.clone());
        tasks.spawn(server.serve_nodes(streams));
        let host = FakeHost::worker();
        *host.manager_streams.lock().unwrap() = Some(sender);
        let mut status = host.status.lock().unwrap();
        (status.node, status.hostname) = (Some(worker), "host-2".into());
        drop(status);
        let api = TestApi::with_engine(host.clone(), engine);
        Self { cluster, host, api, worker, tasks, manager: TestApi::new(served) }
    }

    /// Sets the label in the store, as an admin does, and informs the worker.
    fn permit(&self, role: Option<AccessRole>) {
        let mut node = Node::clone(&self.cluster.node(self.worker).expect("the node exists"));
        node.spec.labels = role.iter().map(|role| ("swarm.access".into(), role.to_string())).collect();
        node.spec.labels.extend(
            (role == Some(AccessRole::Operator)).then(|| ("swarm.access.stacks".into(), "shop".into())),
        );
        self.cluster.apply(vec![ProposedChange::Node(ObjectWrite::update(node))]).expect("no conflict");
        *self.host.access.lock().unwrap() = role;
    }

    /// Creates the task web.1 on the node host-3, and returns the engine of this node.
    async fn create_task(&self, container: &str) -> FakeEngineSocket {
        create_service(&self.manager, &spec("web", "nginx")).await;
        self.cluster.add(3, NodeRole::Worker, "host-3", NodeState::Ready);
        let task = self.cluster.task("web", 1, TaskSlot::Number(1), Some(3), TaskState::Running);
        self.cluster.change_task(task.id, |task| {
            let status = ContainerStatus { id: container.into(), ..ContainerStatus::default() };
            task.status.container = Some(Box::new(status));
        });
        let engine = FakeEngineSocket::new();
        let is_task_container = Arc::new(|_: &str| true);
        let server =
            TaskContainerServer::new("host-3", engine.settings(), is_task_container, self.tasks.clone());
        self.cluster.containers.lock().unwrap().insert(task.node.expect("the task has a node"), server);
        engine
    }
}

#[tokio::test]
async fn role_comes_from_the_store_of_the_manager() {
    let nodes = ManagerAndWorker::start(EngineSettings::default());
    assert_eq!(nodes.api.get("/services").await.error(), (503, ApiError::not_a_manager().message));

    // The worker claims to have access, but no admin has permitted it.
    *nodes.host.access.lock().unwrap() = Some(AccessRole::Admin);
    let (status, message) = nodes.api.get("/services").await.error();
    assert!(status == 403 && message.contains("--label-add swarm.access=viewer"), "{message}");

    nodes.permit(Some(AccessRole::Viewer));
    *nodes.host.access.lock().unwrap() = Some(AccessRole::Admin);
    assert_eq!(nodes.api.get("/services").await.json(), json!([]));
    let web = spec("shop_web", "nginx").to_string();
    let (status, message) = nodes.api.post("/services/create", &web).await.error();
    assert!(status == 403 && message.contains("--label-add swarm.access=operator"), "{message}");

    nodes.permit(Some(AccessRole::Operator));
    assert_eq!(nodes.api.post("/services/create", &web).await.status, 201);
    // An operator cannot become an admin.
    let path = format!("/nodes/{}", nodes.worker);
    let node = nodes.api.get(&path).await.json();
    let mut spec = node["Spec"].clone();
    spec["Labels"]["swarm.access"] = "admin".into();
    let update = format!("{path}/update?version={}", node["Version"]["Index"]);
    let (status, message) = nodes.api.post(&update, &spec.to_string()).await.error();
    assert!(status == 403 && message.contains("needs the role admin"), "{message}");
    spec["Labels"] = json!({ "swarm.access": "operator", "zone": "a" });
    assert_eq!(nodes.api.post(&update, &spec.to_string()).await.status, 403);
    spec["Labels"]["swarm.access"] = "root".into();
    let node = nodes.api.get(&path).await.json();
    let update = format!("{path}/update?version={}", node["Version"]["Index"]);
    let (status, message) = nodes.manager.post(&update, &spec.to_string()).await.error();
    assert!(status == 400 && message.contains("use viewer, operator or admin"), "{message}");

    nodes.permit(None);
    assert_eq!(nodes.api.get("/services").await.error(), (503, ApiError::not_a_manager().message));
}

#[tokio::test]
async fn requests_about_the_node_stay_on_the_node() {
    let nodes = ManagerAndWorker::start(EngineSettings::default());
    nodes.permit(Some(AccessRole::Admin));
    assert_eq!(nodes.api.get("/info").await.json()["Swarm"]["NodeID"], nodes.worker.to_string());
    assert_eq!(nodes.api.get("/_ping").await.header("swarm"), "active/worker");
    assert_eq!(nodes.api.post("/swarm/leave", "").await.status, 200);
    assert_eq!(*nodes.host.leave_calls.lock().unwrap(), [false]);
    assert_eq!(nodes.manager.get("/info").await.json()["Swarm"]["LocalNodeState"], "active");
}

#[tokio::test]
async fn commands_in_remote_tasks_end_when_the_access_is_revoked() {
    let container = "ab".repeat(32);
    let nodes = ManagerAndWorker::start(EngineSettings::default());
    let engine = nodes.create_task(&container).await;
    nodes.permit(Some(AccessRole::Operator));
    let (status, _) = nodes.api.get("/containers/web.1/json").await.error();
    assert_eq!(status, 404, "operators only find the containers of their stacks");

    nodes.permit(Some(AccessRole::Admin));
    // The manager gives access to tasks, but not to its other containers.
    let other = "cd".repeat(32);
    let (status, message) = nodes.api.send("DELETE", &format!("/containers/{other}"), "").await.error();
    assert_eq!((status, message), (404, format!("No such container: {other}")));

    let request = "POST /containers/web.1/attach?stream=1 HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n";
    let mut client = send(&nodes.api, request).await;
    let mut asked = engine.next_forwarded().await;
    assert_eq!(asked.request_line(), format!("post /containers/{container}/attach?stream=1 http/1.1"));
    asked.respond("HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\nhello").await;
    assert!(read_until(&mut client, "hello").await.starts_with("HTTP/1.1 101 "));
    // A change that keeps the role does not affect the stream.
    nodes.permit(Some(AccessRole::Admin));
    asked.respond("more").await;
    assert_eq!(read_until(&mut client, "more").await, "more");
    nodes.permit(None);
    expect_closed(&mut client).await;
    expect_closed(&mut asked.stream).await;
}

#[tokio::test]
async fn tasks_of_the_node_are_found_by_name_without_a_manager() {
    let container = "ab".repeat(32);
    let engine = FakeEngineSocket::new();
    let nodes = ManagerAndWorker::start(engine.settings());
    *nodes.host.manager_streams.lock().unwrap() = None;
    *nodes.host.task_containers.lock().unwrap() =
        BTreeMap::from([("web.1".into(), (container.clone(), TaskState::Failed))]);
    let inspect = async {
        let mut asked = engine.next_forwarded().await;
        assert_eq!(asked.request_line(), format!("get /containers/{container}/json?size=1 http/1.1"));
        asked.respond("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").await;
    };
    let (found, ()) = tokio::join!(nodes.api.get("/containers/web.1/json?size=1"), inspect);
    assert_eq!(found.json(), json!({}));

    // The task web.2 can run on another node, but `db` can only be a container of this node.
    for (name, is_explained) in [("web.2", true), ("db", false)] {
        let missing = async {
            let mut asked = engine.next_forwarded().await;
            let body = json!({ "message": format!("No such container: {name}") }).to_string();
            asked
                .respond(&format!("HTTP/1.1 404 Not Found\r\nContent-Length: {}\r\n\r\n{body}", body.len()))
                .await;
        };
        let path = format!("/containers/{name}/exec");
        let (response, ()) = tokio::join!(nodes.api.post(&path, "{}"), missing);
        let (status, message) = response.error();
        assert!(status == 404 && message.starts_with(&format!("No such container: {name}")), "{message}");
        let explained = message.contains("swarm node update --label-add swarm.access=admin host-2");
        assert_eq!(explained, is_explained, "{message}");
    }
}

/// The engine of the worker has neither the container nor the command, so the manager must respond.
#[tokio::test]
async fn tasks_on_other_nodes_are_found_by_all_their_names() {
    let engine = FakeEngineSocket::new();
    let nodes = ManagerAndWorker::start(engine.settings());
    nodes.permit(Some(AccessRole::Admin));
    // The slot web.1 has had a task on this node, which has ended.
    *nodes.host.task_containers.lock().unwrap() =
        BTreeMap::from([("web.1".into(), ("ab".repeat(32), TaskState::Failed))]);
    let (task, command) = (TaskId(u128::MAX).to_string(), "c".repeat(64));
    #[rustfmt::skip]
    let cases = [ // request, question to the engine of the worker, error of the manager
        ("/containers/web.1/top".to_owned(),    "/containers/web%2E1/json".to_owned(), "No such container: web.1".to_owned()),
        (format!("/containers/{task}/top"),     format!("/containers/{task}/json"),    format!("No such container: {task}")),
        (format!("/exec/{command}/json"),       format!("/exec/{command}/json"),       "No such exec instance: ".into()),
    ];
    for (path, question, expected) in cases {
        let missing = async {
            let mut asked = engine.next_forwarded().await;
            assert!(asked.request_line().contains(&question.to_lowercase()), "{}", asked.request_line());
            asked.respond("HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\n{}").await;
        };
        let (response, ()) = tokio::join!(nodes.api.get(&path), missing);
        let (status, message) = response.error();
        assert!(status == 404 && message.starts_with(&expected), "{path}: {message}");
    }
}

#[tokio::test]
async fn networks_of_the_cluster_can_be_used_from_a_worker() {
    let nodes = ManagerAndWorker::start(EngineSettings::default());
    nodes.permit(Some(AccessRole::Operator));
    let front = json!({ "Name": "shop_front", "Driver": "overlay" }).to_string();
    assert_eq!(nodes.api.post("/networks/create", &front).await.status, 201);
    let names = |list: Value| -> Vec<String> {
        let networks = list.as_array().expect("a list").iter();
        networks.map(|network| network["Name"].as_str().unwrap_or_default().to_owned()).collect()
    };
    assert_eq!(names(nodes.api.get("/networks").await.json()), ["shop_front"]);
    assert_eq!(nodes.api.get("/networks/shop_front").await.json()["Driver"], "overlay");
    assert_eq!(nodes.api.send("DELETE", "/networks/shop_front", "").await.status, 204);
    assert_eq!(nodes.api.get("/networks/shop_front").await.status, 404);
}

#[tokio::test]
async fn streams_of_a_task_end_with_its_grant() {
    let nodes = ManagerAndWorker::start(EngineSettings::default());
    let hosts = [(1, FakeHost::manager(&nodes.cluster)), (2, nodes.host.clone())];
    for (node, host) in hosts {
        let name = format!("proxy{node}");
        create_service(&nodes.manager, &with_grant(&name, AccessRole::Viewer)).await;
        let task = nodes.cluster.task(&name, node, TaskSlot::Number(1), Some(node), TaskState::Running);
        // This task keeps the same role on the same node.
        nodes.cluster.task(&name, node + 10, TaskSlot::Number(2), Some(node), TaskState::Running);
        let api = TestApi::for_tasks(host, TaskGrant { task: task.id, role: AccessRole::Viewer });
        let mut stream = send(&api, "GET /swarm/x/events HTTP/1.1\r\nHost: x\r\n\r\n").await;
        assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 200 "));
        nodes.cluster.change_task(task.id, |task| task.desired = TaskState::Shutdown);
        read_until(&mut stream, "").await;
        assert_eq!(api.get("/services").await.status, 403);
    }
}

#[tokio::test]
async fn a_worker_does_not_become_an_admin_through_a_task() {
    let nodes = ManagerAndWorker::start(EngineSettings::default());
    create_service(&nodes.manager, &with_grant("panel", AccessRole::Admin)).await;
    let task = nodes.cluster.task("panel", 1, TaskSlot::Number(1), Some(2), TaskState::Running).id;
    let api = TestApi::for_tasks(nodes.host.clone(), TaskGrant { task, role: AccessRole::Admin });
    assert_eq!(api.get("/services").await.status, 403);
    nodes.permit(Some(AccessRole::Admin));
    assert_eq!(api.get("/services").await.status, 200);
}

#[tokio::test]
async fn a_worker_cannot_use_the_grant_of_a_task_on_another_node() {
    let nodes = ManagerAndWorker::start(EngineSettings::default());
    create_service(&nodes.manager, &with_grant("proxy", AccessRole::Viewer)).await;
    let task = nodes.cluster.task("proxy", 1, TaskSlot::Number(1), Some(1), TaskState::Running).id;
    let api = TestApi::for_tasks(nodes.host.clone(), TaskGrant { task, role: AccessRole::Viewer });
    assert_eq!(api.get("/services").await.status, 403);
}

fn with_grant(name: &str, role: AccessRole) -> Value {
    let mut spec = spec(name, "nginx");
    let source = model::object::task_socket::socket_source(role);
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"] =
        json!([{"Type": "bind", "Source": source, "Target": "/docker.sock"}]);
    spec
}
