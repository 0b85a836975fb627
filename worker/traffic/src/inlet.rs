//! Determines the service and port that an incoming connection is for: by the published port where it arrived, or, for
//! a redirected connection of a task, by the address that the task connected to.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;
use std::{fmt, io};

use model::limits::MESH_UDP_IDLE_MAX;
use model::object::ports::PortProtocol;
use model::object::{NetworkId, ServiceId, TaskId};
use model::wire::mesh::MeshAccess;
use nix::sys::socket::{getsockopt, sockopt};
use tokio::net::{TcpStream, UdpSocket};
use tracing::debug;

use super::TrafficState;
use super::orders::DaemonRequest;
use crate::conntrack;
use crate::table::MeshRoute;

/// Like `MESH_UDP_IDLE_MAX`, but for UDP clients that are tasks on this node. The kernel redirects their datagrams to
/// the traffic process, and may only remember the original destination for 30 seconds. The time must be shorter than that.
const MESH_REDIRECTED_UDP_IDLE_MAX: Duration = Duration::from_secs(25);
/// How long a new UDP client waits until the daemon has found its original destination.
const DESTINATION_WAIT: Duration = Duration::from_millis(500);

/// The connections that a listener of the mesh accepts.
#[derive(Clone, Copy)]
pub(crate) enum ListenerKind {
    /// The listener accepts connections to this published port.
    Published(u16),
    /// The listener accepts connections of this node's tasks to addresses of their cluster networks. The kernel
    /// redirects them. Contains the task if the listener serves only one. Otherwise, the source address of a connection
    /// identifies its task.
    Redirected(Option<TaskId>),
}

impl ListenerKind {
    /// Returns the route of a TCP connection and the client address to report to the task. Returns `None` if the client
    /// cannot reach any service at the destination.
    pub async fn route_of_stream(
        &self,
        inner: &TrafficState,
        stream: &TcpStream,
        client: SocketAddr,
    ) -> Option<(MeshRoute, SocketAddr)> {
        match self {
            ListenerKind::Published(port) => published(inner, PortProtocol::Tcp, *port, client),
            ListenerKind::Redirected(caller) => {
                let wanted = log_unknown_destination(first_destination(stream), client)?;
                redirected(inner, *caller, PortProtocol::Tcp, wanted, client).await
            }
        }
    }

    pub async fn route_of_datagram(
        &self,
        inner: &TrafficState,
        socket: &UdpSocket,
        client: SocketAddr,
    ) -> Option<(MeshRoute, SocketAddr)> {
        match self {
            ListenerKind::Published(port) => published(inner, PortProtocol::Udp, *port, client),
            ListenerKind::Redirected(caller) => {
                let (SocketAddr::V4(from), SocketAddr::V4(at)) = (client, socket.local_addr().ok()?) else {
                    return None;
                };
                let wanted = log_unknown_destination(datagram_destination(inner, from, at).await, client)?;
                redirected(inner, *caller, PortProtocol::Udp, wanted, client).await
            }
        }
    }

    /// Returns when the container that has opened a route no longer has its address. The next container at this address
    /// could otherwise continue its datagrams.
    pub async fn wait_until_caller_has_left(&self, inner: &TrafficState, way: MeshRoute, address: IpAddr) {
        match (self, way.through) {
            (ListenerKind::Redirected(None), MeshAccess::Network { caller, .. }) => {
                inner.containers.wait_until_released(address, caller).await;
            }
            _ => std::future::pending().await,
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
    inner: &TrafficState,
    protocol: PortProtocol,
    port: u16,
    client: SocketAddr,
) -> Option<(MeshRoute, SocketAddr)> {
    Some((inner.table.borrow().route(protocol, port)?, client))
}

/// Returns the route of a task's connection to `wanted`, and the client address to report to the target.
pub async fn redirected(
    inner: &TrafficState,
    only_caller: Option<TaskId>,
    protocol: PortProtocol,
    wanted: SocketAddrV4,
    client: SocketAddr,
) -> Option<(MeshRoute, SocketAddr)> {
    let (caller, neighbour) = match only_caller {
        Some(task) => (task, None),
        None => {
            let caller = inner.containers.wait_for_task(client.ip()).await?;
            (caller, inner.containers.task_at(IpAddr::V4(*wanted.ip())))
        }
    };
    let calling = inner.local_task(caller)?;
    let address = match neighbour {
        Some(task) => {
            let service = inner.local_task(task)?.service;
            address_of(inner, service, task, |network| calling.client.networks.contains(&network))?
        }
        None => IpAddr::V4(*wanted.ip()),
    };
    let place = inner.zone.read().expect("no holder panics").target_at(&calling.client, address);
    let Some(place) = place else {
        debug!(task.id = %caller, %wanted, "a task connected to an address without a reachable service");
        return None;
    };
    let own = fixed_address_of(inner, calling.service, place.network)
        .or_else(|| address_of(inner, calling.service, caller, |network| network == place.network));
    let table = inner.table.borrow().clone();
    let is_starting_peer = table.service(place.service).is_some_and(|known| {
        !known.service.policy.has_primary && calling.client.is_starting_peer_of(&known.service)
    });
    let through = MeshAccess::Network {
        network: place.network,
        service: calling.service,
        caller,
        accepts_unready: place.task.is_some() || is_starting_peer,
    };
    let way =
        MeshRoute { service: place.service, task: place.task, through, target: wanted.port(), protocol };
    Some((way, SocketAddr::new(own.unwrap_or(client.ip()), client.port())))
}

/// Returns the original destination of redirected datagrams. The query for one connection requires privileges, so the
/// daemon sends it. Without a daemon, this function searches the table of all connections, which is much slower.
async fn datagram_destination(
    inner: &TrafficState,
    from: SocketAddrV4,
    at: SocketAddrV4,
) -> io::Result<SocketAddrV4> {
    let found = match inner.daemon.ask(DaemonRequest::Destination { from, at }, DESTINATION_WAIT).await {
        Some(found) => found,
        None => {
            let table = inner.tracked_connections.clone().ok_or(io::ErrorKind::Unsupported)?;
            let search = move || conntrack::search_table(&table.lock().expect("no holder panics"), from, at);
            tokio::task::spawn_blocking(search).await?
        }
    };
    found.ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Returns the address of a task on the first of its networks that `is_wanted` accepts.
fn address_of(
    inner: &TrafficState,
    service: ServiceId,
    task: TaskId,
    is_wanted: impl Fn(NetworkId) -> bool,
) -> Option<IpAddr> {
    let table = inner.table.borrow();
    let addresses = &table.service(service)?.endpoint(task)?.addresses;
    addresses.iter().find(|(network, _)| is_wanted(*network)).map(|(_, address)| *address)
}

/// Returns the virtual IP of a service on a network if it is a fixed address.
fn fixed_address_of(inner: &TrafficState, service: ServiceId, network: NetworkId) -> Option<IpAddr> {
    let table = inner.table.borrow();
    let service = &table.service(service)?.service;
    let virtual_ip = service.networks.iter().find(|own| own.network == network)?.vip?;
    service.policy.fixed_addresses.contains(&virtual_ip).then_some(virtual_ip)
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
            ListenerKind::Redirected(Some(task)) => write!(f, "task {task}"),
            ListenerKind::Redirected(None) => f.write_str("containers"),
        }
    }
}
