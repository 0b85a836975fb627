//! Access to the API over TCP: each role and each invalid certificate at the endpoints and at every kind of stream, the
//! `docker` command over TCP, `contexts`, the audit log (`record`), and what each certificate permits (`isolation`).
//!
//! By default, the tests use a sample of the endpoints. `manager/api/src/routes.rs` checks each role at all endpoints.
//!
//! Long because it lists the endpoints, and all tests share its certificates and clients.

mod contexts;
mod isolation;
mod line;
mod record;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use harness::client::{ApiResponse, exchange};
use harness::cluster::{SOON, TestCluster, options};
use harness::docker::{DockerCommand, ProgramOutput};
use harness::node::NodeOptions;
use harness::services::TestRuntime;
use harness::wait::wait_until;
use harness::{binary, run, sample};
use hyper::Method;
use model::engine_api::access::{AuditAnswer, AuditRecord, ClientCert, ClientCertIssued, ClientCertRequest};
use model::identity::client::request_to_pem;
use model::identity::{NodeIdentity, NodeKey, RootAuthority};
use model::object::client::ClientState;
use model::object::{AccessRole, ClientRecord, ClientSerial, ClusterId};
use model::time::Clock;
use serde_json::{Value, json};
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use transport::quic::{QuicSettings, QuicTransport};
use transport::tls::TlsClient;
use transport::{Peer, StreamKind, Transport, TransportError};

const API_PORT: u16 = 2376;
const DAY: Duration = Duration::from_secs(24 * 3600);

fn options_with_api_port(managers: usize, workers: usize) -> Vec<NodeOptions> {
    let serve = |node: NodeOptions| {
        let argument = format!("--api-addr={}:{API_PORT}", node.addr.ip());
        node.with_argument(&argument).with_argument("--engine=none")
    };
    options(managers, workers).into_iter().map(serve).collect()
}

fn api_addr(cluster: &TestCluster, index: usize) -> SocketAddr {
    SocketAddr::new(cluster.nodes[index].addr().ip(), API_PORT)
}

/// Client certificate for the API with its private key, and the certificate of the cluster's root CA.
#[derive(Clone)]
struct ClientCredentials {
    serial: String,
    certificate: String,
    key: String,
    ca: String,
}

impl ClientCredentials {
    async fn issue(cluster: &TestCluster, name: &str, role: &str, valid_for: Duration) -> ClientCredentials {
        let key = NodeKey::generate().unwrap();
        let request = ClientCertRequest {
            name: name.into(),
            role: role.into(),
            stacks: Vec::from_iter((role == "operator").then(|| "*".into())),
            valid_for: i64::try_from(valid_for.as_nanos()).unwrap(),
            csr: request_to_pem(&key).unwrap(),
            ..ClientCertRequest::default()
        };
        let answer = cluster.client(0).post("/swarm/x/client-certs", &request).await.unwrap();
        assert_eq!(answer.status, 201, "{}", answer.message());
        let issued: ClientCertIssued = answer.json().unwrap();
        ClientCredentials {
            serial: issued.serial,
            certificate: issued.certificate,
            key: key.to_pem().reveal().into(),
            ca: issued.ca,
        }
    }

    fn with_certificate(&self, certificate: &str, key: &str) -> ClientCredentials {
        ClientCredentials { certificate: certificate.into(), key: key.into(), ..self.clone() }
    }

    fn tls(&self) -> TlsClient {
        TlsClient::new(&self.ca, Some((&self.certificate, &self.key))).unwrap()
    }

    async fn send_request(
        &self,
        addr: SocketAddr,
        method: Method,
        path: &str,
        body: &str,
    ) -> Result<ApiResponse, String> {
        send_request(&self.tls(), addr, method, path, body).await
    }

    async fn get(&self, addr: SocketAddr, path: &str) -> Result<ApiResponse, String> {
        self.send_request(addr, Method::GET, path, "").await
    }
}

async fn send_request(
    tls: &TlsClient,
    addr: SocketAddr,
    method: Method,
    path: &str,
    body: &str,
) -> Result<ApiResponse, String> {
    let asked = async {
        let stream = TcpStream::connect(addr).await.map_err(|error| error.to_string())?;
        let stream = tls.connect(&addr.ip().to_string(), stream).await.map_err(|error| error.to_string())?;
        let body = Bytes::copy_from_slice(body.as_bytes());
        exchange(stream, method, path, body).await.map_err(|error| format!("{error}: {:?}", error.source()))
    };
    tokio::time::timeout(Duration::from_secs(30), asked)
        .await
        .map_err(|_| "no response within 30 s".to_owned())?
}

