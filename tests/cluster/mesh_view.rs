//! Statistics of the mesh, as users see them. Each node counts the connections that arrive there, with or without
//! managers.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use harness::binary;
use harness::cluster::{SOON, TestCluster, options};
use harness::services::{TestRuntime, TestSpec};
use model::engine_api::mesh::{MeshConnections, MeshService, MeshView};
use model::wire::mesh::EndpointState;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

const PEER: &str = env!("CARGO_BIN_EXE_mesh-peer");
/// Port on which the tasks listen. Each task has its own address.
const TARGET: u16 = 28_601;
/// Published ports of three services: `web` has tasks, `empty` has none, and the port of `taken` is in use on one node.
const WEB: u16 = 28_090;
const EMPTY: u16 = 28_091;
const TAKEN: u16 = 28_092;

fn service(name: &str, replicas: u64, published: u16) -> TestSpec {
    let port =
        |protocol: &str| json!({ "Protocol": protocol, "TargetPort": TARGET, "PublishedPort": published });
    TestRuntime::Process
        .service(name, replicas)
        .with("TaskTemplate.ContainerSpec.Command", json!([PEER, "serve", TARGET.to_string()]))
        .with(
            "TaskTemplate.ContainerSpec.ReadyCheck",
            json!({ "Tcp": { "Port": TARGET }, "Interval": 100_000_000 }),
        )
        .with("TaskTemplate.Placement", json!({ "Constraints": ["node.role==worker"] }))
        .with("EndpointSpec", json!({ "Ports": [port("tcp"), port("udp")] }))
}

fn published_address(cluster: &TestCluster, index: usize, published: u16) -> SocketAddr {
    SocketAddr::new(cluster.nodes[index].addr().ip(), published)
}

