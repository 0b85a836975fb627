//! Connects to a port of a task on this node.

use std::io;
use std::net::{IpAddr, SocketAddr};

use common::object::TaskId;
use common::object::ports::PortProtocol;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::runtime::TaskAddresses;
use std::time::Duration;

/// Maximum time that a task can take to accept a connection from the routing mesh.
const MESH_DIAL_TIME_MAX: Duration = Duration::from_secs(1);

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
fn ports(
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
    socket.set_keepalive(true).map_err(failed)?;
    if let Some(source) = source.filter(|_| port.address.is_ipv4()) {
        // The kernel then selects the port in `connect`, and can use it for several destinations.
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

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::super::port_owner::PortOwners;
    use super::super::port_owner::tests::TaskServer;
    use super::*;

    #[tokio::test]
    async fn the_address_that_worked_last_is_tried_first() {
        let [own, local] = ["127.0.0.2", "127.0.0.1"].map(|address| address.parse::<IpAddr>().unwrap());
        let listener = TcpListener::bind((local, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = TaskServer::new(listener);
        let addresses = TaskAddresses {
            addresses: vec![own, local],
            host_process: Some(server.pid()),
            ..Default::default()
        };
        let owners = PortOwners::default();
        let first = |owners: &PortOwners| {
            ports(owners, TaskId(1), &addresses, (PortProtocol::Tcp, port))[0].address.ip()
        };
        assert_eq!(first(&owners), own);
        let stream = connect(&owners, TaskId(1), &addresses, port).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap().ip(), local);
        assert_eq!(first(&owners), local);
        drop(server);
        assert!(connect(&owners, TaskId(1), &addresses, port).await.is_err());
        assert_eq!(first(&owners), own);
    }

    #[tokio::test]
    async fn process_is_reached_at_the_port_that_it_publishes_in_host_mode() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = TaskServer::new(listener);
        let port =
            common::object::ports::PortConfig { target: 80, published: address.port(), ..Default::default() };
        let addresses = TaskAddresses {
            addresses: vec![address.ip()],
            host_process: Some(server.pid()),
            host_ports: vec![port],
        };
        let stream = connect(&PortOwners::default(), TaskId(1), &addresses, 80).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), address);
    }
}