fn identity_of(cluster: &TestCluster, index: usize) -> NodeIdentity {
    cluster.nodes[index].identity().unwrap()
}

async fn audit(cluster: &TestCluster, index: usize, query: &str) -> AuditAnswer {
    cluster.client(index).get(&format!("/swarm/x/audit?{query}")).await.unwrap().json().unwrap()
}

/// Every API endpoint, with the least privileged role that may use it. The requests change nothing, even if an admin
/// sends them.
#[rustfmt::skip]
const ENDPOINTS: &[(&str, &str, &str, &str)] = &[
    // method, path, body, least role
    ("GET",    "/_ping",                              "",   "viewer"),
    ("HEAD",   "/_ping",                              "",   "viewer"),
    ("GET",    "/version",                            "",   "viewer"),
    ("GET",    "/info",                               "",   "viewer"),
    ("GET",    "/events?since=0&until=1",             "",   "viewer"),
    ("GET",    "/swarm",                              "",   "viewer"),
    ("POST",   "/swarm/init",                         "{}", "admin"),
    ("POST",   "/swarm/join",                         "{}", "admin"),
    ("POST",   "/swarm/leave",                        "",   "admin"),
    ("POST",   "/swarm/update",                       "{}", "admin"),
    ("POST",   "/swarm/update?version=1&rotateManagerToken=true", "{", "admin"),
    ("GET",    "/swarm/unlockkey",                    "",   "admin"),
    ("POST",   "/swarm/unlock",                       "{}", "admin"),
    ("GET",    "/nodes",                              "",   "viewer"),
    ("GET",    "/nodes/nobody",                       "",   "viewer"),
    ("POST",   "/nodes/nobody/update",                "{}", "admin"),
    ("DELETE", "/nodes/nobody",                       "",   "admin"),
    ("GET",    "/services",                           "",   "viewer"),
    ("GET",    "/services/none",                      "",   "viewer"),
    ("GET",    "/services/none/logs?stdout=1",        "",   "viewer"),
    ("POST",   "/services/create",                    "{",  "operator"),
    ("POST",   "/services/none/update",               "{}", "operator"),
    ("DELETE", "/services/none",                      "",   "operator"),
    ("GET",    "/tasks",                              "",   "viewer"),
    ("GET",    "/tasks/none",                         "",   "viewer"),
    ("GET",    "/tasks/none/logs?stdout=1",           "",   "viewer"),
    ("GET",    "/secrets",                            "",   "viewer"),
    ("GET",    "/secrets/none",                       "",   "viewer"),
    ("POST",   "/secrets/create",                     "{",  "operator"),
    ("POST",   "/secrets/none/update",                "{}", "operator"),
    ("DELETE", "/secrets/none",                       "",   "operator"),
    ("GET",    "/configs",                            "",   "viewer"),
    ("GET",    "/configs/none",                       "",   "viewer"),
    ("POST",   "/configs/create",                     "{",  "operator"),
    ("POST",   "/configs/none/update",                "{}", "operator"),
    ("DELETE", "/configs/none",                       "",   "operator"),
    ("GET",    "/networks",                           "",   "viewer"),
    ("GET",    "/networks/none?scope=swarm",          "",   "viewer"),
    ("POST",   "/networks/create",                    r#"{"Name":"-","Driver":"overlay"}"#, "operator"),
    ("POST",   "/networks/none/connect",              "{}", "admin"),
    ("DELETE", "/networks/nobody",                    "",   "operator"),
    ("GET",    "/distribution/none/json",             "",   "operator"),
    ("GET",    "/swarm/x/raft",                       "",   "viewer"),
    ("GET",    "/swarm/x/problems",                   "",   "viewer"),
    ("GET",    "/swarm/x/gossip",                     "",   "viewer"),
    ("GET",    "/swarm/x/events?until=1",             "",   "viewer"),
    ("GET",    "/swarm/x/overview",                   "",   "viewer"),
    ("GET",    "/swarm/x/load",                       "",   "viewer"),
    ("GET",    "/swarm/x/load/services/none",         "",   "viewer"),
    ("GET",    "/swarm/x/load/nodes/nobody",          "",   "viewer"),
    ("GET",    "/swarm/x/history/services/none",      "",   "viewer"),
    ("GET",    "/swarm/x/history/nodes/nobody",       "",   "viewer"),
    ("POST",   "/swarm/x/lab/cut",                    "",   "admin"),
    ("POST",   "/swarm/x/lab/heal",                   "",   "admin"),
    ("GET",    "/swarm/x/services/none/history",      "",   "viewer"),
    ("GET",    "/swarm/x/services/none/explain",      "",   "viewer"),
    ("POST",   "/swarm/x/services/none/rebalance",    "",   "operator"),
    ("POST",   "/swarm/x/services/none/pause",        "",   "operator"),
    ("POST",   "/swarm/x/services/none/resume",       "",   "operator"),
    ("POST",   "/swarm/x/secrets/none/rotate",        "{",  "operator"),
    ("GET",    "/swarm/x/secrets/none/history",       "",   "viewer"),
    ("POST",   "/swarm/x/configs/none/rotate",        "{",  "operator"),
    ("GET",    "/swarm/x/configs/none/history",       "",   "viewer"),
    ("POST",   "/swarm/x/networks/none/update",       "{",  "operator"),
    ("POST",   "/swarm/x/stacks/none",                "{",  "operator"),
    ("POST",   "/swarm/x/stacks/none/rollback",       "{",  "operator"),
    ("DELETE", "/swarm/x/stacks/none",                "",   "operator"),
    ("GET",    "/swarm/x/stacks/none/history",        "",   "viewer"),
    ("POST",   "/swarm/x/restore",                    "",   "admin"),
    ("POST",   "/swarm/x/restore/plan",               "{",  "admin"),
    ("POST",   "/swarm/x/restore/target",             "{",  "admin"),
    ("GET",    "/swarm/x/recovery",                   "",   "admin"),
    ("POST",   "/swarm/x/recovery/finish",            "",   "admin"),
    ("POST",   "/swarm/x/rotate-data-keys",           "",   "admin"),
    ("GET",    "/swarm/x/upgrade",                    "",   "viewer"),
    ("POST",   "/swarm/x/upgrade/finish",             "",   "admin"),
    ("GET",    "/swarm/x/digest",                     "",   "admin"),
    ("GET",    "/swarm/x/client-certs",               "",   "admin"),
    ("POST",   "/swarm/x/client-certs",               "{",  "admin"),
    ("DELETE", "/swarm/x/client-certs/nobody",        "",   "admin"),
    ("GET",    "/swarm/x/audit?limit=1",              "",   "admin"),
    ("GET",    "/swarm/x/backup",                     "",   "admin"),
    ("GET",    "/swarm/x/caller",                     "",   "viewer"),
    ("GET",    "/swarm/x/something/new",              "",   "admin"),
    ("PUT",    "/services/none",                      "",   "admin"),
    ("GET",    "/containers/json",                    "",   "admin"),
    ("POST",   "/containers/create",                  "{}", "admin"),
    ("POST",   "/commit?container=x",                 "",   "admin"),
    ("POST",   "/v1.41/containers/x/exec",            "{}", "operator"),
    ("POST",   "/build",                              "",   "admin"),
    ("GET",    "/images/json",                        "",   "admin"),
    ("GET",    "/volumes",                            "",   "admin"),
    ("GET",    "/system/df",                          "",   "admin"),
    ("POST",   "/auth",                               "{}", "admin"),
    ("GET",    "/nothing/like/it",                    "",   "admin"),
];

#[tokio::test]
async fn every_endpoint_requires_its_role_and_a_valid_client_certificate() {
    let cluster = TestCluster::with_options(1, options_with_api_port(1, 1)).await.unwrap();
    let addr = api_addr(&cluster, 0);
    let mut of_role = Vec::new();
    for role in AccessRole::ALL {
        of_role.push((role, ClientCredentials::issue(&cluster, role.as_str(), role.as_str(), DAY).await));
    }
    let admin = of_role[2].1.clone();
    let endpoints = sample::sample_of(ENDPOINTS, 15);

    for (method, path, body, least) in &endpoints {
        let least: AccessRole = least.parse().unwrap();
        for (role, papers) in &of_role {
            let method: Method = method.parse().unwrap();
            let answer = papers.send_request(addr, method.clone(), path, body).await;
            let answer = answer.unwrap_or_else(|error| panic!("{role} {method} {path}: {error}"));
            let message = answer.message();
            if *role >= least {
                assert_ne!(answer.status, 403, "{role} {method} {path}: {message}");
            } else {
                assert_eq!(answer.status, 403, "{role} {method} {path}: {message}");
                assert!(message.contains(&format!("needs the role {least}")), "{message}");
            }
        }
    }
    assert_eq!(
        cluster.client(0).nodes().await.unwrap().len(),
        2,
        "the requests should not change the cluster"
    );

    // Only admins can read the join tokens.
    for (role, papers) in &of_role {
        let answer = papers.get(addr, "/swarm").await.unwrap();
        let shown = String::from_utf8_lossy(&answer.body).into_owned();
        assert_eq!(shown.contains("SWMTKN"), *role == AccessRole::Admin, "{role}: {shown}");
        assert!(!shown.contains("PRIVATE KEY"), "{role}");
        let info = papers.get(addr, "/info").await.unwrap();
        assert!(!String::from_utf8_lossy(&info.body).contains("SWMTKN"), "{role}");
    }

    // An operator cannot change a node.
    let operator = &of_role[1].1;
    let node = cluster.client(0).node(cluster.id(1)).await.unwrap();
    let update = |role: &str, version: u64| {
        let spec = json!({"Role": role, "Availability": "drain", "Labels": {"tier": "front"}}).to_string();
        (format!("/nodes/{}/update?version={version}", node.id), spec)
    };
    for role in ["manager", "worker"] {
        let (path, spec) = update(role, node.version.index);
        let refused = operator.send_request(addr, Method::POST, &path, &spec).await.unwrap();
        assert_eq!(refused.status, 403, "{}", refused.message());
    }

    // An operator cannot create local networks of the Docker Engine, because access to the engine is equivalent to root
    // on the node.
    let local = r#"{"Name":"local","Driver":"bridge"}"#;
    let refused = operator.send_request(addr, Method::POST, "/networks/create", local).await.unwrap();
    assert_eq!(refused.status, 403, "{}", refused.message());
    assert!(refused.message().contains("needs the role admin"), "{}", refused.message());
    // A viewer cannot inspect local networks of the Docker Engine, because they reveal more than cluster networks.
    let refused = of_role[0].1.get(addr, "/networks/none").await.unwrap();
    assert_eq!(refused.status, 403, "{}", refused.message());

    // The API rejects the certificates of managers and workers at every endpoint, although the cluster's CA has signed
    // them.
    for index in [0, 1] {
        let identity = identity_of(&cluster, index);
        let papers = admin.with_certificate(identity.certificate_pem(), identity.key().to_pem().reveal());
        for (method, path, body, _) in &endpoints {
            let answer = papers.send_request(addr, method.parse().unwrap(), path, body).await.unwrap();
            assert_eq!(answer.status, 403, "node {index}: {method} {path}: {}", answer.message());
        }
    }

    // Prepare certificates that fail in the TLS handshake, so that the client gets no HTTP response.
    let now = SystemClock.now();
    let foreign = RootAuthority::generate(now).unwrap();
    let key = NodeKey::generate().unwrap();
    let record = ClientRecord {
        name: "admin".into(),
        role: AccessRole::Admin,
        stacks: Default::default(),
        issued: now,
        expires: now.plus(DAY),
        was_used: false,
        hosts: Vec::new(),
        revoked: None,
    };
    let cluster_id: ClusterId = identity_of(&cluster, 0).cluster;
    let serial: ClientSerial = admin.serial.parse().unwrap();
    let forged = foreign.sign_client(&key.signing_request().unwrap(), cluster_id, serial, &record).unwrap();
    let expired = ClientCredentials::issue(&cluster, "short", "admin", Duration::from_secs(1)).await;
    wait_until("the short-lived certificate has expired", SOON, async || {
        let all: Vec<ClientCert> =
            cluster.client(0).get("/swarm/x/client-certs").await.unwrap().json().unwrap();
        let short = all.into_iter().find(|one| one.name == "short").unwrap();
        if short.state == ClientState::Expired { Ok(()) } else { Err(short.state.to_string()) }
    })
    .await
    .unwrap();
    let strangers = [
        ("no certificate", TlsClient::new(&admin.ca, None).unwrap()),
        (
            "signed by another CA, with a valid serial number",
            admin.with_certificate(&forged, key.to_pem().reveal()).tls(),
        ),
        ("self-signed", admin.with_certificate(foreign.certificate_pem(), foreign.key_pem().reveal()).tls()),
        ("expired", expired.tls()),
    ];
    for (what, tls) in &strangers {
        for path in ["/_ping", "/nodes", "/swarm", "/containers/json"] {
            let answer = send_request(tls, addr, Method::GET, path, "").await;
            // The record of a certificate expires up to one second before the certificate itself, which only counts
            // whole seconds. During this second, the API responds with status 403 instead of failing the handshake.
            let told = answer.map_or(0, |answer| answer.status);
            assert!(told == 0 || (told == 403 && *what == "expired"), "{what} {path}: {told}");
        }
    }

    // Every endpoint tells a client with a revoked certificate that it was revoked.
    let gone = ClientCredentials::issue(&cluster, "gone", "admin", DAY).await;
    assert_eq!(gone.get(addr, "/nodes").await.unwrap().status, 200);
    cluster.client(0).delete("/swarm/x/client-certs/gone").await.unwrap().ok().unwrap();
    for (method, path, body, _) in &endpoints {
        let answer = gone.send_request(addr, method.parse().unwrap(), path, body).await.unwrap();
        assert_eq!(answer.status, 403, "{method} {path}");
        if *method != "HEAD" {
            assert!(answer.message().contains("was revoked at"), "{}", answer.message());
        }
    }

    // The audit log contains the rejected requests with the name of the client or the ID of the node.
    let refused = audit(&cluster, 0, "outcome=refused").await;
    assert_eq!(refused.missing, Vec::<String>::new());
    let of = |kind: &str, name: &str| {
        refused.records.iter().filter(|one| one.who.kind == kind && one.who.name == name).count()
    };
    assert!(of("client", "viewer") > 5 && of("client", "gone") > 10 && of("stranger", "") > 4);
    assert!(of("node", cluster.id(0)) > 10);
}

#[tokio::test]
async fn plain_http_and_requests_to_workers_get_a_clear_error() {
    let cluster = TestCluster::with_options(1, options_with_api_port(1, 1)).await.unwrap();
    let plain = async |index: usize| {
        let mut stream = TcpStream::connect(api_addr(&cluster, index)).await.unwrap();
        stream.write_all(b"GET /_ping HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let manager = plain(0).await;
    assert!(manager.starts_with("HTTP/1.1 400 ") && manager.contains("requires TLS"), "{manager}");
    let worker = plain(1).await;
    assert!(worker.starts_with("HTTP/1.1 503 ") && worker.contains("not a manager"), "{worker}");
    // Connections that send nothing do not block other clients, and the manager closes them after a while.
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(TcpStream::connect(api_addr(&cluster, 0)).await.unwrap());
    }
    let papers = ClientCredentials::issue(&cluster, "alice", "viewer", DAY).await;
    assert_eq!(papers.get(api_addr(&cluster, 0), "/nodes").await.unwrap().status, 200);
    let mut end = Vec::new();
    let closed = tokio::time::timeout(Duration::from_secs(60), silent[0].read_to_end(&mut end)).await;
    assert!(closed.is_ok(), "the manager should close a silent connection");
    assert_eq!(papers.get(api_addr(&cluster, 0), "/nodes").await.unwrap().status, 200);
}

#[tokio::test]
async fn revoked_client_is_disconnected_from_every_manager() {
    let cluster = TestCluster::with_options(3, options_with_api_port(3, 0)).await.unwrap();
    let papers = ClientCredentials::issue(&cluster, "alice", "operator", DAY).await;
    let other = ClientCredentials::issue(&cluster, "bob", "operator", DAY).await;
    let mut streams = Vec::new();
    for (papers, index) in [(&papers, 0), (&papers, 1), (&papers, 2), (&other, 1)] {
        let addr = api_addr(&cluster, index);
        wait_until("the manager accepts the certificate", SOON, async || {
            let answer = papers.get(addr, "/nodes").await?;
            if answer.is_ok() { Ok(()) } else { Err(answer.message()) }
        })
        .await
        .unwrap();
        let tcp = TcpStream::connect(addr).await.unwrap();
        let mut stream = papers.tls().connect(&addr.ip().to_string(), tcp).await.unwrap();
        stream.write_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut head = [0; 12];
        stream.read_exact(&mut head).await.unwrap();
        assert_eq!(&head, b"HTTP/1.1 200");
        streams.push(stream);
    }
    let before = SystemClock.monotonic();
    cluster
        .client(2)
        .delete(&format!("/swarm/x/client-certs/{}", papers.serial))
        .await
        .unwrap()
        .ok()
        .unwrap();
    let mut last = streams.pop().unwrap();
    for mut stream in streams {
        let mut rest = Vec::new();
        // The result does not matter: a stream that the manager closes can end with or without an error.
        let _ = tokio::time::timeout(SOON, stream.read_to_end(&mut rest))
            .await
            .expect("the stream should end after the revocation");
    }
    eprintln!(
        "time from the revocation until three managers closed the streams: {:?}",
        SystemClock.monotonic().since(before)
    );
    for index in 0..3 {
        let answer = papers.get(api_addr(&cluster, index), "/nodes").await.unwrap();
        assert!(answer.status == 403 && answer.message().contains("was revoked"), "{}", answer.message());
        assert_eq!(other.get(api_addr(&cluster, index), "/nodes").await.unwrap().status, 200);
    }
    // The stream of the client that was not revoked still receives events.
    let mut byte = [0; 4096];
    let woken = async {
        cluster
            .client(0)
            .change_node(cluster.id(0), |spec| spec.labels = [("a".into(), "b".into())].into())
            .await
            .unwrap();
        let mut seen = String::new();
        while !seen.contains("\"node\"") {
            let count = last.read(&mut byte).await.unwrap();
            assert!(count > 0, "the stream of the other client ended");
            seen.push_str(&String::from_utf8_lossy(&byte[..count]));
        }
    };
    tokio::time::timeout(SOON, woken).await.expect("the other client should receive the event");
}

async fn swarm(folder: &Path, environment: &[(&str, &str)], arguments: &[&str]) -> ProgramOutput {
    let mut command = tokio::process::Command::new(binary::swarm());
    command.args(arguments).current_dir(folder).stdin(Stdio::null()).kill_on_drop(true);
    for name in ["SWARM_HOST", "SWARM_ACCESS", "SWARM_CONTEXT", "SWARM_CERT_PATH", "DOCKER_CERT_PATH"] {
        command.env_remove(name);
    }
    command.env("SWARM_CONFIG", folder.join("config")).env("DOCKER_CONFIG", folder.join("docker"));
    command.envs(environment.iter().copied());
    let output = tokio::time::timeout(Duration::from_secs(60), command.output())
        .await
        .expect("the command should exit")
        .unwrap();
    ProgramOutput {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into(),
        stderr: String::from_utf8_lossy(&output.stderr).into(),
    }
}

/// Password that the tests send in requests. It must never appear in the audit log.
const SECRET: &str = "hunter2hunter2";

#[tokio::test]
async fn worker_certificate_opens_only_streams_for_workers() {
    let mut cluster = TestCluster::with_options(1, options_with_api_port(1, 2)).await.unwrap();
    let identity = identity_of(&cluster, 1);
    cluster.nodes[1].kill();
    let tasks = BackgroundTasks::new();
    let settings = QuicSettings::new(run::address());
    let (transport, _arrivals) =
        QuicTransport::start(settings, identity, &tasks, Arc::new(SystemClock)).unwrap();
    let places = [0, 2].into_iter().flat_map(|index| StreamKind::ALL.map(|kind| (index, kind)));
    // Try all streams concurrently, because an accepted stream is only recognized after a timeout without a response.
    join_all(places.map(async |(index, kind)| {
        let peer = Peer { node: cluster.id(index).parse().unwrap(), addr: cluster.nodes[index].addr() };
        let mut stream = match transport.open(peer, kind).await {
            // Node 2 is a worker. The node that opens a stream also checks that the peer has the required role.
            Err(TransportError::NotManager { .. }) if index == 2 => return,
            opened => opened.unwrap(),
        };
        // Send a frame with a valid header but without a message.
        let _ = stream.send.write_all(&[0, 0, 0, 2, 1, 0]).await;
        let mut answer = Vec::new();
        let read = tokio::time::timeout(Duration::from_secs(5), stream.recv.read_to_end(&mut answer)).await;
        // Workers may open these streams. They request network addresses and images for their own tasks, and forward
        // API requests of their users.
        let is_open = matches!(
            kind,
            StreamKind::Session
                | StreamKind::Renew
                | StreamKind::Attach
                | StreamKind::Lease
                | StreamKind::Blob
                | StreamKind::ImageRequest
                | StreamKind::ImagePlan
                | StreamKind::ImageTransfer
                | StreamKind::VolumeTransfer
                | StreamKind::Api
                | StreamKind::WayBack
        );
        match read {
            Ok(Err(_)) => {}
            Ok(Ok(_)) => assert!(is_open, "the {kind:?} stream to node {index} ended without an error"),
            Err(_) => assert!(is_open, "the {kind:?} stream to node {index} was accepted"),
        }
        assert!(answer.is_empty() || is_open, "the {kind:?} stream to node {index} returned {answer:?}");
    }))
    .await;
    transport.stop().await;
    tasks.stop().await;
}
