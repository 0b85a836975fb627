//! Determines the service and port that an incoming connection is for: by the published port where it arrived, or, for
//! a redirected connection of a task, by the address that the task connected to.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use common::limits::MESH_UDP_IDLE_MAX;
use common::object::ports::PortProtocol;
use common::object::{NetworkId, ServiceId, TaskId};
use common::wire::mesh::MeshAccess;
use nix::sys::socket::{getsockopt, sockopt};
use tokio::net::{TcpStream, UdpSocket};
use tracing::debug;

use super::MeshState;
use super::dns::TaskDirectory;
use super::redirect::conntrack;
use super::table::MeshRoute;

/// Like `MESH_UDP_IDLE_MAX`, but for UDP clients that are tasks on this node. The kernel redirects their datagrams to
/// the daemon, and remembers the original destination for 30 seconds. The time must be shorter than that.
const MESH_REDIRECTED_UDP_IDLE_MAX: Duration = Duration::from_secs(25);

/// The connections that a listener of the mesh accepts.
#[derive(Clone)]
pub(super) enum ListenerKind {
    /// The listener accepts connections to this published port.
    Published(u16),
    /// The listener accepts connections of this node's tasks to addresses of their cluster networks. The kernel
    /// redirects them.
    Redirected(RedirectedCallers),
}

/// Determines which task opened a redirected connection.
#[derive(Clone)]
pub(super) enum RedirectedCallers {
    SingleTask(TaskId),
    /// The listener serves several tasks. The source address of a connection identifies its task.
    ByAddress(Arc<TaskDirectory>),
}

impl ListenerKind {
    /// Returns the route of a TCP connection and the client address to report to the task. Returns `None` if the client
    /// cannot reach any service at the destination.
    pub async fn route_of_stream(
        &self,
        inner: &MeshState,
        stream: &TcpStream,
        client: SocketAddr,
    ) -> Option<(MeshRoute, SocketAddr)> {
        match self {
            ListenerKind::Published(port) => published(inner, PortProtocol::Tcp, *port, client),
            ListenerKind::Redirected(callers) => {
                let wanted = log_unknown_destination(first_destination(stream), client)?;
                callers.route(inner, PortProtocol::Tcp, wanted, client).await
            }
        }
    }

    pub async fn route_of_datagram(
        &self,
        inner: &MeshState,
        socket: &UdpSocket,
        client: SocketAddr,
    ) -> Option<(MeshRoute, SocketAddr)> {
        match self {
            ListenerKind::Published(port) => published(inner, PortProtocol::Udp, *port, client),
            ListenerKind::Redirected(callers) => {
                let (SocketAddr::V4(from), SocketAddr::V4(at)) = (client, socket.local_addr().ok()?) else {
                    return None;
                };
                let wanted =
                    log_unknown_destination(conntrack::query_original_destination(from, at), client)?;
                callers.route(inner, PortProtocol::Udp, wanted, client).await
            }
        }
    }

    /// Returns how long a UDP client and its task must be silent before the client's next datagram can go to another
    /// task.
    pub fn datagrams_idle_max(&self) -> Duration {
        match self {
            ListenerKind::Published(_) => MESH_UDP_IDLE_MAX,
            ListenerKind::Redirected(_) => MESH_REDIRECTED_UDP_IDLE_MAX,
        }
    }
}

fn published(
    inner: &MeshState,
    protocol: PortProtocol,
    port: u16,
    client: SocketAddr,
) -> Option<(MeshRoute, SocketAddr)> {
    Some((inner.table.borrow().route(protocol, port)?, client))
}

impl RedirectedCallers {
    async fn route(
        &self,
        inner: &MeshState,
        protocol: PortProtocol,
        wanted: SocketAddrV4,
        client: SocketAddr,
    ) -> Option<(MeshRoute, SocketAddr)> {
        let caller = match self {
            RedirectedCallers::SingleTask(task) => *task,
            RedirectedCallers::ByAddress(door) => door.wait_for_task(client.ip()).await?,
        };
        let (callers, asker) = inner.agent.dns_client(caller)?;
        let neighbour = match self {
            RedirectedCallers::SingleTask(_) => None,
            RedirectedCallers::ByAddress(door) => door.task_at(IpAddr::V4(*wanted.ip())),
        };
        let address = match neighbour {
            Some(task) => {
                let (service, _) = inner.agent.dns_client(task)?;
                address_of(inner, service, task, |network| asker.networks.contains(&network))?
            }
            None => IpAddr::V4(*wanted.ip()),
        };
        let place = inner.zone.read().expect("no holder panics").target_at(&asker, address);
        let Some(place) = place else {
            debug!(task.id = %caller, %wanted, "a task connected to an address without a reachable service");
            return None;
        };
        let own = address_of(inner, callers, caller, |network| network == place.network);
        let through = MeshAccess::Network {
            network: place.network,
            service: callers,
            caller,
            is_task_address: place.task.is_some(),
        };
        let way =
            MeshRoute { service: place.service, task: place.task, through, target: wanted.port(), protocol };
        Some((way, SocketAddr::new(own.unwrap_or(client.ip()), client.port())))
    }
}

/// Returns the address of a task on the first of its networks that `is_wanted` accepts.
fn address_of(
    inner: &MeshState,
    service: ServiceId,
    task: TaskId,
    is_wanted: impl Fn(NetworkId) -> bool,
) -> Option<IpAddr> {
    let table = inner.table.borrow();
    let addresses = &table.service(service)?.endpoint(task)?.addresses;
    addresses.iter().find(|(network, _)| is_wanted(*network)).map(|(_, address)| *address)
}

/// Returns the original destination of a TCP connection that the kernel has redirected.
fn first_destination(stream: &TcpStream) -> io::Result<SocketAddrV4> {
    let found = getsockopt(stream, sockopt::OriginalDst)?;
    Ok(SocketAddrV4::new(Ipv4Addr::from(u32::from_be(found.sin_addr.s_addr)), u16::from_be(found.sin_port)))
}

/// Returns the original destination of a connection. If it is unknown, logs the error and returns `None`. This happens
/// if a client connects directly to the listener for redirected connections.
fn log_unknown_destination(found: io::Result<SocketAddrV4>, client: SocketAddr) -> Option<SocketAddrV4> {
    found.inspect_err(|error| debug!(%client, %error, "original destination of a connection is unknown")).ok()
}

impl fmt::Display for ListenerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenerKind::Published(port) => write!(f, "port {port}"),
            ListenerKind::Redirected(RedirectedCallers::SingleTask(task)) => write!(f, "task {task}"),
            ListenerKind::Redirected(RedirectedCallers::ByAddress(_)) => f.write_str("containers"),
        }
    }
}
