//! Tests of the API on TCP: what each role can read and change, and clients that connect but send nothing.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use model::engine_api::access::{ClientCertIssued, ClientCertRequest};
use model::identity::client::request_to_pem;
use model::identity::{ApiServerNames, NodeKey, RootAuthority};
use model::limits::API_HANDSHAKES_MAX;
use model::object::cluster::Authority;
use model::object::sensitive::Sensitive;
use model::object::task::ContainerStatus;
use model::object::task_error::TaskError;
use model::object::{Cluster, NodeRole, NodeState, TaskSlot, TaskState};
use model::time::Clock;
use serde_json::{Value, json};
use store::{ObjectWrite, ProposedChange};
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use transport::tls::TlsClient;

use super::client::TestApi;
use super::engine::FakeEngineSocket;
use super::fake::{FakeCluster, FakeHost};
use super::work::{create_service, spec, update_service};
use crate::EngineSettings;
use crate::audit::Audit;

const IN_TIME: Duration = Duration::from_secs(60);

/// Manager with the API on TCP, and on a Unix socket for the role `admin`.
struct TcpApiTest {
    addr: SocketAddr,
    cluster: Arc<FakeCluster>,
    socket: TestApi,
    tasks: BackgroundTasks,
}

impl TcpApiTest {
    async fn start() -> Self {
        Self::with_engine(EngineSettings::default()).await
    }

    async fn with_engine(engine: EngineSettings) -> Self {
        let cluster = FakeCluster::new();
        cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
        let now = SystemClock.now();
        *cluster.now.lock().unwrap() = now;
        let root = RootAuthority::generate(now).expect("generate a root CA");
        let token = || Sensitive::new("SWMTKN-1-x".into());
        let authority = Authority::new(root.certificate_pem().into(), root.key_pem(), token(), token());
        let settings = Cluster { authority, ..Cluster::clone(&cluster.settings()) };
        cluster
            .apply(vec![ProposedChange::Cluster(ObjectWrite::update(settings))])
            .expect("the cluster object has not changed");
        let host = FakeHost::manager(&cluster);
        let tasks = BackgroundTasks::new();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen on a free port");
        let addr = listener.local_addr().expect("the listener has an address");
        let api = crate::ApiServer::new(host.clone(), engine, Audit::default(), tasks.clone());
        tasks.spawn(api.serve_tcp(listener, ApiServerNames::default()));
        Self { addr, cluster, socket: TestApi::new(host), tasks }
    }

    async fn client(&self, role: &str) -> TlsApiClient {
        let key = NodeKey::generate().expect("generate a key");
        let csr = request_to_pem(&key).expect("create a signing request");
        let stacks = Vec::from_iter((role == "operator").then(|| "*".into()));
        let request = ClientCertRequest {
            name: role.into(),
            role: role.into(),
            stacks,
            csr,
            ..ClientCertRequest::default()
        };
        let request = serde_json::to_string(&request).expect("valid request");
        let answer = self.socket.post("/swarm/x/client-certs", &request).await;
        let issued: ClientCertIssued = serde_json::from_value(answer.json()).expect("receive a certificate");
        let identity = (issued.certificate.as_str(), key.to_pem());
        let tls = TlsClient::new(&issued.ca, Some((identity.0, identity.1.reveal())))
            .expect("valid certificate and key");
        TlsApiClient { tls, addr: self.addr, tasks: self.tasks.clone() }
    }
}

impl Drop for TcpApiTest {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}

struct TlsApiClient {
    tls: TlsClient,
    addr: SocketAddr,
    tasks: BackgroundTasks,
}

impl TlsApiClient {
    /// Sends a request and returns the status and the body of the response.
    async fn send(&self, method: &str, target: &str, body: &str) -> (u16, String) {
        let exchange = async {
            let stream = TcpStream::connect(self.addr).await.expect("connect to the API");
            let stream = self.tls.connect("127.0.0.1", stream).await.expect("complete the TLS handshake");
            let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.expect("start HTTP");
            self.tasks.spawn_until_stopped(async move { drop(connection.await) });
            let request = Request::builder().method(method).uri(target).header("host", "x");
            let body = Full::new(Bytes::copy_from_slice(body.as_bytes()));
            let response = sender
                .send_request(request.body(body).expect("valid request"))
                .await
                .expect("receive the response");
            let status = response.status().as_u16();
            let body = response.into_body().collect().await.expect("receive the response body").to_bytes();
            (status, String::from_utf8_lossy(&body).into_owned())
        };
        tokio::time::timeout(IN_TIME, exchange).await.expect("the API must respond in time")
    }

