//! Listeners for the published ports of this node: one for each port, as long as a service publishes it.
//!
//! The service behind a port is looked up for each connection. If this node cannot listen on a port, it reports the
//! problem and retries. The other ports are not affected. Established connections continue after their listener is
//! closed.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use common::limits::MESH_ACCEPT_PAUSE;
use common::object::ports::{HOST_IP_LABEL, PortProtocol};
use common::shutdown::BackgroundTasks;
use common::wire::mesh::MeshAccess;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::time::Instant;
use tracing::debug;

use super::connect::ConnectedTask;
use super::forward::{ConnectionSide, forward_connection};
use super::gate::GatePass;
use super::inlet::ListenerKind;
use super::redirect::socket::mark;
use super::serve::DialedTask;
use super::splice::StreamHalf;
use super::stats::CountedConnection;
use super::table::PublishedPort;
use super::{MeshState, holder, proxy, udp};
use std::time::Duration;

/// Maximum number of connections to one published port that the kernel queues until they are accepted.
const MESH_BACKLOG_MAX: u32 = 4096;
/// Pause after the first failed attempt to listen on a published port. The pause doubles after each further
/// failure.
const MESH_LISTEN_RETRY_MIN: Duration = Duration::from_millis(200);
/// Maximum pause between attempts to listen on a published port.
const MESH_LISTEN_RETRY_MAX: Duration = Duration::from_secs(10);

/// Opens and closes listeners so that they match the published ports of the known services.
pub(super) async fn follow_published_ports(inner: Arc<MeshState>) {
    let mut table = inner.table.clone();
    let mut open: BTreeMap<PublishedPort, BackgroundTasks> = BTreeMap::new();
    loop {
        let wanted = table.borrow_and_update().published();
        let unused: Vec<_> = open.keys().filter(|key| !wanted.contains(key)).copied().collect();
        for key in unused {
            if let Some(listener) = open.remove(&key) {
                // Wait for the listener to stop, so that the port is free if a service publishes it again.
                listener.stop().await;
                inner.problems.set_port(key, None);
            }
        }
        for key in wanted {
            open.entry(key).or_insert_with(|| {
                let listener = inner.tasks.child();
                listener.spawn_until_stopped(listen(inner.clone(), key));
                listener
            });
        }
        if table.changed().await.is_err() {
            return;
        }
    }
}

async fn listen(inner: Arc<MeshState>, opening: PublishedPort) {
    let PublishedPort { protocol, port, address } = opening;
    let address = address.or(inner.listen);
    let mut pause = MESH_LISTEN_RETRY_MIN;
    loop {
        let bound = match protocol {
            PortProtocol::Tcp => {
                everywhere(address, |address| bind_tcp(address, port)).map(BoundListener::Tcp)
            }
            PortProtocol::Udp => {
                everywhere(address, |address| bind_udp(address, port)).map(BoundListener::Udp)
            }
            PortProtocol::Sctp => {
                Err(io::Error::new(io::ErrorKind::Unsupported, "SCTP is not supported in ingress mode"))
            }
        };
        match bound {
            Ok(bound) => {
                inner.problems.set_port(opening, None);
                match bound {
                    BoundListener::Tcp(listener) => {
                        accept(&inner, listener, ListenerKind::Published(port)).await
                    }
                    BoundListener::Udp(socket) => {
                        udp::listen(&inner, socket, ListenerKind::Published(port)).await
                    }
                }
            }
            Err(error) => {
                let problem = explain(&inner, &error, opening, address).await;
                inner.problems.set_port(opening, problem);
            }
        }
        // Retry after a pause, because there is no notification when a port becomes free.
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(MESH_LISTEN_RETRY_MAX);
    }
}

enum BoundListener {
    Tcp(TcpListener),
    Udp(UdpSocket),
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

fn bind_tcp(address: IpAddr, port: u16) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Old connections on the port must not prevent a new listener. Keepalive detects clients that no longer exist.
    socket.set_reuseaddr(true)?;
    socket.set_keepalive(true)?;
    mark(&socket);
    socket.bind(SocketAddr::new(address, port))?;
    socket.listen(MESH_BACKLOG_MAX)
}

