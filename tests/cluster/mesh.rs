//! Published ports in real clusters: requests through any node reach every task, and none fails while tasks are
//! replaced. `changes` runs many clients during all kinds of changes, `options` tests labels for published ports, and
//! `spread` checks how evenly requests are distributed and which client address the tasks see. `traffic` stops
//! daemons and traffic processes. `scaling` scales services by their load, and `rollouts` tries new versions.
//! `failing` lets one task respond with errors.

mod changes;
mod defaults;
mod failing;
mod options;
mod rollouts;
mod scaling;
mod spread;
mod system_calls;
mod traffic;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::mesh_load::MeshLoad;
use harness::services::{IMAGE, TestRuntime, TestSpec, TestTask};
use harness::{netns, run};
use model::object::NodeState;
use model::object::ports::PortProtocol;
use model::wire::mesh::{MeshAccess, MeshRequest, MeshResponse};
use serde_json::json;
use system::clock::SystemClock;
use system::frame::{expect_message, write_message};
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use transport::quic::{QuicSettings, QuicTransport};
use transport::{Peer, StreamKind, Transport};

/// Path of the test program `mesh-peer`, which contains the web server and the clients.
pub(super) const PEER: &str = env!("CARGO_BIN_EXE_mesh-peer");
/// Port on which the tasks listen. Each task has its own address.
pub(super) const TARGET: u16 = 28_600;
const LATER: Duration = Duration::from_secs(180);

/// Returns a service that runs the web server of these tests, and publishes the port `published` for TCP and UDP.
pub(super) fn web_service(replicas: u64, published: u16) -> TestSpec {
    TestRuntime::Process
        .service("web", replicas)
        .with("TaskTemplate.ContainerSpec.Command", json!([PEER, "serve", TARGET.to_string()]))
        .with("TaskTemplate.ContainerSpec.StopGracePeriod", json!(2_000_000_000_u64))
        .with(
            "TaskTemplate.ContainerSpec.ReadyCheck",
            json!({ "Tcp": { "Port": TARGET }, "Interval": 100_000_000 }),
        )
        .env(&["VERSION=1"])
        .with(
            "EndpointSpec",
            json!({ "Ports": [
                { "Protocol": "tcp", "TargetPort": TARGET, "PublishedPort": published },
                { "Protocol": "udp", "TargetPort": TARGET, "PublishedPort": published },
            ] }),
        )
}

/// Returns the address of a published port on one node. The nodes of a test share a machine, but each has its own
/// address.
pub(super) fn published_address(cluster: &TestCluster, index: usize, published: u16) -> SocketAddr {
    SocketAddr::new(cluster.nodes[index].addr().ip(), published)
}

pub(super) fn published_addresses(cluster: &TestCluster, published: u16) -> Vec<SocketAddr> {
    (0..cluster.nodes.len()).map(|index| published_address(cluster, index, published)).collect()
}

/// Sends a request on a new connection and returns the page.
pub(super) async fn get(door: SocketAddr, path: &str) -> Result<String, String> {
    post(door, path, b"").await.and_then(|page| String::from_utf8(page).map_err(|error| error.to_string()))
}

async fn post(door: SocketAddr, path: &str, body: &[u8]) -> Result<Vec<u8>, String> {
    let exchange = async {
        let mut stream = TcpStream::connect(door).await?;
        let head = format!(
            "{} {path} HTTP/1.1\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            if body.is_empty() { "GET" } else { "POST" },
            body.len()
        );
        let (mut recv, mut send) = stream.split();
        let writing = async {
            send.write_all(head.as_bytes()).await?;
            send.write_all(body).await
        };
        let mut answer = Vec::new();
        let reading = recv.read_to_end(&mut answer);
        tokio::try_join!(writing, reading)?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer = tokio::time::timeout(Duration::from_secs(20), exchange).await;
    let answer = answer.map_err(|_| "no response in time".to_owned())?.map_err(|error| error.to_string())?;
    let end = answer.windows(4).position(|part| part == b"\r\n\r\n").ok_or("invalid response")?;
    Ok(answer[end + 4..].to_vec())
}

/// Waits until requests through each node have reached `tasks` different tasks. Returns the names of all reached tasks.
async fn wait_until_reached(cluster: &TestCluster, published: u16, tasks: usize) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for door in published_addresses(cluster, published) {
        let mut seen = BTreeSet::new();
        let what = format!("{door} forwards to {tasks} tasks");
        let looking = cluster.wait_until(&what, SOON, async || {
            seen.insert(get(door, "/").await?);
            if seen.len() == tasks { Ok(()) } else { Err(format!("{seen:?}")) }
        });
        looking.await.unwrap();
        all.extend(seen);
    }
    all
}

