//! `swarm port-forward` reaches services that publish no ports, on any node.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use harness::binary;
use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::node::TestDaemon;
use harness::services::{TestRuntime, TestSpec};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::timeout;

use crate::mesh::PEER;

/// Port on which the tasks listen. Each task has its own address.
const TARGET: u16 = 28_700;
/// Port on which no task listens.
const CLOSED: u16 = 28_701;
const TRANSFER_DEADLINE: Duration = Duration::from_secs(60);

/// A running `swarm port-forward`. It ends when this value is dropped.
struct PortForward {
    _process: Child,
    stdout: Lines<BufReader<ChildStdout>>,
    stderr: Lines<BufReader<ChildStderr>>,
}

impl PortForward {
    fn start(node: &TestDaemon, arguments: &[&str]) -> Self {
        let mut command = Command::new(binary::swarm());
        command.arg("--host").arg(format!("unix://{}", node.socket().display())).arg("port-forward");
        command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().unwrap();
        let stdout = BufReader::new(process.stdout.take().unwrap()).lines();
        let stderr = BufReader::new(process.stderr.take().unwrap()).lines();
        Self { _process: process, stdout, stderr }
    }

    /// Returns the next local address that the command prints.
    async fn address(&mut self, destination: &str) -> SocketAddr {
        let line = timeout(SOON, self.stdout.next_line()).await.expect("the command must print an address");
        let line = line.unwrap().expect("the command must not exit");
        let address = line.strip_prefix("Forwarding from ").and_then(|rest| rest.split_once(" -> "));
        let (address, forwarded) = address.unwrap_or_else(|| panic!("unexpected output: {line}"));
        assert_eq!(forwarded, destination);
        address.parse().unwrap()
    }
}

/// Returns a service without published ports, whose only task sends all data back.
fn copy_service(name: &str, role: &str) -> TestSpec {
    TestRuntime::Process
        .service(name, 1)
        .with("TaskTemplate.ContainerSpec.Command", json!([PEER, "copy", TARGET.to_string()]))
        .with(
            "TaskTemplate.ContainerSpec.ReadyCheck",
            json!({ "Tcp": { "Port": TARGET }, "Interval": 100_000_000 }),
        )
        .with("TaskTemplate.Placement", json!({ "Constraints": [format!("node.role=={role}")] }))
}

/// Sends data, and receives the same data back at the same time. Then closes only the sending direction, and expects
/// the last line of the task.
async fn transfer(address: SocketAddr, length: usize) {
    let data: Vec<u8> = (0..length).map(|index| (index ^ (index >> 8) ^ (index >> 16)) as u8).collect();
    let mut stream = TcpStream::connect(address).await.unwrap();
    let (mut recv, mut send) = stream.split();
    let write = async {
        send.write_all(&data).await.unwrap();
        send.shutdown().await.unwrap();
    };
    let mut received = Vec::new();
    let transferred = async { tokio::join!(write, recv.read_to_end(&mut received)).1.unwrap() };
    timeout(TRANSFER_DEADLINE, transferred).await.expect("the transfer must end in time");
    let sent = received.strip_suffix(b"end\n").expect("the task must receive the end of the data");
    assert!(sent == data, "received {} of {length} bytes, or different ones", sent.len());
}

#[tokio::test]
async fn local_ports_lead_to_services_without_published_ports() {
    let cluster = TestCluster::with_options(1, options(1, 1)).await.unwrap();
    for (name, role) in [("remote", "worker"), ("local", "manager")] {
        cluster.client(0).create_service(&copy_service(name, role)).await.unwrap();
        let is_ready =
            |tasks: &[harness::services::TestTask]| tasks.iter().any(|task| task.runs() && task.ready);
        cluster.tasks_until("the task is ready", name, SOON, is_ready).await.unwrap();
    }
    let manager = &cluster.nodes[0];
    let ports = [format!("0:{TARGET}"), format!(":{CLOSED}")];
    let mut remote = PortForward::start(manager, &["remote", &ports[0], &ports[1]]);
    let open = remote.address(&format!("remote:{TARGET}")).await;
    let closed = remote.address(&format!("remote:{CLOSED}")).await;
    tokio::join!(transfer(open, 10 << 20), transfer(open, 10 << 20), transfer(open, 0));

    // A port on which the task does not listen causes a message, and the command continues.
    // The command resets the connection, maybe even before `connect` returns.
    let read = async { TcpStream::connect(closed).await?.read_u8().await };
    let read = timeout(SOON, read).await.expect("the connection must be closed");
    assert!(read.is_err(), "{read:?}");
    let message = timeout(SOON, remote.stderr.next_line()).await.expect("a message").unwrap().unwrap();
    assert!(message.contains(&format!("the task does not listen on port {CLOSED}")), "{message}");
    transfer(open, 1_000).await;

    let mut local = PortForward::start(manager, &["local.1", &ports[0]]);
    let address = local.address(&format!("local.1:{TARGET}")).await;
    transfer(address, 10 << 20).await;

    let in_use = format!("{}:80", address.port());
    #[rustfmt::skip]
    let cases = [ // arguments, exit code, error
        (["none",   "0:80"],   4, "no such service or task: none."),
        (["none.1", "0:80"],   4, "no such service or task: none.1."),
        (["local.2", "0:80"],  1, "local.2 has no ready task."),
        (["local",  &in_use],  6, "the port is in use"),
    ];
    for ([target, port], code, error) in cases {
        let output = run_swarm(manager, &["port-forward", target, port], "").await.unwrap();
        assert!(output.code == Some(code) && output.stderr.contains(error), "{output:?}");
    }
}
