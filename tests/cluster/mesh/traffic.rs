//! The traffic process: connections continue without daemons, and the daemon replaces a process that has failed.
//! Also tests its threads, and counts its system calls.

use std::io::BufRead;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::mesh_load::MeshLoad;
use harness::node::NodeOptions;
use harness::services::TestRuntime;
use harness::{netns, require};
use model::object::NodeState;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::system_calls::SystemCallCounter;
use super::{PEER, TARGET, get, published_address, web_service};
use crate::doctor::doctor;

const WEB: u16 = 28_090;
const ECHO: u16 = 28_091;
/// Clients connect to this node. The tasks run on the next one.
const ENTRY: usize = 1;
const WITH_TASKS: usize = 2;

/// Starts a manager and two workers. A web server and an echo server run on the second worker.
async fn start(options: Vec<NodeOptions>) -> TestCluster {
    let cluster = TestCluster::with_options(1, options).await.unwrap();
    // A constraint is not suitable, because the tasks must be able to move.
    for index in [0, ENTRY] {
        cluster
            .client(0)
            .change_node(cluster.id(index), |spec| spec.availability = "pause".into())
            .await
            .unwrap();
    }
    let echo = TestRuntime::Process
        .service("echo", 1)
        .with("TaskTemplate.ContainerSpec.Command", json!([PEER, "copy", TARGET.to_string()]))
        .with("EndpointSpec", json!({ "Ports": [{ "TargetPort": TARGET, "PublishedPort": ECHO }] }));
    for (name, spec) in [("web", web_service(1, WEB)), ("echo", echo)] {
        cluster.client(0).create_service(&spec).await.unwrap();
        cluster.wait_for_ready(name, 1, SOON).await.unwrap();
    }
    cluster
        .client(0)
        .change_node(cluster.id(ENTRY), |spec| spec.availability = "active".into())
        .await
        .unwrap();
    cluster
}

fn with_threads(threads: usize) -> Vec<NodeOptions> {
    let threads = format!("--traffic-threads={threads}");
    options(1, 2).into_iter().map(|node| node.with_argument("--lab").with_argument(&threads)).collect()
}

async fn echoes(stream: &mut TcpStream, bytes: usize) -> Result<(), String> {
    let (sent, mut received): (Vec<u8>, _) =
        ((0..bytes).map(|number| (number % 251) as u8).collect(), vec![0; bytes]);
    let (mut recv, mut send) = stream.split();
    let exchange = async { tokio::try_join!(send.write_all(&sent), recv.read_exact(&mut received)) };
    timeout(SOON, exchange).await.map_err(|_| "no response")?.map_err(|error| error.to_string())?;
    assert!(sent == received);
    Ok(())
}

/// Opens a connection to the echo server that uses a link between the traffic processes.
async fn session(cluster: &TestCluster) -> TcpStream {
    let door: SocketAddr = published_address(cluster, ENTRY, ECHO);
    let link = format!("ss -Htn state established dst {}", cluster.nodes[WITH_TASKS].addr());
    let opening = cluster.wait_until("a link is open", SOON, async || {
        let has_link = !Command::new("sh").args(["-c", &link]).output().unwrap().stdout.is_empty();
        let mut stream = TcpStream::connect(door).await.map_err(|error| error.to_string())?;
        echoes(&mut stream, 10).await?;
        if has_link { Ok(stream) } else { Err("no link yet".into()) }
    });
    opening.await.unwrap()
}