#[tokio::test]
async fn every_node_forwards_requests_to_every_task() {
    let cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let client = cluster.client(0);
    client.create_service(&web_service(6, 28_080)).await.unwrap();
    cluster.wait_for_running("web", 6, SOON).await.unwrap();
    let tasks = wait_until_reached(&cluster, 28_080, 6).await;
    assert_eq!(tasks.len(), 6, "all nodes should reach the same six tasks");
    // Transfer a large body in both directions at the same time, and compare the result.
    let body: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
    for door in published_addresses(&cluster, 28_080) {
        for _ in 0..3 {
            assert!(post(door, "/echo", &body).await.unwrap() == body, "through {door}");
        }
        let slow = get(door, "/slow/1500").await.unwrap();
        assert!(tasks.contains(&slow), "a slow response should arrive: {slow}");
    }
    // All datagrams of a client reach the same task.
    for door in published_addresses(&cluster, 28_080) {
        let socket = UdpSocket::bind((door.ip(), 0)).await.unwrap();
        socket.connect(door).await.unwrap();
        let mut seen = BTreeSet::new();
        for number in 0..5 {
            let text = format!("datagram {number}");
            cluster
                .wait_until("the task returns a datagram", SOON, async || {
                    socket.send(text.as_bytes()).await.map_err(|error| error.to_string())?;
                    let mut buffer = [0; 2048];
                    let received =
                        tokio::time::timeout(Duration::from_secs(1), socket.recv(&mut buffer)).await;
                    let count = received.map_err(|_| "no response")?.map_err(|error| error.to_string())?;
                    let answer = String::from_utf8_lossy(&buffer[..count]).into_owned();
                    let (task, received_text) = answer.split_once(": ").ok_or("invalid response")?;
                    seen.insert(task.to_owned());
                    if received_text == text { Ok(()) } else { Err(answer) }
                })
                .await
                .unwrap();
        }
        assert!(seen.len() == 1 && seen.is_subset(&tasks), "{seen:?}");
    }
    client.remove_service("web").await.unwrap();
    for door in published_addresses(&cluster, 28_080) {
        let closed = async || match TcpStream::connect(door).await {
            Ok(_) => Err("it accepts connections".into()),
            Err(_) => Ok(()),
        };
        cluster.wait_until("the port is closed", SOON, closed).await.unwrap();
    }
}

#[tokio::test]
async fn requests_wait_while_the_only_task_is_replaced() {
    let cluster = TestCluster::with_options(1, options(1, 1)).await.unwrap();
    let client = cluster.client(0);
    client.create_service(&web_service(1, 28_082)).await.unwrap();
    cluster.wait_for_running("web", 1, SOON).await.unwrap();
    wait_until_reached(&cluster, 28_082, 1).await;
    let during = MeshLoad::start(Command::new(PEER), (3, 3), &published_addresses(&cluster, 28_082));
    let config = json!({ "Parallelism": 1, "Order": "stop-first", "Monitor": 200_000_000 });
    client.change_service("web", |spec| spec.env(&["VERSION=2"]).update(config.clone())).await.unwrap();
    cluster.wait_for_update_state("web", &["completed"], LATER).await.unwrap();
    let results = during.finish().await.unwrap();
    results.expect_no_failure();
}

