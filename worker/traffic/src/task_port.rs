//! Connects to a port of a task on this node.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use model::object::TaskId;
use model::object::ports::{PortConfig, PortProtocol};
use nix::sys::socket::{setsockopt, sockopt};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

/// Some tasks share the IP address of their node with other programs. Before a node connects to a port of such a task,
/// it checks that the port belongs to the task. The result of this check is valid for this time.
pub const PORT_OWNER_TRUST_TIME: Duration = Duration::from_secs(1);

/// Where the ports of a task can be reached from its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskAddresses {
    /// Addresses in the order in which to try them. Empty if the task cannot be reached.
    pub addresses: Vec<IpAddr>,
    /// ID of the process from which all processes of the task descend. Only set if the task uses the network of its
    /// node. Other programs can then listen at the same addresses, and this ID distinguishes the task from them.
    pub host_process: Option<i32>,
    /// The ports that a process publishes in host mode. It listens on the published number (`SWARM_PORT_80`), because
    /// nothing translates this number to the target.
    #[serde(default)]
    pub host_ports: Vec<PortConfig>,
    /// The TCP port that the container exposes, if it exposes exactly one.
    #[serde(default)]
    pub exposed_port: Option<u16>,
}

/// Maximum time that a task can take to accept a connection from the routing mesh.
const MESH_DIAL_TIME_MAX: Duration = Duration::from_secs(1);
/// Idle time before the first keepalive probe to a container, and the time between unanswered probes.
const KEEPALIVE_IDLE_SECONDS: u32 = 10;
const KEEPALIVE_INTERVAL_SECONDS: u32 = 2;

/// A port of a task at one of its addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskPort {
    pub task: TaskId,
    pub protocol: PortProtocol,
    pub address: SocketAddr,
    /// ID of the process from which all processes of the task descend. Set if the task shares the address with its
    /// node, where other programs can also listen.
    pub host_process: Option<i32>,
}

/// Why a port of a task cannot be reached.
#[derive(Debug, thiserror::Error)]
pub enum TaskPortError {
    #[error("the task has no address on its node")]
    NoAddress,
    #[error("the task does not listen on port {port}")]
    NotListening { port: u16 },
    #[error("port {} on {} is held by {program}, which does not belong to the task", address.port(), address.ip())]
    OtherProgram { address: SocketAddr, program: String },
    #[error("cannot connect to port {port} of the task")]
    Connect { port: u16, source: io::Error },
}

/// Checks that a port belongs to its task.
pub trait PortCheck {
    /// Returns the sockets that receive what is sent to the port. Returns an error if the port is closed or belongs to
    /// another program. If the task does not share its address with the node, no check is necessary and the list is
    /// empty.
    fn check(&self, port: TaskPort) -> impl Future<Output = Result<Vec<u64>, TaskPortError>> + Send;

    /// Returns `true` if the port belonged to the task when it was last checked.
    fn is_confirmed(&self, port: &TaskPort) -> bool;
}

/// Establishes a TCP connection at the first address where the task accepts it.
pub async fn connect(
    owners: &impl PortCheck,
    task: TaskId,
    addresses: &TaskAddresses,
    port: u16,
) -> Result<TcpStream, TaskPortError> {
    connect_from(None, owners, task, addresses, port).await
}

/// Like `connect`, but from the local address `source` if the node has it.
pub async fn connect_from(
    source: Option<IpAddr>,
    owners: &impl PortCheck,
    task: TaskId,
    addresses: &TaskAddresses,
    port: u16,
) -> Result<TcpStream, TaskPortError> {
    let mut error = TaskPortError::NoAddress;
    for port in ports(owners, task, addresses, (PortProtocol::Tcp, port)) {
        match connect_to(source, owners, port).await {
            Ok(stream) => return Ok(stream),
            Err(reason) => error = reason,
        }
    }
    Err(error)
}

