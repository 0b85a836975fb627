//! Tests the ports of process tasks: a connection for a task must only reach sockets of the task's own processes.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use agent::machine::port_owner::PortOwners;
use agent::runtime::{TaskRuntime, TaskSetup};
use model::object::ports::{PortConfig, PublishMode};
use traffic::task_port::{TaskPortError, connect, find_udp};

use crate::world::{ProcessTestNode, shell, within};

/// Connects to a port of a task by TCP and by UDP.
async fn reach(
    world: &ProcessTestNode,
    owners: &PortOwners,
    task: &TaskSetup,
    port: u16,
) -> [Result<(), TaskPortError>; 2] {
    let addresses = world.runtime.addresses(task.task).await.unwrap();
    let stream = within(connect(owners, task.task, &addresses, port)).await;
    let datagrams = within(find_udp(owners, task.task, &addresses, port)).await;
    [stream.map(drop), datagrams.map(drop)]
}

/// Returns a port that is free for TCP and UDP at all addresses of the machine.
fn free_port() -> u16 {
    loop {
        let port = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap().local_addr().unwrap().port();
        if UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok() {
            return port;
        }
    }
}

#[tokio::test]
async fn task_only_exposes_its_own_ports() {
    let mut world = ProcessTestNode::new();
    let mut owners = PortOwners::default();
    let mut tasks = Vec::new();
    for address in ["127.0.0.1", "0.0.0.0", "[::]", "$SWARM_TASK_ADDRESS"] {
        if address == "[::]" && TcpListener::bind("[::]:0").is_err() {
            continue; // a machine without IPv6
        }
        let port = free_port();
        let server = env!("CARGO_BIN_EXE_task-supervisor");
        // The server leaves the task's session, and its parent exits. It must still count as a process of the task.
        let task = shell(&format!("(setsid {server} listen {address}:{port} &); exec sleep 1000"));
        world.start(&task).await;
        world.ready(&task).await;
        tasks.push((task, address, port));
    }
    let of_host = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port_of_host = of_host.local_addr().unwrap().port();
    let _datagrams = UdpSocket::bind((Ipv4Addr::LOCALHOST, port_of_host)).unwrap();
    for _ in 0..2 {
        for (task, address, port) in &tasks {
            for reached in reach(&world, &owners, task, *port).await {
                reached.unwrap_or_else(|error| panic!("{address}: {error}"));
            }
            let others = tasks.iter().filter(|(other, ..)| other.task != task.task).map(|(.., port)| *port);
            for other in others.chain([port_of_host]) {
                for reached in reach(&world, &owners, task, other).await {
                    let error = reached.expect_err("must not reach the port of another program");
                    let is_private = matches!(
                        error,
                        TaskPortError::OtherProgram { .. } | TaskPortError::NotListening { .. }
                    );
                    assert!(is_private, "{address}: {error}");
                }
            }
        }
        // A restarted daemon must come to the same results.
        world.restart().await;
        owners = PortOwners::default();
    }
    world.end().await;
}

#[tokio::test]
async fn a_failed_task_names_the_program_that_uses_its_port() {
    let world = ProcessTestNode::new();
    let holder = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    let published = holder.local_addr().unwrap().port();
    let conflict = format!("(pid {}). Stop it, or publish another port.", std::process::id());
    for (code, is_named) in [(1, true), (0, false)] {
        let mut task = shell(&format!("exit {code}"));
        task.ports =
            vec![PortConfig { target: 80, published, mode: PublishMode::Host, ..PortConfig::default() }];
        world.start(&task).await;
        let reason = world.exit(&task).await.reason;
        assert_eq!(reason.ends_with(&conflict), is_named, "exit code {code}: {reason}");
    }
    world.end().await;
}