    async fn get(&self, target: &str) -> String {
        self.send("GET", target, "").await.1
    }
}

/// Returns the paths that viewers can read. The list comes from the API's route table, so that the test covers new paths.
fn paths_of_viewers() -> Vec<String> {
    let table = include_str!("../routes.rs");
    let path = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["GET", path, "Viewer", ..] => Some(path.trim_matches('"').to_owned()),
        _ => None,
    };
    table.lines().filter_map(path).collect()
}

#[tokio::test]
async fn viewers_never_see_the_options_of_drivers() {
    let door = TcpApiTest::start().await;
    let set_options = |spec: &mut Value, password: &str| {
        let driver = json!({"Name": "local", "Options": {"o": password}});
        let options = json!({"DriverConfig": driver});
        let mount = json!({"Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": options});
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([mount]);
        spec["TaskTemplate"]["LogDriver"] = driver;
    };
    let mut web = spec("web", "nginx");
    web["Labels"] = json!({"com.docker.stack.namespace": "shop"});
    set_options(&mut web, "hunter2");
    create_service(&door.socket, &web).await;
    door.cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
    let changed = update_service(&door.socket, "web", "", |spec| set_options(spec, "swordfish"));
    assert_eq!(changed.await.status, 200);

    let (viewer, admin) = (door.client("viewer").await, door.client("admin").await);
    for path in ["/services", "/services/web", "/tasks", "/swarm/x/services/web/history"] {
        assert!(admin.get(path).await.contains("hunter2"), "{path}");
        let shown = viewer.get(path).await;
        assert!(!shown.contains("hunter2") && !shown.contains("swordfish"), "{path}: {shown}");
    }
}