/// Returns the port at the first address where the task receives datagrams. If the task does not share its addresses
/// with the node, this is not checked, and the result is its first address.
pub async fn find_udp(
    owners: &impl PortCheck,
    task: TaskId,
    addresses: &TaskAddresses,
    port: u16,
) -> Result<TaskPort, TaskPortError> {
    let mut error = TaskPortError::NoAddress;
    for port in ports(owners, task, addresses, (PortProtocol::Udp, port)) {
        match owners.check(port).await {
            Ok(_) => return Ok(port),
            Err(reason) => error = reason,
        }
    }
    Err(error)
}

/// Lists a port at all addresses of a task, in the order in which to try them. An address where the task is known to
/// listen comes first. Otherwise, each connection to a task that listens only on 127.0.0.1 could begin with a slow
/// check of another address.
pub fn ports(
    owners: &impl PortCheck,
    task: TaskId,
    addresses: &TaskAddresses,
    (protocol, port): (PortProtocol, u16),
) -> Vec<TaskPort> {
    let host_process = addresses.host_process;
    let at = |address: &IpAddr, port| TaskPort {
        task,
        protocol,
        address: SocketAddr::new(*address, port),
        host_process,
    };
    let moved = addresses.host_ports.iter().filter(|one| (one.protocol, one.target) == (protocol, port));
    let mut ports = Vec::new();
    for number in moved.map(|one| one.published).filter(|number| *number != port).chain([port]) {
        ports.extend(addresses.addresses.iter().map(|address| at(address, number)));
    }
    if host_process.is_some() {
        ports.sort_by_key(|port| !owners.is_confirmed(port));
    }
    ports
}

async fn connect_to(
    source: Option<IpAddr>,
    owners: &impl PortCheck,
    port: TaskPort,
) -> Result<TcpStream, TaskPortError> {
    let sockets = owners.check(port).await?;
    let failed = |source| TaskPortError::Connect { port: port.address.port(), source };
    let socket =
        if port.address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.map_err(failed)?;
    if port.host_process.is_none() {
        detect_removed_container(&socket).map_err(failed)?;
    }
    if let Some(source) = source.filter(|_| port.address.is_ipv4()) {
        // Makes the kernel select the source port in `connect` instead of `bind`, so that one port can
        // serve several destinations.
        let _ = setsockopt(&socket, sockopt::IpBindAddressNoPort, &true);
        let _ = socket.bind((source, 0).into()); // without the alias, the task sees the address of its node
    }
    let connected = timeout(MESH_DIAL_TIME_MAX, socket.connect(port.address)).await;
    let stream = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(failed)?;
    // Check again, because another program can have taken the port since the first check, and accepted the connection.
    // If at least one socket from the first check is still open, the port belonged to the task all the time. The other
    // sockets can differ, because a server can add or replace worker processes.
    let after = owners.check(port).await?;
    if !sockets.is_empty() && !sockets.iter().any(|socket| after.contains(socket)) {
        return Err(TaskPortError::NotListening { port: port.address.port() });
    }
    Ok(stream)
}

/// If a container exits with unsent data, its network is removed before it can close its connections. Without keepalive
/// probes, the client would wait for the remaining data for hours.
fn detect_removed_container(socket: &TcpSocket) -> io::Result<()> {
    setsockopt(socket, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE_SECONDS)?;
    setsockopt(socket, sockopt::TcpKeepInterval, &KEEPALIVE_INTERVAL_SECONDS)?;
    socket.set_keepalive(true)
}

#[cfg(test)]
mod tests {
    use nix::sys::socket::getsockopt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::locations::TaskLocations;

    #[tokio::test]
    async fn connection_to_a_container_notices_its_removal_within_a_minute() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let container = TaskAddresses { addresses: vec![address.ip()], ..TaskAddresses::default() };
        let owners = TaskLocations::new(Default::default());
        let stream = connect(&owners, TaskId(1), &container, address.port()).await.unwrap();
        assert_eq!(getsockopt(&stream, sockopt::KeepAlive), Ok(true));
        let idle = getsockopt(&stream, sockopt::TcpKeepIdle).unwrap();
        let interval = getsockopt(&stream, sockopt::TcpKeepInterval).unwrap();
        assert!(idle + interval * getsockopt(&stream, sockopt::TcpKeepCount).unwrap() < 60);
    }
}
