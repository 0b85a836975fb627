//! Routes by domain in real clusters. `acme` orders certificates from a test server. `examples` uses published
//! labels for Traefik.
//!
//! Not here: the rules of single requests (`worker/agent/src/mesh/tests/http.rs`).

mod acme;
mod examples;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::mesh_load::MeshLoad;
use harness::node::TestDaemon;
use harness::run;
use harness::services::{TestRuntime, TestSpec};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::mesh::{PEER, published_address, published_addresses};

/// Each node and each task has an address of its own, so these ports are free.
const HTTP: u16 = 28_180;
const HTTPS: u16 = 28_143;
const TARGET: u16 = 28_610;
const LATER: Duration = Duration::from_secs(180);

async fn swarm(node: &TestDaemon, line: &str, input: &str) -> String {
    let output = run_swarm(node, &line.split(' ').collect::<Vec<_>>(), input).await.unwrap();
    assert_eq!(output.code, Some(0), "swarm {line}: {}", output.stderr);
    output.stdout + &output.stderr
}

async fn start(managers: usize, workers: usize) -> TestCluster {
    let cluster =
        TestCluster::with_slow_failure_detection(managers, options(managers, workers)).await.unwrap();
    swarm(&cluster.nodes[0], &format!("http --http-port {HTTP} --https-port {HTTPS}"), "").await;
    cluster
}

fn web_service(name: &str, replicas: u64, mut labels: Value) -> TestSpec {
    if labels["swarm.http.host"].is_string() {
        labels["swarm.http.port"] = TARGET.to_string().into();
    }
    TestRuntime::Process
        .service(name, replicas)
        .with("TaskTemplate.ContainerSpec.Command", json!([PEER, "serve", TARGET.to_string()]))
        .with("TaskTemplate.ContainerSpec.StopGracePeriod", json!(4_000_000_000_u64))
        .with(
            "TaskTemplate.ContainerSpec.ReadyCheck",
            json!({ "Tcp": { "Port": TARGET }, "Interval": 100_000_000 }),
        )
        .with("Labels", labels)
        .env(&["VERSION=1"])
}

/// Returns a self-signed certificate and its key.
fn certificate(name: &str) -> (String, String) {
    let created = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    (created.cert.pem(), created.signing_key.serialize_pem())
}