#[tokio::test]
async fn mesh_works_without_managers_and_with_an_unresponsive_service() {
    let mut cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let client = cluster.client(0);
    let elsewhere = json!({ "Constraints": ["node.role==worker"] });
    let spec = web_service(4, 28_083).with("TaskTemplate.Placement", elsewhere.clone());
    client.create_service(&spec).await.unwrap();
    let deaf = web_service(1, 28_084)
        .with("Name", json!("deaf"))
        .with("TaskTemplate.Placement", elsewhere)
        .with("TaskTemplate.ContainerSpec.Env", json!(["DEAF=1"]));
    client.create_service(&deaf).await.unwrap();
    cluster.wait_for_running("web", 4, SOON).await.unwrap();
    cluster.wait_for_running("deaf", 1, SOON).await.unwrap();
    wait_until_reached(&cluster, 28_083, 4).await;
    let mut silent = Vec::new();
    for door in published_addresses(&cluster, 28_084) {
        for _ in 0..50 {
            let mut stream = TcpStream::connect(door).await.unwrap();
            // Send data that the task never reads. The connection stays open, and must not block other clients.
            stream.write_all(&[b'x'; 4096]).await.unwrap();
            silent.push(stream);
        }
    }
    wait_until_reached(&cluster, 28_083, 4).await;
    cluster.nodes[0].kill();
    for index in [1, 2] {
        let mut seen = BTreeSet::new();
        let what = format!("node {index} reaches all tasks without a manager");
        let goes_on = cluster.wait_until(&what, SOON, async || {
            seen.insert(get(published_address(&cluster, index, 28_083), "/").await?);
            if seen.len() == 4 { Ok(()) } else { Err(format!("{seen:?}")) }
        });
        goes_on.await.unwrap();
    }
    drop(silent);
}

#[tokio::test]
async fn node_reports_a_port_in_use_and_other_nodes_publish_it() {
    let cluster = TestCluster::with_options(1, options(1, 1)).await.unwrap();
    let client = cluster.client(0);
    let holder = std::net::TcpListener::bind(published_address(&cluster, 1, 28_085)).unwrap();
    client.create_service(&web_service(2, 28_085)).await.unwrap();
    cluster.wait_for_running("web", 2, SOON).await.unwrap();
    let shown = async || {
        let info: serde_json::Value = match cluster.client(1).get("/info").await {
            Ok(answer) => answer.json().map_err(|error| error.to_string())?,
            Err(error) => return Err(error.to_string()),
        };
        let warnings = info["Warnings"].to_string() + &info["Swarm"]["Warnings"].to_string();
        let expected = format!("(pid {}): clients there reach that program", std::process::id());
        if warnings.contains("port 28085 on node ") && warnings.contains(&expected) {
            Ok(())
        } else {
            Err(warnings)
        }
    };
    cluster.wait_until("the node reports which process uses the port", SOON, shown).await.unwrap();
    assert!(
        get(published_address(&cluster, 0, 28_085), "/").await.is_ok(),
        "the other node should publish the port"
    );
    drop(holder);
    client.change_service("web", |spec| spec.with("TaskTemplate.ForceUpdate", json!(1))).await.unwrap();
    wait_until_reached(&cluster, 28_085, 2).await;
}

#[tokio::test]
async fn containers_are_reached_through_every_node() {
    TestRuntime::Docker.prepare();
    let cluster = TestCluster::with_options(1, options(1, 1)).await.unwrap();
    let client = cluster.client(0);
    // Each container serves a page with its hostname.
    let script = "mkdir /www; hostname > /www/index.html; exec httpd -f -p 80 -h /www";
    let spec = TestRuntime::Docker
        .service("pages", 4)
        .shell(script)
        .with("TaskTemplate.ContainerSpec.Image", json!(IMAGE))
        .with("TaskTemplate.ContainerSpec.StopGracePeriod", json!(3_000_000_000_u64))
        .with("EndpointSpec", json!({ "Ports": [{ "TargetPort": 80, "PublishedPort": 28_086 }] }));
    client.create_service(&spec).await.unwrap();
    cluster.wait_for_running("pages", 4, LATER).await.unwrap();
    assert_eq!(wait_until_reached(&cluster, 28_086, 4).await.len(), 4);
}