fn bind_udp(address: IpAddr, port: u16) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind(SocketAddr::new(address, port))?;
    mark(&socket);
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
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
            let nodes = (inner.neighbours)();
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

/// Accepts connections and forwards each of them to a task, until the listener is stopped.
pub(super) async fn accept(inner: &Arc<MeshState>, listener: TcpListener, inlet: ListenerKind) {
    loop {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                debug!(%inlet, %error, "cannot accept a connection");
                tokio::time::sleep(MESH_ACCEPT_PAUSE).await;
                continue;
            }
        };
        let client = SocketAddr::new(client.ip().to_canonical(), client.port());
        let (carrier, inlet) = (inner.clone(), inlet.clone());
        inner.tasks.spawn_until_stopped(async move {
            if let Err(error) = serve_client(&carrier, stream, client, &inlet).await {
                debug!(%inlet, %client, %error, "connection failed");
            }
        });
    }
}

/// Finds a task for a client's connection, and forwards the connection until it ends.
async fn serve_client(
    inner: &Arc<MeshState>,
    mut client: TcpStream,
    addr: SocketAddr,
    inlet: &ListenerKind,
) -> io::Result<()> {
    let arrived = Instant::now();
    client.set_nodelay(true)?;
    let Some((way, mut addr)) = inlet.route_of_stream(inner, &client, addr).await else {
        return reject(&client, "no service is reachable at this address");
    };
    let Some(mut share) = inner.admit(way, addr) else {
        return reject(&client, "too many connections are open");
    };
    let mut rest = Vec::new();
    if way.through == MeshAccess::Published && inner.table.borrow().connection_policy(way).accepts_proxy {
        let header = proxy::read(&mut client, addr).await;
        (addr, rest) = header.inspect_err(|_| drop(client.set_zero_linger()))?;
    }
    let Some(outlet) = inner.connect(way, addr, arrived, &share).await else {
        return reject(&client, "no task accepted the connection");
    };
    let (recv, send) = client.split();
    let mut side = ConnectionSide { recv: rest.as_slice().chain(recv), send };
    let result = match outlet.end {
        ConnectedTask::Local(DialedTask::Tcp(task, pass)) => {
            share.add_socket();
            forward_to_task(&mut side, task, pass.as_ref(), Some(&outlet.tally)).await
        }
        ConnectedTask::Remote(stream) => {
            let mut task = ConnectionSide { recv: stream.recv, send: stream.send };
            forward_connection(&mut side, &mut task, None, Some(&outlet.tally)).await
        }
        ConnectedTask::Local(DialedTask::Udp(..)) => Err(io::ErrorKind::Unsupported.into()), // not possible for a TCP request
    };
    if result.is_err() {
        let _ = client.set_zero_linger(); // resets the connection, so that the client detects the failure
    }
    drop(outlet.busy);
    result
}

/// Resets a connection, so that the client does not mistake it for an empty response. Always returns an error, which
/// contains `reason`.
fn reject(client: &TcpStream, reason: &str) -> io::Result<()> {
    client.set_zero_linger()?;
    Err(io::Error::new(io::ErrorKind::ConnectionRefused, reason))
}

/// Forwards a connection to the socket of a task. If the connection fails, resets the socket, so that the task detects
/// the failure.
pub(super) async fn forward_to_task<R, W>(
    client: &mut ConnectionSide<R, W>,
    mut task: TcpStream,
    pass: Option<&GatePass>,
    tally: Option<&CountedConnection>,
) -> io::Result<()>
where
    R: AsyncRead + StreamHalf + Unpin,
    W: AsyncWrite + StreamHalf + Unpin,
{
    let (recv, send) = task.split();
    let result = forward_connection(client, &mut ConnectionSide { recv, send }, pass, tally).await;
    if result.is_err() {
        let _ = task.set_zero_linger();
    }
    result
}
