//! Serves the listeners that the daemon has opened: accepts connections, and forwards each of them to a task.
//!
//! The service behind a port is looked up for each connection. Established connections continue after their listener is
//! closed.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use model::limits::MESH_ACCEPT_PAUSE;
use model::object::TaskId;
use model::object::ports::PortProtocol;
use model::random::SystemRandom;
use model::wire::mesh::MeshAccess;
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UdpSocket, UnixListener};
use tokio::time::Instant;
use tracing::debug;

use super::activity::ConnectionActivity;
use super::connect::ConnectedTask;
use super::forward::{ConnectionSide, forward_connection};
use super::gate::GatePass;
use super::inlet::ListenerKind;
use super::orders::ListenerId;
use super::progress::Progress;
use super::serve::DialedTask;
use super::shares::ResourceShare;
use super::splice::StreamHalf;
use super::{OpenListener, TrafficState, control, http, links_in, proxy, resolver, udp};
use crate::dns::{Dns, DnsClients, DnsSettings, QueryRate, RESOLV_CONF, RESOLVER_PORT};

/// Shorter than the 60 seconds without a packet after which the kernel forgets the redirect of a half-closed connection.
const KEEPALIVE_PERIOD: Duration = Duration::from_secs(25);
/// Ends the connection of a vanished client after about two minutes. The keepalive of a task only reaches its own node.
const KEEPALIVE_PROBES: u32 = 4;

/// Starts to serve a listener with the files that the daemon has sent.
pub fn start(inner: &Arc<TrafficState>, id: ListenerId, files: Vec<OwnedFd>) -> io::Result<OpenListener> {
    let copies = files.iter().map(OwnedFd::try_clone).collect::<io::Result<_>>()?;
    let tasks = inner.tasks.child();
    match id {
        ListenerId::Control => {
            let [socket, file] = expect_files(files)?;
            inner.socket_file.get_or_init(|| file.into());
            tasks.spawn_until_stopped(control::accept_daemons(
                inner.clone(),
                UnixListener::from_std(socket.into())?,
            ));
        }
        ListenerId::Nodes(_) => {
            let [socket] = expect_files(files)?;
            tasks.spawn_until_stopped(links_in::accept(inner.clone(), TcpListener::from_std(socket.into())?));
        }
        ListenerId::Published(published) => {
            let [socket] = expect_files(files)?;
            serve_socket(
                inner,
                &tasks,
                (published.protocol, socket),
                ListenerKind::Published(published.port),
            )?;
        }
        ListenerId::Redirected((_, caller)) => {
            for socket in [PortProtocol::Udp, PortProtocol::Tcp].into_iter().zip(files) {
                serve_socket(inner, &tasks, socket, ListenerKind::Redirected(caller))?;
            }
        }
        ListenerId::Dns((_, caller)) => {
            let [socket, listener] = expect_files(files)?;
            let socket = UdpSocket::from_std(socket.into())?;
            let listener = TcpListener::from_std(listener.into())?;
            Dns::serve(dns_settings(inner, socket.local_addr()?, caller), socket, listener, &tasks)?;
        }
    }
    Ok(OpenListener { files: Arc::new(copies), tasks })
}

pub(crate) fn expect_files<const COUNT: usize>(files: Vec<OwnedFd>) -> io::Result<[OwnedFd; COUNT]> {
    files.try_into().map_err(|_| io::Error::other("the order has the wrong number of files"))
}

fn serve_socket(
    inner: &Arc<TrafficState>,
    tasks: &BackgroundTasks,
    (protocol, socket): (PortProtocol, OwnedFd),
    inlet: ListenerKind,
) -> io::Result<()> {
    let inner = inner.clone();
    if protocol == PortProtocol::Udp {
        let socket = UdpSocket::from_std(socket.into())?;
        tasks.spawn_until_stopped(async move { udp::listen(&inner, socket, inlet).await });
    } else {
        // Accepted connections inherit these settings.
        rustix::net::sockopt::set_tcp_keepidle(&socket, KEEPALIVE_PERIOD)?;
        rustix::net::sockopt::set_tcp_keepintvl(&socket, KEEPALIVE_PERIOD)?;
        rustix::net::sockopt::set_tcp_keepcnt(&socket, KEEPALIVE_PROBES)?;
        rustix::net::sockopt::set_socket_keepalive(&socket, true)?;
        let listener = TcpListener::from_std(socket.into())?;
        tasks.spawn_until_stopped(async move { accept(&inner, listener, inlet).await });
    }
    Ok(())
}

/// `caller` is the process task that has `address` for itself. The source address of its queries does not matter.
fn dns_settings(inner: &Arc<TrafficState>, address: SocketAddr, caller: Option<TaskId>) -> DnsSettings {
    let state = inner.clone();
    let find = move |from| {
        Some(state.local_task(caller.or_else(|| state.containers.task_at(from))?)?.client.clone())
    };
    let state = inner.clone();
    DnsSettings {
        address,
        askers: DnsClients { find: Arc::new(find), changed: inner.callers_changed.subscribe() },
        zone: inner.zone.clone(),
        resolv_conf: RESOLV_CONF.into(),
        resolver_port: RESOLVER_PORT,
        mesh: Some(Box::new(move |query| Box::pin(resolver::exchange(state.clone(), caller, query)))),
        rate: QueryRate::default(),
        drops: inner.drops.clone(),
        random: Box::new(SystemRandom),
        clock: Arc::new(SystemClock),
    }
}