#[tokio::test]
async fn no_request_fails_after_a_disconnected_node_is_marked_down() {
    let hosts = netns::hosts(3);
    let cluster = TestCluster::with_options(1, hosts.options()).await.unwrap();
    let client = cluster.client(0);
    client.create_service(&web_service(6, 28_087)).await.unwrap();
    cluster.wait_for_running("web", 6, SOON).await.unwrap();
    // Published port on the first two hosts. The test also uses their loopback and IPv6 addresses, because the port is
    // open on all addresses.
    let doors = [hosts.addr(0), hosts.addr(1)].map(|addr| SocketAddr::new(addr.ip(), 28_087));
    let ask = |from: usize, door: SocketAddr| MeshLoad::ask(hosts.command(from, PEER), 50, door);
    for from in 0..3 {
        let door = SocketAddr::new(hosts.addr((from + 1) % 3).ip(), 28_087);
        let everywhere = async || {
            let results = ask(from, door).finish().await.map_err(|error| error.to_string())?;
            if results.failed == 0 && results.answers.len() == 6 {
                Ok(())
            } else {
                Err(format!("{results:?}"))
            }
        };
        cluster.wait_until("the port of another host reaches all tasks", SOON, everywhere).await.unwrap();
    }
    let loopback = SocketAddr::from(([127, 0, 0, 1], 28_087));
    let own = ask(1, loopback);
    let v6 = ask(0, SocketAddr::new(hosts.addr_v6(1).ip(), 28_087));
    own.finish().await.unwrap().expect_no_failure();
    let v6 = v6.finish().await.unwrap();
    eprintln!("over IPv6: {} requests, {:?}", v6.requests, v6.failures.first());

    // Disconnect a host while clients send requests. Only requests that are in progress on this host may fail.
    let during = MeshLoad::start(hosts.command(0, PEER), (4, 0), &doors);
    hosts.unplug(2).unwrap();
    cluster.wait_for_node_state(2, NodeState::Down, SOON).await.unwrap();
    let during = during.finish().await.unwrap();
    eprintln!("failures before the node was marked down: {:?}", during.failures);
    assert!(during.failed <= 8, "{:?}", during.failures);
    let after = MeshLoad::start(hosts.command(0, PEER), (4, 4), &doors);
    // Ignore the tasks of the disconnected node. They are still shown as running, although other nodes have replaced
    // them.
    let lost = cluster.id(2);
    let moved =
        |tasks: &[TestTask]| tasks.iter().filter(|task| task.runs() && task.node != lost).count() == 6;
    cluster.tasks_until("other nodes run six tasks", "web", LATER, moved).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    after.finish().await.unwrap().expect_no_failure();
    hosts.plug(2).unwrap();
    cluster.all_ready(SOON).await.unwrap();
}

#[tokio::test]
async fn nodes_can_connect_only_to_published_ports_of_tasks() {
    let mut cluster = TestCluster::with_options(1, options(1, 1)).await.unwrap();
    let client = cluster.client(0);
    let here = json!({ "Constraints": ["node.role==manager"] });
    client.create_service(&web_service(1, 28_088).with("TaskTemplate.Placement", here)).await.unwrap();
    let task = cluster.wait_for_running("web", 1, SOON).await.unwrap().remove(0);
    wait_until_reached(&cluster, 28_088, 1).await;
    let service = client.service("web").await.unwrap()["ID"].as_str().unwrap().to_owned();
    let identity = cluster.nodes[1].identity().unwrap();
    cluster.nodes[1].kill();
    let tasks = BackgroundTasks::new();
    let settings = QuicSettings::new(run::address());
    let (transport, _arrivals) =
        QuicTransport::start(settings, identity, &tasks, Arc::new(SystemClock)).unwrap();
    let peer = Peer { node: cluster.id(0).parse().unwrap(), addr: cluster.nodes[0].addr() };
    let good = MeshRequest {
        service: service.parse().unwrap(),
        task: task.id.parse().unwrap(),
        target: TARGET,
        protocol: PortProtocol::Tcp,
        client: ([10, 0, 0, 1], 1).into(),
        access: MeshAccess::Published,
    };
    let asks = [
        (MeshRequest { target: 22, ..good.clone() }, "does not publish port 22/tcp"),
        // The port exists, but the sender is a worker.
        (MeshRequest { access: MeshAccess::Manager, ..good.clone() }, "only managers can connect"),
        (
            MeshRequest { service: "0000000000000000000000001".parse().unwrap(), ..good.clone() },
            "belongs to another service",
        ),
        (
            MeshRequest { task: "0000000000000000000000001".parse().unwrap(), ..good.clone() },
            "does not run on its node",
        ),
    ];
    for (request, expected) in asks {
        let mut stream = transport.open(peer, StreamKind::Mesh).await.unwrap();
        write_message(&mut stream.send, &request).await.unwrap();
        match expect_message::<MeshResponse>(&mut stream.recv, 4096).await.unwrap() {
            MeshResponse::Refused { reason } => assert!(reason.contains(expected), "{reason}"),
            MeshResponse::Open => panic!("{request:?} was accepted"),
        }
    }
    let mut stream = transport.open(peer, StreamKind::Mesh).await.unwrap();
    write_message(&mut stream.send, &good).await.unwrap();
    let answer: MeshResponse = expect_message(&mut stream.recv, 4096).await.unwrap();
    assert_eq!(answer, MeshResponse::Open);
    transport.stop().await;
    tasks.stop().await;
}
