//! Opens the published ports of this node, and its TCP port for other nodes.
//!
//! If this node cannot listen on a port, it reports the problem and retries. The other ports are not affected.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use common::object::ports::{HOST_IP_LABEL, PortProtocol};
use common::shutdown::BackgroundTasks;
use tokio::net::TcpSocket;

use super::problems::TrafficProblem;
use super::redirect::socket::mark;
use super::table::PublishedPort;
use super::{MeshState, holder};
use crate::traffic::orders::ListenerId;

/// Maximum number of connections to one published port that the kernel queues until they are accepted.
const MESH_BACKLOG_MAX: u32 = 4096;
/// Pause after the first failed attempt to listen on a published port. The pause doubles after each further
/// failure.
const MESH_LISTEN_RETRY_MIN: Duration = Duration::from_millis(200);
/// Maximum pause between attempts to listen on a published port.
const MESH_LISTEN_RETRY_MAX: Duration = Duration::from_secs(10);

/// Opens and closes listeners so that they match the published ports of the known services, and the ports of routes.
pub(super) async fn follow_published_ports(inner: Arc<MeshState>) {
    // Until a manager has sent the services, the listeners of the previous daemon stay open.
    inner.agent.wait_for_mesh().await;
    let mut table = inner.table.clone();
    let mut routes = inner.agent.shared.http.subscribe();
    let mut opening: BTreeMap<PublishedPort, BackgroundTasks> = BTreeMap::new();
    loop {
        let mut wanted = table.borrow_and_update().published();
        let http = routes.borrow_and_update().clone();
        let http = http.http_port.into_iter().chain(http.https_port);
        wanted.extend(http.map(|port| PublishedPort { protocol: PortProtocol::Tcp, port, address: None }));
        let unused: BTreeMap<_, _>;
        (opening, unused) = opening.into_iter().partition(|(port, _)| wanted.contains(port));
        for (port, tasks) in unused {
            tasks.stop().await;
            inner.problems.set_port(port, None);
        }
        inner.listeners.retain(|id| !matches!(id, ListenerId::Published(port) if !wanted.contains(port)));
        for port in wanted {
            opening.entry(port).or_insert_with(|| {
                let tasks = inner.tasks.child();
                tasks.spawn_until_stopped(open_published(inner.clone(), port));
                tasks
            });
        }
        tokio::select! {
            Ok(()) = table.changed() => {}
            Ok(()) = routes.changed() => {}
            else => return,
        }
    }
}

async fn open_published(inner: Arc<MeshState>, opening: PublishedPort) {
    let PublishedPort { protocol, port, address } = opening;
    let address = address.or(inner.listen);
    let bind = || match protocol {
        PortProtocol::Tcp => everywhere(address, |ip| bind_tcp(SocketAddr::new(ip, port))),
        PortProtocol::Udp => everywhere(address, |ip| bind_udp(SocketAddr::new(ip, port))),
        PortProtocol::Sctp => {
            Err(io::Error::new(io::ErrorKind::Unsupported, "SCTP is not supported in ingress mode"))
        }
    };
    let mut pause = MESH_LISTEN_RETRY_MIN;
    while let Err(error) =
        inner.listeners.open(ListenerId::Published(opening), || Ok(vec![bind().inspect(mark)?]))
    {
        inner.problems.set_port(opening, explain(&inner, &error, opening, address).await);
        wait_for_retry(&mut pause).await;
    }
    inner.problems.set_port(opening, None);
}

/// Opens the port on which the traffic process accepts links from other nodes.
pub(super) async fn open_node_port(inner: Arc<MeshState>, address: SocketAddr) {
    inner.listeners.retain(|id| !matches!(id, ListenerId::Nodes(other) if *other != address));
    let mut pause = MESH_LISTEN_RETRY_MIN;
    while let Err(error) = inner.listeners.open(ListenerId::Nodes(address), || Ok(vec![bind_tcp(address)?])) {
        let problem = format!(
            "cannot listen on TCP address {address}: {error}. Connections from other nodes are slower, and end when a \
             daemon stops. Stop the program that uses the port"
        );
        inner.problems.set_traffic(TrafficProblem::NotListening, Some(problem));
        wait_for_retry(&mut pause).await;
    }
    inner.problems.set_traffic(TrafficProblem::NotListening, None);
}

/// Waits before the next attempt, because there is no notification when a port becomes free.
async fn wait_for_retry(pause: &mut Duration) {
    tokio::time::sleep(*pause).await;
    *pause = (*pause * 2).min(MESH_LISTEN_RETRY_MAX);
}

/// Binds to the given address. Without one, binds to all IPv6 and IPv4 addresses of the machine, or only to the IPv4
/// addresses if IPv6 is not available. If the port is in use, returns the error.
fn everywhere<T>(address: Option<IpAddr>, bind: impl Fn(IpAddr) -> io::Result<T>) -> io::Result<T> {
    match address {
        Some(address) => bind(address),
        None => match bind(Ipv6Addr::UNSPECIFIED.into()) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => bind(Ipv4Addr::UNSPECIFIED.into()),
            bound => bound,
        },
    }
}

fn bind_tcp(address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Old connections on the port must not prevent a new listener. Keepalive detects clients that no longer exist.
    socket.set_reuseaddr(true)?;
    socket.set_keepalive(true)?;
    // Accepted connections inherit this option, which saves a system call for each of them.
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    Ok(socket.listen(MESH_BACKLOG_MAX)?.into_std()?.into())
}

fn bind_udp(address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = std::net::UdpSocket::bind(address)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Explains why clients cannot reach a published port on this node, and what to do about it. `bound` is the address on
/// which the node tried to listen.
///
/// Returns `None` if another node of the cluster already listens at this address. In a lab, all nodes share the address
/// 127.0.0.1, and clients reach the service through any of them.
async fn explain(
    inner: &MeshState,
    error: &io::Error,
    opening: PublishedPort,
    bound: Option<IpAddr>,
) -> Option<String> {
    let PublishedPort { protocol, port, address } = opening;
    let name = holder::port_name(protocol, port);
    let node = &inner.agent.shared.local_node().hostname;
    Some(match (error.kind(), address) {
        (io::ErrorKind::AddrInUse, _) => {
            let nodes = inner.neighbours();
            let searching = tokio::task::spawn_blocking(move || {
                let is_node = holder::is_used_by_node(protocol, bound, port, &nodes);
                (is_node, holder::port_holder(protocol, bound, port))
            });
            let (is_node, holder) = searching.await.unwrap_or_default();
            if is_node {
                return None;
            }
            let holder = holder.unwrap_or(holder::ANOTHER_PROGRAM.into());
            format!(
                "port {name} on node {node} is in use by {holder}: clients there reach that program. Stop it, or publish another port."
            )
        }
        (io::ErrorKind::AddrNotAvailable, Some(address)) => format!(
            "port {name} is not published on node {node}: the node does not have the address {address} of the label {HOST_IP_LABEL}"
        ),
        _ => format!("port {name} is not published on node {node}: {error}"),
    })
}