#[tokio::test]
async fn viewers_never_see_values_of_environment_variables_or_output_of_health_checks() {
    let door = TcpApiTest::start().await;
    let mut web = spec("web", "nginx");
    web["Labels"] = json!({"com.docker.stack.namespace": "shop"});
    web["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["LEVEL=info", "PASSWORD=hunter2"]);
    create_service(&door.socket, &web).await;
    let task = door.cluster.task("web", 1, TaskSlot::Number(1), Some(2), TaskState::Failed);
    door.cluster.change_task(task.id, |task| task.status.error = TaskError::unhealthy(1, "login hunter2"));
    let changed = update_service(&door.socket, "web", "", |spec| {
        spec["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["LEVEL=info", "PASSWORD=swordfish"]);
    });
    assert_eq!(changed.await.status, 200);

    let (viewer, operator) = (door.client("viewer").await, door.client("operator").await);
    let paths = paths_of_viewers();
    assert!(paths.len() > 20, "{paths:?}");
    let until = SystemClock.now().0 / 1_000_000_000;
    for path in paths {
        let name = if path.starts_with("tasks/") { task.id.to_string() } else { "web".into() };
        let target = match path.as_str() {
            "events" | "swarm/x/events" => format!("/{path}?since=0&until={until}"),
            path => format!("/{}", path.replace('*', &name)),
        };
        let shown = viewer.get(&target).await;
        assert!(!shown.contains("hunter2") && !shown.contains("swordfish"), "{target}: {shown}");
    }

    let env = |shown: &str, pointer: &str| {
        let document: Value = serde_json::from_str(shown).expect("valid JSON");
        document.pointer(pointer).unwrap_or_else(|| panic!("{pointer} is not in {document}")).clone()
    };
    let task = format!("/tasks/{}", task.id);
    for path in ["/swarm/x/services/web/explain", "/swarm/x/problems", "/swarm/x/overview", &task] {
        assert!(operator.get(path).await.contains("login hunter2"), "{path}");
    }
    let history = "/swarm/x/services/web/history";
    #[rustfmt::skip]
    let cases = [ // path, member, for viewers, for operators
        ("/services/web", "/Spec/TaskTemplate/ContainerSpec/Env",         json!(["LEVEL=***", "PASSWORD=***"]), json!(["LEVEL=info", "PASSWORD=swordfish"])),
        ("/services",     "/0/PreviousSpec/TaskTemplate/ContainerSpec/Env", json!(["LEVEL=***", "PASSWORD=***"]), json!(["LEVEL=info", "PASSWORD=hunter2"])),
        (&task,           "/Spec/ContainerSpec/Env",                      json!(["LEVEL=***", "PASSWORD=***"]), json!(["LEVEL=info", "PASSWORD=hunter2"])),
        ("/tasks",        "/0/Spec/ContainerSpec/Env",                    json!(["LEVEL=***", "PASSWORD=***"]), json!(["LEVEL=info", "PASSWORD=hunter2"])),
        (history,         "/0/Changes",                                   json!(["Env PASSWORD=*** changed"]),  json!(["Env PASSWORD=hunter2 -> PASSWORD=swordfish"])),
    ];
    for (path, member, for_viewers, for_operators) in cases {
        assert_eq!(env(&viewer.get(path).await, member), for_viewers, "{path}");
        assert_eq!(env(&operator.get(path).await, member), for_operators, "{path}");
    }

    // A spec that a viewer has read contains no values and cannot be written back by any client.
    let document: Value = serde_json::from_str(&viewer.get("/services/web").await).expect("valid JSON");
    let target = format!("/services/web/update?version={}", document["Version"]["Index"]);
    let (status, error) = operator.send("POST", &target, &document["Spec"].to_string()).await;
    assert!(status == 400 && error.contains("environment variable LEVEL"), "{status} {error}");
}

/// The next request of the client can arrive on another manager, which finds the node of the command by its container.
#[tokio::test]
async fn command_of_a_remote_client_has_an_id_with_its_container() {
    let (container, exec) = ("ab".repeat(32), "c".repeat(64));
    let engine = FakeEngineSocket::new();
    let door = TcpApiTest::with_engine(engine.settings()).await;
    create_service(&door.socket, &spec("web", "nginx")).await;
    let task = door.cluster.task("web", 1, TaskSlot::Number(1), Some(1), TaskState::Running);
    door.cluster.change_task(task.id, |task| {
        let status = ContainerStatus { id: container.clone(), ..ContainerStatus::default() };
        task.status.container = Some(Box::new(status));
    });
    let admin = door.client("admin").await;
    let create = async {
        let mut asked = engine.next_forwarded().await;
        let body = json!({ "Id": exec }).to_string();
        asked.respond(&format!("HTTP/1.1 201 Created\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await;
    };
    let ((status, body), ()) = tokio::join!(admin.send("POST", "/containers/web.1/exec", "{}"), create);
    let created: Value = serde_json::from_str(&body).expect("valid JSON");
    assert_eq!((status, &created["Id"]), (201, &json!(format!("{exec}{container}"))));
}

#[tokio::test]
async fn operators_do_not_see_the_responses_that_the_engine_has_received() {
    let engine = FakeEngineSocket::new();
    let door = TcpApiTest::with_engine(engine.settings()).await;
    let operator = door.client("operator").await;
    let respond = async {
        engine.next_forwarded().await.respond("HTTP/1.1 500 X\r\nContent-Length: 7\r\n\r\nprivate").await;
    };
    let ((status, body), ()) = tokio::join!(operator.send("GET", "/distribution/nginx/json", ""), respond);
    assert!(status == 500 && !body.contains("private"), "{status} {body}");
    // The engine does not respond to these requests, so they must not reach it.
    assert_eq!(operator.send("GET", "/networks/bridge", "").await.0, 200);
    assert_eq!(operator.send("GET", "/networks/other", "").await.0, 404);
}

#[tokio::test]
async fn operators_cannot_become_root() {
    let door = TcpApiTest::start().await;
    let operator = door.client("operator").await;
    let with_root = |name: &str| {
        let mut spec = spec(name, "nginx");
        let mounts = json!([{"Type": "bind", "Source": "/", "Target": "/host"}]);
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts;
        spec
    };
    let create =
        async |name: &str| operator.send("POST", "/services/create", &with_root(name).to_string()).await;
    let (status, error) = create("shop_mine").await;
    assert!(status == 403 && error.contains("ContainerSpec.Mounts needs the role admin"), "{status} {error}");
    assert_eq!(
        operator.send("POST", "/services/create", &spec("shop_mine", "nginx").to_string()).await.0,
        201
    );
}

#[tokio::test]
async fn clients_that_send_nothing_do_not_block_others() {
    let door = TcpApiTest::start().await;
    let client = door.client("viewer").await;
    let mut silent = Vec::new();
    for number in 0..API_HANDSHAKES_MAX + 32 {
        let socket = TcpSocket::new_v4().expect("create a socket");
        let address =
            IpAddr::from([127, 9, 0, u8::try_from(number % 40).expect("the number is below 40") + 1]);
        socket.bind(SocketAddr::new(address, 0)).expect("use a loopback address");
        silent.push(socket.connect(door.addr).await.expect("connect to the API"));
    }
    assert_eq!(client.get("/_ping").await, "OK");
    let closed = tokio::time::timeout(IN_TIME, silent[0].read_u8())
        .await
        .expect("the oldest connection must be closed in time");
    assert!(closed.is_err(), "the oldest idle connection must be closed first");
}