/// Sends a request on an open connection and waits for the response.
async fn ask(stream: &mut TcpStream) -> Result<(), String> {
    let request = b"GET / HTTP/1.1\r\nConnection: keep-alive\r\n\r\n";
    stream.write_all(request).await.map_err(|error| error.to_string())?;
    let mut buffer = [0; 1024];
    match stream.read(&mut buffer).await {
        Ok(0) => Err("the connection ended without a response".into()),
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

async fn connected(cluster: &TestCluster, door: SocketAddr) -> TcpStream {
    let what = format!("{door} responds");
    let connecting = cluster.wait_until(&what, SOON, async || {
        let mut stream = TcpStream::connect(door).await.map_err(|error| error.to_string())?;
        ask(&mut stream).await.map(|()| stream)
    });
    connecting.await.unwrap()
}

async fn mesh_view(cluster: &TestCluster, index: usize) -> MeshView {
    cluster.client(index).get("/swarm/x/mesh").await.unwrap().json().unwrap()
}

async fn service_view(cluster: &TestCluster, index: usize, service: &str) -> MeshService {
    let view = mesh_view(cluster, index).await;
    view.services.into_iter().find(|known| known.name == service).expect("every node lists the service")
}

/// Runs a `swarm` command on a node. Returns its standard output and its standard error.
async fn swarm(cluster: &TestCluster, index: usize, arguments: &[&str]) -> (String, String) {
    let mut command = tokio::process::Command::new(binary::swarm());
    command.arg("--host").arg(format!("unix://{}", cluster.nodes[index].socket().display())).args(arguments);
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output =
        tokio::time::timeout(SOON, command.output()).await.expect("the command should exit").unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    (text(&output.stdout), text(&output.stderr))
}

/// Returns the value of the first metric whose name starts with `series`.
fn metric(page: &str, series: &str) -> f64 {
    let line =
        page.lines().find(|line| line.starts_with(series)).unwrap_or_else(|| panic!("{series}\n{page}"));
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

async fn metrics(cluster: &TestCluster, index: usize) -> String {
    let answer = cluster.client(index).get("/swarm/x/metrics").await.unwrap().ok().unwrap();
    String::from_utf8(answer.body.to_vec()).unwrap()
}

#[tokio::test]
async fn every_node_shows_its_connections_without_managers() {
    let mut cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let _holder = TcpListener::bind(published_address(&cluster, 1, TAKEN)).await.unwrap();
    let client = cluster.client(0);
    for (name, replicas, published) in [("web", 2, WEB), ("empty", 0, EMPTY), ("taken", 0, TAKEN)] {
        client.create_service(&service(name, replicas, published)).await.unwrap();
    }
    cluster.wait_for_running("web", 2, SOON).await.unwrap();
    drop(connected(&cluster, published_address(&cluster, 1, WEB)).await);

    // A connection to a service without tasks waits for a task, and fails after a while.
    let connecting = cluster.wait_until("a port without tasks is open", SOON, async || {
        TcpStream::connect(published_address(&cluster, 1, EMPTY)).await.map_err(|error| error.to_string())
    });
    let mut unlucky = connecting.await.unwrap();

    // The statistics include open connections, with the bytes that these have transferred so far.
    let before = service_view(&cluster, 1, "web").await.connections;
    let mut open = Vec::new();
    for _ in 0..12 {
        open.push(connected(&cluster, published_address(&cluster, 1, WEB)).await);
    }
    let counted =
        cluster.wait_until("the node counts 12 open connections and two serving tasks", SOON, async || {
            let seen = service_view(&cluster, 1, "web").await;
            let serves =
                seen.endpoints.iter().filter(|endpoint| endpoint.state == EndpointState::Serving).count()
                    == 2;
            if serves && seen.connections.open == 12 { Ok(seen) } else { Err(format!("{seen:?}")) }
        });
    let seen = counted.await.unwrap();
    let connections = &seen.connections;
    assert!(connections.total >= before.total + 12, "{seen:?}");
    assert!(connections.bytes_to_task >= before.bytes_to_task + 12 * 40, "{seen:?}");
    assert!(connections.bytes_from_task >= before.bytes_from_task + 12 * 40, "{seen:?}");
    assert!(connections.latency.mean_ms > 0.0 && connections.latency.p99_ms > 0.0, "{seen:?}");
    assert_eq!(seen.endpoints.iter().map(|endpoint| endpoint.connections.open).sum::<u64>(), 12);

    // Node 2 counts the connections that its own task serves, but no incoming ones, because all clients are connected
    // to node 1.
    let there = |service: &MeshService| -> MeshConnections {
        let other = cluster.id(2);
        let found = service.endpoints.iter().find(|endpoint| endpoint.node_id == other);
        found.expect("one task on each worker").connections.clone()
    };
    let expected = there(&seen);
    let agreed = cluster.wait_until("both nodes count the same connections", SOON, async || {
        let seen = service_view(&cluster, 2, "web").await;
        let served = &seen.served;
        let is_same = (served.open, served.total, served.bytes_to_task, served.bytes_from_task)
            == (expected.open, expected.total, expected.bytes_to_task, expected.bytes_from_task);
        if is_same && seen.connections.total == 0 { Ok(()) } else { Err(format!("{expected:?}, {seen:?}")) }
    });
    agreed.await.unwrap();

    let reported = cluster.wait_until("the node reports the port that is in use", SOON, async || {
        if mesh_view(&cluster, 1).await.problems.is_empty() { Err("no problem".into()) } else { Ok(()) }
    });
    reported.await.unwrap();
    let (list, warnings) =
        swarm(&cluster, 1, &["mesh", "ls", "--format", "{{.Name}} {{.Endpoints}} {{.Open}}"]).await;
    assert_eq!(list, "empty 0/0 0\ntaken 0/0 0\nweb 2/2 12\n");
    let conflict = format!("WARNING: port {TAKEN} on node ");
    assert!(warnings.contains(&conflict) && warnings.contains("is in use by "), "{warnings}");
    let listed = cluster.wait_until("`service ps` shows the warning", SOON, async || {
        let (_, warnings) = swarm(&cluster, 0, &["service", "ps", "taken"]).await;
        if warnings.contains(&format!("port {TAKEN} on node ")) { Ok(()) } else { Err(warnings) }
    });
    listed.await.unwrap();

    cluster.nodes[0].kill();
    open.truncate(5);
    let closed = cluster.wait_until("closed connections are no longer counted as open", SOON, async || {
        match service_view(&cluster, 1, "web").await.connections.open {
            5 => Ok(()),
            other => Err(format!("{other} are open")),
        }
    });
    closed.await.unwrap();
    open.push(connected(&cluster, published_address(&cluster, 1, WEB)).await);
    for stream in &mut open {
        ask(stream).await.unwrap();
    }
    datagram(&cluster, published_address(&cluster, 2, WEB)).await;

    let (inspected, _) = swarm(&cluster, 1, &["mesh", "inspect", "web"]).await;
    let inspected: Value = serde_json::from_str(&inspected).unwrap();
    assert_eq!(inspected[0]["Connections"]["Open"], 6, "{inspected}");
    let total = inspected[0]["Connections"]["Total"].as_u64().unwrap();
    assert!(total > connections.total, "{inspected}");
    let (pretty, _) = swarm(&cluster, 1, &["mesh", "inspect", "--pretty", "web"]).await;
    assert!(pretty.contains(&format!("6 open, {total} in total")), "{pretty}");
    let (top, _) =
        swarm(&cluster, 1, &["mesh", "top", "--no-stream", "--format", "{{.Name}} {{.Open}}", "web"]).await;
    assert_eq!(top, "web 6\n");

    let refused =
        tokio::time::timeout(SOON, unlucky.read(&mut [0; 1])).await.expect("the connection should fail");
    assert!(refused.is_err(), "{refused:?}");
    assert_eq!(service_view(&cluster, 1, "empty").await.failures, 1);

    let page = metrics(&cluster, 1).await;
    assert_eq!(metric(&page, "swarm_mesh_failures_total{service=\"empty\"}"), 1.0);
    assert_eq!(metric(&page, "swarm_mesh_endpoints{service=\"web\",state=\"serving\"}"), 2.0);
    assert_eq!(metric(&page, "swarm_mesh_connect_seconds_count{service=\"web\"}"), total as f64);
    assert!(metric(&page, "swarm_mesh_problems") >= 1.0);
    // Add up the open connections of both tasks. One task may have none, because a node that did not respond for a
    // moment is used last.
    let open = page
        .lines()
        .filter(|line| line.starts_with("swarm_mesh_connections_open{service=\"web\",task=\"web."));
    let open = open.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
    assert_eq!(open.sum::<f64>(), 6.0, "{page}");
}

/// Checks that the traffic of a UDP client is counted as one connection.
async fn datagram(cluster: &TestCluster, door: SocketAddr) {
    let socket = UdpSocket::bind((door.ip(), 0)).await.unwrap();
    socket.connect(door).await.unwrap();
    let before = service_view(cluster, 2, "web").await.connections;
    let answered = cluster.wait_until("the task returns a datagram", SOON, async || {
        socket.send(b"12345").await.map_err(|error| error.to_string())?;
        let mut buffer = [0; 2048];
        let received = tokio::time::timeout(Duration::from_secs(1), socket.recv(&mut buffer));
        received.await.map_err(|_| "no response")?.map_err(|error| error.to_string())
    });
    let answer = answered.await.unwrap() as u64;
    let now = service_view(cluster, 2, "web").await.connections;
    assert_eq!((now.open, now.total), (before.open + 1, before.total + 1));
    assert!(
        now.bytes_to_task >= before.bytes_to_task + 5
            && now.bytes_from_task >= before.bytes_from_task + answer
    );
}