async fn expect_reset(open: &mut TcpStream) {
    let closed = timeout(SOON, open.read(&mut [0; 1])).await.expect("the connection ends");
    assert_eq!(closed.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}

async fn wait_for_processes(cluster: &TestCluster, index: usize, count: usize) -> Vec<i32> {
    let what = format!("the node has {count} traffic processes");
    let waiting = cluster.wait_until(&what, SOON, async || {
        let found = cluster.nodes[index].traffic_processes();
        if found.len() == count { Ok(found) } else { Err(format!("{found:?}")) }
    });
    waiting.await.unwrap()
}

#[tokio::test]
async fn connections_survive_stopped_killed_and_upgraded_daemons() {
    let mut cluster = start(options(1, 2)).await;
    let door = published_address(&cluster, ENTRY, WEB);
    let task =
        cluster.wait_until("the web server responds", SOON, async || get(door, "/").await).await.unwrap();
    let mut open = session(&cluster).await;
    let first = wait_for_processes(&cluster, ENTRY, 1).await;
    if nix::unistd::geteuid().is_root() {
        let status = std::fs::read_to_string(format!("/proc/{}/status", first[0])).unwrap();
        assert!(!status.contains("Uid:\t0") && status.contains("CapPrm:\t0000000000000000"), "{status}");
    }
    let load = MeshLoad::start(Command::new(PEER), (2, 2), &[door]);
    for (is_killed, arguments) in
        [(false, &[][..]), (true, &[]), (false, &["--lab", "--simulate-next-version"])]
    {
        for index in [ENTRY, WITH_TASKS] {
            if is_killed {
                cluster.nodes[index].kill_daemon();
            } else {
                cluster.nodes[index].stop_daemon().await.unwrap();
            }
        }
        cluster.wait_for_node_state(WITH_TASKS, NodeState::Disconnected, SOON).await.unwrap();
        // This transfer is large enough to move to the bulk lane.
        echoes(&mut open, 4 << 20).await.unwrap();
        assert_eq!(get(door, "/").await.as_ref(), Ok(&task));
        for index in [ENTRY, WITH_TASKS] {
            cluster.nodes[index].set_arguments(arguments);
            cluster.nodes[index].launch().await.unwrap();
        }
        cluster.all_ready(SOON).await.unwrap();
    }
    for index in [ENTRY, WITH_TASKS] {
        wait_for_processes(&cluster, index, 2).await;
    }
    echoes(&mut open, 4 << 20).await.unwrap();
    let results = load.finish().await.unwrap();
    results.expect_no_failure();
    assert_eq!((results.stale, results.answers.keys().collect()), (0, vec![&task]), "no task has moved");

    drop(open);
    assert_ne!(
        wait_for_processes(&cluster, ENTRY, 1).await,
        first,
        "the old process ends with its last connection"
    );
    assert_eq!(get(door, "/").await, Ok(task));
    cluster.client(ENTRY).leave(false).await.unwrap();
    wait_for_processes(&cluster, ENTRY, 0).await;
    assert!(TcpStream::connect(door).await.is_err(), "a node that has left has no published ports");
}

#[tokio::test]
async fn killed_traffic_process_is_replaced_and_removed_node_loses_its_links() {
    let mut cluster = start(options(1, 2)).await;
    let door = published_address(&cluster, ENTRY, WEB);
    let task =
        cluster.wait_until("the web server responds", SOON, async || get(door, "/").await).await.unwrap();
    for index in [ENTRY, WITH_TASKS] {
        let mut open = session(&cluster).await;
        let killed = wait_for_processes(&cluster, index, 1).await;
        kill(Pid::from_raw(killed[0]), Signal::SIGKILL).unwrap();
        let started = Instant::now();
        while cluster.nodes[index].traffic_processes() == killed {
            sleep(Duration::from_millis(1)).await;
        }
        // The daemon keeps the listener open, so this connection waits for the new process.
        assert_eq!(get(door, "/").await.as_ref(), Ok(&task));
        eprintln!("a request succeeded {:?} after the traffic process was killed", started.elapsed());
        expect_reset(&mut open).await;
    }

    // The removed node has no daemon, so only the other side can close the link.
    let mut open = session(&cluster).await;
    cluster.nodes[ENTRY].kill_daemon();
    echoes(&mut open, 10).await.unwrap();
    let removed =
        run_swarm(&cluster.nodes[0], &["node", "rm", "--force", cluster.id(ENTRY)], "").await.unwrap();
    assert_eq!(removed.code, Some(0), "{removed:?}");
    expect_reset(&mut open).await;
}

#[tokio::test]
async fn several_threads_keep_data_apart_and_lose_no_request() {
    let cluster = start(with_threads(4)).await;
    session(&cluster).await;
    let doors = [ENTRY, WITH_TASKS].map(|index| published_address(&cluster, index, WEB));
    let load = MeshLoad::start(Command::new(PEER), (8, 8), &doors);
    // Each client has another length, and the longest transfers move to the bulk lanes of their links.
    let transfer = async |client: usize| {
        let door = published_address(&cluster, [ENTRY, WITH_TASKS][client % 2], ECHO);
        let mut stream = TcpStream::connect(door).await.unwrap();
        for bytes in [1 + client, (client + 1) << 16, 100 + client] {
            echoes(&mut stream, bytes).await.unwrap();
        }
    };
    join_all((0..24).map(transfer)).await;
    cluster.client(0).change_service("web", |spec| spec.env(&["VERSION=2"])).await.unwrap();
    cluster.wait_for_update_state("web", &["completed"], SOON).await.unwrap();
    load.finish().await.unwrap().expect_no_failure();

    let links = format!("ss -Htn state established dst {}", cluster.nodes[WITH_TASKS].addr());
    let links = Command::new("sh").args(["-c", &links]).output().unwrap().stdout;
    assert!(links.lines().count() >= 4, "each thread has a link");
    for index in [ENTRY, WITH_TASKS] {
        let process = wait_for_processes(&cluster, index, 1).await[0];
        let threads = std::fs::read_dir(format!("/proc/{process}/task")).unwrap();
        let threads: Vec<_> = threads
            .map(|thread| std::fs::read_to_string(thread.unwrap().path().join("status")).unwrap())
            .collect();
        assert!(threads.len() > 4, "the main thread and four others");
        assert!(threads.iter().all(|status| status.contains("Seccomp:\t2")), "all threads are confined");
        let log = cluster.nodes[index].log();
        assert!(!log.contains("panicked"), "{log}");
    }
}

/// The budgets are for all traffic processes together, and have a tolerance of a tenth.
#[tokio::test]
async fn forwarding_meets_its_budget_of_system_calls() {
    const REQUESTS: usize = 200;
    require::root();
    require::programs(&["strace"]);
    let cluster = start(with_threads(1)).await;
    session(&cluster).await;
    let processes = [ENTRY, WITH_TASKS].map(|index| cluster.nodes[index].traffic_processes()[0]);
    #[rustfmt::skip]
    let cases = [ // node of the client, new connection for each request, system calls for each request
        (WITH_TASKS, false, 4.0),
        (ENTRY,      false, 8.0),
        (ENTRY,      true,  46.0),
    ];
    for (index, reconnects, budget) in cases {
        let door = published_address(&cluster, index, ECHO);
        let mut stream = TcpStream::connect(door).await.unwrap();
        echoes(&mut stream, 10).await.unwrap();
        let counter = SystemCallCounter::start(&processes).await.unwrap();
        for _ in 0..REQUESTS {
            if reconnects {
                stream.shutdown().await.unwrap();
                stream.read_to_end(&mut Vec::new()).await.unwrap();
                stream = TcpStream::connect(door).await.unwrap();
            }
            echoes(&mut stream, 10).await.unwrap();
        }
        let (calls, table) = counter.finish().unwrap();
        let each = calls as f64 / REQUESTS as f64;
        eprintln!("{each} system calls, budget {budget}");
        assert!((each / budget - 1.0).abs() <= 0.1, "{each} system calls instead of {budget}:\n{table}");
    }
}

#[tokio::test]
async fn blocked_tcp_port_is_reported_and_traffic_uses_quic() {
    let hosts = netns::hosts(3);
    hosts.block_node_tcp_port(WITH_TASKS).unwrap();
    let cluster = start(hosts.options()).await;
    let door = published_address(&cluster, ENTRY, WEB);
    let reported = cluster.wait_until("doctor reports the blocked port", SOON, async || {
        let results = MeshLoad::ask(hosts.command(0, PEER), 3, door).finish().await.unwrap();
        let problems = doctor(&cluster, 0).await;
        let found =
            problems.iter().find(|((_, kind), _)| kind == "tcp-blocked").filter(|_| results.failed == 0);
        found.map(|(_, problem)| problem.to_string()).ok_or(format!("{problems:?} {results:?}"))
    });
    let reported = reported.await.unwrap();
    assert!(reported.contains(&format!("connect to {} over TCP", hosts.addr(WITH_TASKS))), "{reported}");
    hosts.accept_incoming(WITH_TASKS).unwrap();
    let resolved = cluster.wait_until("the problem ends without new clients", SOON, async || {
        let problems = doctor(&cluster, 0).await;
        if problems.keys().any(|(_, kind)| kind == "tcp-blocked") {
            Err(format!("{problems:?}"))
        } else {
            Ok(())
        }
    });
    resolved.await.unwrap();
}

#[tokio::test]
#[ignore = "long"]
async fn hanging_traffic_process_is_replaced_and_node_without_daemon_is_down_after_30_s() {
    let mut cluster = start(options(1, 2)).await;
    let door = published_address(&cluster, ENTRY, WEB);
    let hanging = wait_for_processes(&cluster, ENTRY, 1).await;
    kill(Pid::from_raw(hanging[0]), Signal::SIGSTOP).unwrap();
    cluster.wait_until("a new process responds", 2 * SOON, async || get(door, "/").await).await.unwrap();
    assert_ne!(wait_for_processes(&cluster, ENTRY, 1).await, hanging);
    cluster.nodes[WITH_TASKS].kill_daemon();
    let started = Instant::now();
    cluster.wait_for_node_state(WITH_TASKS, NodeState::Down, 2 * SOON).await.unwrap();
    assert!((30..40).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
}