/// Accepts connections and forwards each of them to a task, until the listener is stopped.
async fn accept(inner: &Arc<TrafficState>, listener: TcpListener, inlet: ListenerKind) {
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
        let carrier = inner.clone();
        inner.tasks.spawn_until_stopped(async move {
            if let Err(error) = serve_client(&carrier, stream, client, &inlet).await {
                debug!(%inlet, %client, %error, "connection failed");
            }
        });
    }
}

/// Finds a task for a client's connection, and forwards the connection until it ends.
async fn serve_client(
    inner: &Arc<TrafficState>,
    mut client: TcpStream,
    addr: SocketAddr,
    inlet: &ListenerKind,
) -> io::Result<()> {
    let arrived = Instant::now();
    let source = addr;
    let Some((way, mut addr)) = inlet.route_of_stream(inner, &client, addr).await else {
        let is_https = match inlet {
            ListenerKind::Published(port) => inner.http.routes.borrow().is_https_port(*port),
            ListenerKind::Redirected(_) => None,
        };
        return match is_https {
            Some(is_https) => http::serve(inner, client, addr, is_https).await,
            None => reject(&client, "no service is reachable at this address"),
        };
    };
    let mut rest = Vec::new();
    let (outlet, share) = if let Some(prepared) = inner.prepared.take(source, way) {
        prepared
    } else {
        let Some(share) = inner.admit(way, addr, Progress::new()) else {
            return reject(&client, "too many connections are open");
        };
        if way.through == MeshAccess::Published && inner.table.borrow().connection_policy(way).accepts_proxy {
            let header = proxy::read(&mut client, addr).await;
            (addr, rest) = header.inspect_err(|_| drop(client.set_zero_linger()))?;
        }
        let Some(outlet) = inner.connect(way, addr, arrived, &share).await else {
            return reject(&client, "no task accepted the connection");
        };
        (outlet, share)
    };
    reset_unless_finished(&client);
    let (recv, send) = client.split();
    let mut side = ConnectionSide { recv: rest.as_slice().chain(recv), send };
    let flow = ConnectionActivity::new(way.through, &share.progress, Some(&outlet.tally));
    let result = forward_to_end(&mut side, outlet.end, &flow, &share).await;
    drop(outlet.busy);
    result.inspect(|()| finish(&client))
}

/// Forwards a connection to the task that has accepted it, on this node or on another one.
pub(crate) async fn forward_to_end<R, W>(
    client: &mut ConnectionSide<R, W>,
    end: ConnectedTask,
    flow: &ConnectionActivity<'_>,
    share: &ResourceShare,
) -> io::Result<()>
where
    R: AsyncRead + StreamHalf + Unpin,
    W: AsyncWrite + StreamHalf + Unpin,
{
    match end {
        ConnectedTask::Local(DialedTask::Tcp(task, pass)) => {
            share.add_socket();
            forward_to_task(client, task, flow, pass).await
        }
        ConnectedTask::Remote(stream) => {
            let mut task = ConnectionSide { recv: stream.recv, send: stream.send };
            forward_connection(client, &mut task, flow, None).await
        }
        ConnectedTask::Local(DialedTask::Udp(..)) => Err(io::ErrorKind::Unsupported.into()), // not possible for a TCP request
    }
}

/// Makes the kernel reset the connection when the socket is closed, even if this process is killed. The peer then does
/// not mistake truncated data for complete data.
fn reset_unless_finished(socket: &TcpStream) {
    let _ = socket.set_zero_linger(); // fails only if the connection has already ended
}

/// Lets the socket deliver its remaining data when it is closed.
fn finish(socket: &TcpStream) {
    let _ = rustix::net::sockopt::set_socket_linger(socket, None);
}

/// Resets a connection, so that the client does not mistake it for an empty response. Always returns an error, which
/// contains `reason`.
fn reject(client: &TcpStream, reason: &str) -> io::Result<()> {
    client.set_zero_linger()?;
    Err(io::Error::new(io::ErrorKind::ConnectionRefused, reason))
}

/// Forwards a connection to the socket of a task. If the connection fails, resets the socket, so that the task detects
/// the failure.
pub(crate) async fn forward_to_task<R, W>(
    client: &mut ConnectionSide<R, W>,
    mut task: TcpStream,
    flow: &ConnectionActivity<'_>,
    pass: Option<GatePass>,
) -> io::Result<()>
where
    R: AsyncRead + StreamHalf + Unpin,
    W: AsyncWrite + StreamHalf + Unpin,
{
    reset_unless_finished(&task);
    let (recv, send) = task.split();
    let result = forward_connection(client, &mut ConnectionSide { recv, send }, flow, pass).await;
    result.inspect(|()| finish(&task))
}