async fn curl(arguments: &[&str]) -> Result<String, String> {
    let mut command = tokio::process::Command::new("curl");
    let output =
        command.args(["-sSf", "--noproxy", "*", "--max-time", "30"]).args(arguments).output().await.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Requests a page with HTTPS from a node. The version of HTTP follows the page.
async fn get(door: SocketAddr, domain: &str, trust: &[&str]) -> Result<String, String> {
    let (resolve, url) = (format!("{domain}:{HTTPS}:{}", door.ip()), format!("https://{domain}:{HTTPS}/"));
    curl(&[&["--resolve", &resolve, "-w", " HTTP/%{http_version}", &url], trust].concat()).await
}

/// Waits until each running node serves the domain with a certificate from `root`.
async fn wait_until_trusted(cluster: &TestCluster, domain: &str, root: &Path) {
    for node in cluster.nodes.iter().filter(|node| node.is_running()) {
        let door = SocketAddr::new(node.addr().ip(), HTTPS);
        let trusted = async || get(door, domain, &["--cacert", root.to_str().unwrap()]).await;
        let page = cluster.wait_until(&format!("{door} serves {domain}"), LATER, trusted).await.unwrap();
        assert!(page.ends_with(" HTTP/2"), "{page}");
    }
}

/// Waits until a line of `swarm http ls` contains all parts.
async fn wait_for_route(cluster: &TestCluster, parts: &[&str]) {
    let shown = async || {
        let list = swarm(&cluster.nodes[0], "http ls", "").await;
        if list.lines().any(|line| parts.iter().all(|part| line.contains(part))) { Ok(()) } else { Err(list) }
    };
    cluster.wait_until(&format!("a route has {parts:?}"), LATER, shown).await.unwrap();
}

#[tokio::test]
async fn routes_work_on_every_node_and_lose_no_request_during_an_update() {
    let mut cluster = start(1, 1).await;
    let (client, root, (chain, key)) =
        (cluster.client(0), run::folder().join("root.pem"), certificate("mesh"));
    std::fs::write(&root, &chain).unwrap();
    let labels =
        json!({ "swarm.http.host": "mesh", "swarm.http.tls": "secret:site", "swarm.http.redirect": "false" });
    let on_manager = json!({ "Constraints": ["node.role==manager"] });
    client
        .create_service(&web_service("web", 2, labels).with("TaskTemplate.Placement", on_manager))
        .await
        .unwrap();
    wait_for_route(&cluster, &["web", "impaired", "secret site does not exist"]).await;
    swarm(&cluster.nodes[0], "secret create site -", &(chain + &key)).await;
    wait_until_trusted(&cluster, "mesh", &root).await;
    client.create_service(&web_service("thief", 0, json!({ "swarm.http.host": "mesh" }))).await.unwrap();
    wait_for_route(&cluster, &["thief", "closed", "belongs to service web"]).await;
    client.remove_service("thief").await.unwrap();

    let during = MeshLoad::start(Command::new(PEER), (2, 2), &published_addresses(&cluster, HTTP));
    let config = json!({ "Parallelism": 1, "Order": "start-first", "Monitor": 200_000_000 });
    client.change_service("web", |spec| spec.env(&["VERSION=2"]).update(config.clone())).await.unwrap();
    cluster.wait_for_update_state("web", &["completed"], LATER).await.unwrap();
    let results = during.finish().await.unwrap();
    results.expect_no_failure();
    assert!(results.answers.keys().all(|page| page.ends_with(" 1") || page.ends_with(" 2")), "{results:?}");
    let counted = async || {
        get(published_address(&cluster, 0, HTTPS), "mesh", &["-k"]).await?;
        let page = client.get("/swarm/x/metrics").await.map_err(|error| error.to_string())?;
        let page = String::from_utf8_lossy(&page.body).into_owned();
        let series = r#"swarm_http_requests_total{service="web",version="2",code="2xx"} "#;
        if page.contains(series) && !page.contains(&format!("{series}0")) { Ok(()) } else { Err(page) }
    };
    cluster.wait_until("requests are counted by version", SOON, counted).await.unwrap();

    let shown = async || {
        get(published_address(&cluster, 1, HTTPS), "mesh", &["-k"]).await?;
        let table = swarm(&cluster.nodes[0], "service stats --no-stream", "").await;
        if table.contains("REQ/S") { Ok(()) } else { Err(table) }
    };
    // Nodes report their load only every five seconds.
    if harness::sample::is_full() {
        cluster.wait_until("the leader receives the numbers of requests", LATER, shown).await.unwrap();
    }

    // The traffic process keeps its routes and keys without a daemon, and the next daemon closes its ports.
    cluster.nodes[1].kill_daemon();
    let alone = async || {
        get(published_address(&cluster, 1, HTTPS), "mesh", &["--cacert", root.to_str().unwrap()]).await
    };
    cluster.wait_until("a node serves HTTPS without its daemon", SOON, alone).await.unwrap();
    client.remove_service("web").await.unwrap();
    cluster.nodes[1].launch().await.unwrap();
    for door in [HTTP, HTTPS].into_iter().flat_map(|port| published_addresses(&cluster, port)) {
        let closed = async || TcpStream::connect(door).await.map_or(Ok(()), |_| Err("it is open".into()));
        cluster.wait_until("the port is closed", SOON, closed).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "long"]
async fn invalid_certificates_are_reported_and_affect_no_other_domain() {
    let cluster = start(1, 0).await;
    let (root, (chain, key)) = (run::folder().join("root.pem"), certificate("good"));
    std::fs::write(&root, &chain).unwrap();
    let mut expired = rcgen::CertificateParams::new(["expired".to_owned()]).unwrap();
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let expired = expired.self_signed(&rcgen::KeyPair::from_pem(&key).unwrap()).unwrap().pem();
    let cases = [
        ("text", "hunter2".to_owned(), "contains no certificate"),
        ("keyless", chain.clone(), "no unencrypted private key"),
        ("mixed", certificate("mixed").0 + &key, "does not belong"),
        ("stranger", chain.clone() + &key, "is for other domains"),
        ("expired", expired + &key, "has expired"),
        ("good", chain + &key, "ready"),
    ];
    for (name, pem, shown) in cases {
        swarm(&cluster.nodes[0], &format!("secret create {name} -"), &pem).await;
        let labels = json!({ "swarm.http.host": name, "swarm.http.tls": format!("secret:{name}") });
        cluster.client(0).create_service(&web_service(name, 1, labels)).await.unwrap();
        wait_for_route(&cluster, &[name, shown]).await;
    }
    wait_until_trusted(&cluster, "good", &root).await;
    // The node must not present the certificate of another domain, or fall back to HTTP.
    let error =
        get(published_address(&cluster, 0, HTTPS), "mixed", &["--cacert", root.to_str().unwrap()]).await;
    assert!(error.as_ref().is_err_and(|error| error.contains("certificate problem")), "{error:?}");
}

#[tokio::test]
#[ignore = "long"]
async fn traefik_route_is_served_next_to_ten_thousand_idle_connections() {
    let files = nix::sys::resource::Resource::RLIMIT_NOFILE;
    let (_, files_max) = nix::sys::resource::getrlimit(files).unwrap();
    nix::sys::resource::setrlimit(files, files_max, files_max).unwrap();
    let cluster = start(1, 1).await;
    let labels = json!({
        "traefik.enable": "true",
        "traefik.http.routers.web.rule": "Host(`web.example`)",
        "traefik.http.routers.web.tls": "true",
        "traefik.http.services.web.loadbalancer.server.port": TARGET.to_string(),
    });
    cluster.client(0).create_service(&web_service("web", 1, labels)).await.unwrap();
    cluster.wait_for_running("web", 1, SOON).await.unwrap();
    swarm(&cluster.nodes[0], "http --traefik-labels", "").await;
    for door in published_addresses(&cluster, HTTPS) {
        cluster
            .wait_until("the route works", SOON, async || get(door, "web.example", &["-k"]).await)
            .await
            .unwrap();
    }
    let mut idle = Vec::new();
    for number in 0..10_000 {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 92, 0, (number % 20 + 1) as u8], 0).into()).unwrap();
        idle.push(socket.connect(published_address(&cluster, 0, HTTP)).await.unwrap());
    }
    get(published_address(&cluster, 0, HTTPS), "web.example", &["-k"]).await.unwrap();
    let last = idle.last_mut().unwrap();
    last.write_all(b"GET / HTTP/1.1\r\nHost: web.example\r\n\r\n").await.unwrap();
    let mut start = [0; 12];
    last.read_exact(&mut start).await.unwrap();
    assert_eq!(&start, b"HTTP/1.1 308", "the node has accepted the idle connections");
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", cluster.nodes[0].traffic_processes()[0])).unwrap();
    eprintln!(
        "with {} idle connections: {:?}",
        idle.len(),
        status.lines().find(|line| line.starts_with("RssAnon"))
    );
}
