//! Forwards UDP datagrams to services. All datagrams of a client go to the same task until both sides are silent.
//!
//! Datagrams are sent as frames on a stream, even if the task runs on this node. Their order is preserved. If too many
//! are waiting, further datagrams are dropped, as UDP permits.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use model::limits::{MESH_ACCEPT_PAUSE, MESH_LATE_RESPONSE_WAIT, MESH_UDP_IDLE_MAX};
use model::rate_limit::client_network;
use system::frame::{MessageError, read_frame, write_frame};
use system::permits::{PermitPool, PoolPermit};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tracing::debug;
use transport::TransportStream;

use super::TrafficState;
use super::activity::ConnectionActivity;
use super::connect::ConnectedTask;
use super::forward::with_buffer;
use super::gate::GatePass;
use super::inlet::ListenerKind;
use super::limits::{DropCounts, TrafficLimit};
use super::locations::TaskLocations;
use super::progress::Progress;
use super::serve::DialedTask;
use super::shares::{ResourceBudget, ResourceShare};
use crate::task_port::{PortCheck, TaskPort};
use crate::udp_path::{self, DatagramPath};

/// Maximum number of flows at all published ports, and separately of all tasks of this node. A flow consists of the datagrams
/// of one socket of a client, and their responses.
const FLOWS_MAX: usize = 8_192;
/// Maximum number of datagrams of one flow that wait to be forwarded. Further datagrams are dropped.
const FLOW_QUEUE_MAX: usize = 2_048;
/// Maximum size of the waiting datagrams of all clients, and of one client.
const QUEUE_BYTES_MAX: usize = 32 << 20;
const CLIENT_QUEUE_BYTES_MAX: usize = 4 << 20;
/// Memory that a waiting datagram needs in addition to its content.
const DATAGRAM_OVERHEAD_BYTES: usize = 100;
/// Maximum size of a UDP datagram.
const MESH_DATAGRAM_BYTES_MAX: usize = 65_536;
/// Size of the pipe to a task on this node. It is small, because the buffer of a pipe never shrinks while its flow exists.
const LOCAL_PIPE_BYTES: usize = 8 << 10;

/// A socket for sending datagrams to a UDP port of a task on this node.
pub struct TaskSocket {
    pub socket: UdpSocket,
    /// The port that receives the datagrams. They are only sent while the port belongs to the task.
    pub port: TaskPort,
    pub owners: TaskLocations,
    /// Addresses of the task. Responses are accepted from any of them.
    pub addresses: Vec<IpAddr>,
}

/// The limits for one group of UDP clients: the tasks of this node, or the clients of its published ports.
pub struct UdpLimits {
    /// The flows by the port of their listener.
    pub flows: ResourceBudget<u16>,
    queued_bytes: Arc<PermitPool<IpAddr>>,
}

struct OpenFlow {
    queue: mpsc::Sender<QueuedDatagram>,
    progress: Arc<Progress>,
}

struct QueuedDatagram {
    bytes: Vec<u8>,
    _permit: PoolPermit<IpAddr>,
}

impl UdpLimits {
    pub fn new(drops: &DropCounts) -> Self {
        Self {
            flows: ResourceBudget::new(TrafficLimit::UdpFlows, FLOWS_MAX, drops),
            queued_bytes: PermitPool::new(QUEUE_BYTES_MAX, CLIENT_QUEUE_BYTES_MAX),
        }
    }
}

/// Receives datagrams from all clients. A separate tokio task forwards each flow.
pub async fn listen(inner: &Arc<TrafficState>, socket: UdpSocket, inlet: ListenerKind) {
    let limits = match inlet {
        ListenerKind::Published(_) => &inner.published_udp,
        ListenerKind::Redirected(_) => &inner.task_udp,
    };
    let port = socket.local_addr().map_or(0, |address| address.port());
    let socket = Arc::new(socket);
    let mut flows: BTreeMap<DatagramPath, OpenFlow> = BTreeMap::new();
    let mut clean_up_at = 0;
    let mut buffer = vec![0; MESH_DATAGRAM_BYTES_MAX];
    loop {
        let (count, path) = match udp_path::receive(&socket, &mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                // The error is caused by this machine, for example by a lack of memory, and not by a client. It may be
                // temporary, so the listener continues after a pause.
                debug!(%inlet, %error, "cannot receive a datagram");
                tokio::time::sleep(MESH_ACCEPT_PAUSE).await;
                continue;
            }
        };
        let client = path.client.ip().to_canonical();
        let continues = |flow: &OpenFlow| {
            !flow.queue.is_closed() && flow.progress.moved_at().elapsed() < inlet.datagrams_idle_max()
        };
        if !flows.get(&path).is_some_and(continues) {
            if flows.len() >= clean_up_at {
                flows.retain(|_, flow| !flow.queue.is_closed());
                clean_up_at = 2 * flows.len();
            }
            let Some(share) = limits.flows.take(port, client, Progress::new()) else { continue };
            flows.insert(path, begin_flow(inner, &socket, path, inlet, share));
        }
        let permit =
            limits.queued_bytes.try_acquire_many(&client_network(client), count + DATAGRAM_OVERHEAD_BYTES);
        let datagram =
            permit.map(|permit| QueuedDatagram { bytes: buffer[..count].to_vec(), _permit: permit });
        let sent = datagram.map(|datagram| flows[&path].queue.try_send(datagram));
        if matches!(sent, None | Some(Err(mpsc::error::TrySendError::Full(_)))) {
            inner.drops.add(TrafficLimit::UdpQueue);
        }
    }
}

fn begin_flow(
    inner: &Arc<TrafficState>,
    socket: &Arc<UdpSocket>,
    path: DatagramPath,
    inlet: ListenerKind,
    share: ResourceShare<u16>,
) -> OpenFlow {
    let (queue, datagrams) = mpsc::channel(FLOW_QUEUE_MAX);
    let progress = share.progress.clone();
    let state = inner.clone();
    let socket = socket.clone();
    inner.tasks.spawn_until_stopped(async move {
        if let Err(error) = serve_flow(&state, &socket, path, &inlet, datagrams, &share).await {
            debug!(%inlet, client = %path.client, %error, "forwarding of datagrams failed");
        }
    });
    OpenFlow { queue, progress }
}

/// Finds a task for a flow, and forwards datagrams until both sides are silent.
async fn serve_flow(
    inner: &Arc<TrafficState>,
    socket: &UdpSocket,
    path: DatagramPath,
    inlet: &ListenerKind,
    mut datagrams: mpsc::Receiver<QueuedDatagram>,
    ResourceShare { progress, .. }: &ResourceShare<u16>,
) -> Result<(), MessageError> {
    let arrived = Instant::now();
    let client = SocketAddr::new(path.client.ip().to_canonical(), path.client.port());
    let connect = async {
        let (way, seen) = inlet.route_of_datagram(inner, socket, client).await?;
        let share = inner.admit(way, seen, progress.clone())?;
        Some((way, inner.connect(way, seen, arrived, &share).await?, share))
    };
    // The future is boxed, so that idle flows do not keep its memory.
    let (way, outlet, _share) = tokio::select! {
        connected = Box::pin(connect) => connected.ok_or_else(refused)?,
        error = progress.wait_until_cut() => return Err(MessageError::Io(error)),
    };
    let (stream, here) = match outlet.end {
        ConnectedTask::Remote(stream) => (stream, None),
        ConnectedTask::Local(DialedTask::Udp(task, pass)) => {
            let (near, far) = tokio::io::duplex(LOCAL_PIPE_BYTES);
            (into_stream(near), Some((into_stream(far), task, pass)))
        }
        ConnectedTask::Local(DialedTask::Tcp(..)) => return Err(refused()), // not possible for a UDP request
    };
    let TransportStream { mut send, mut recv } = stream;
    let flow = ConnectionActivity::new(way.through, progress, Some(&outlet.tally));
    let up = async {
        while let Some(datagram) = datagrams.recv().await {
            flow.record(false, datagram.bytes.len());
            write_frame(&mut send, &datagram.bytes).await?;
        }
        Ok::<(), MessageError>(())
    };
    let down = async {
        while let Some(datagram) = read_frame(&mut recv, MESH_DATAGRAM_BYTES_MAX).await? {
            flow.record(true, datagram.len());
            let _ = udp_path::send(socket, &datagram, path).await; // the client may no longer exist
        }
        Ok::<(), MessageError>(())
    };
    let task = async {
        let Some((stream, task, pass)) = here else { return std::future::pending().await };
        // `flow` already counts these datagrams.
        let uncounted = ConnectionActivity::new(way.through, progress, None);
        forward_datagrams(stream, task, &uncounted, pass).await.map_err(MessageError::Io)
    };
    tokio::select! {
        biased;
        () = inlet.wait_until_caller_has_left(inner, way, client.ip()) => Ok(()),
        error = progress.wait_until_cut() => Err(MessageError::Io(error)),
        result = up => result,
        result = down => result,
        result = task => result,
        () = flow.wait_until_idle(silence_max(&flow)) => Ok(()),
    }
}

/// Forwards datagrams between a stream and a task on this node, until both sides are silent, the task has ended, or it
/// is about to stop and the flow is quiet. The next datagram of the client then reaches another task.
pub(crate) async fn forward_datagrams(
    stream: TransportStream,
    task: TaskSocket,
    flow: &ConnectionActivity<'_>,
    pass: Option<GatePass>,
) -> io::Result<()> {
    let TransportStream { mut send, mut recv } = stream;
    let TaskSocket { socket, port, owners, addresses } = task;
    // The next container at this address can belong to another network.
    let has_left = || !owners.has_address(port.task, port.address.ip());
    let up = async {
        while let Some(datagram) = read_frame(&mut recv, MESH_DATAGRAM_BYTES_MAX).await.map_err(other)? {
            if has_left() {
                break;
            }
            flow.record(false, datagram.len());
            // Another program can have taken the port since the last datagram.
            if owners.check(port).await.is_ok() {
                let _ = socket.send_to(&datagram, port.address).await; // UDP permits the loss of datagrams
            }
        }
        Ok::<(), io::Error>(())
    };
    let down = async {
        loop {
            let (datagram, from) = receive_response(&socket).await?;
            if has_left() {
                return Ok(());
            }
            // Accept responses from all addresses of the task. A program that listens on all addresses can receive a
            // datagram at one address and respond from another.
            if from.port() == port.address.port() && addresses.contains(&from.ip()) {
                flow.record(true, datagram.len());
                write_frame(&mut send, &datagram).await.map_err(other)?;
            }
        }
    };
    let drained = async {
        let Some(pass) = &pass else { return std::future::pending().await };
        let ends = pass.closed().await.ends;
        // A flow without responses never becomes quiet.
        let _ = timeout_at(ends, flow.wait_until_quiet(ends)).await;
    };
    tokio::select! {
        result = up => result,
        result = down => result,
        error = flow.progress.wait_until_cut() => Err(error),
        () = flow.wait_until_idle(silence_max(flow)) => Ok(()),
        () = drained => Ok(()),
    }
}

/// Uses the buffer of the thread, so that an idle flow needs none.
async fn receive_response(socket: &UdpSocket) -> io::Result<(Vec<u8>, SocketAddr)> {
    loop {
        poll_fn(|context| socket.poll_recv_ready(context)).await?;
        let copy = |buffer: &mut [u8]| {
            socket.try_recv_from(buffer).map(|(count, from)| (buffer[..count].to_vec(), from))
        };
        match with_buffer(copy) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            received => return received,
        }
    }
}

fn silence_max(flow: &ConnectionActivity<'_>) -> Duration {
    if flow.has_time_limits { MESH_UDP_IDLE_MAX } else { MESH_LATE_RESPONSE_WAIT }
}

/// Converts one end of an in-memory pipe to a stream. A task on this node is served through such a pipe, so that it can
/// be handled like a task on another node.
pub(crate) fn into_stream(end: tokio::io::DuplexStream) -> TransportStream {
    let (recv, send) = tokio::io::split(end);
    TransportStream { send: Box::new(send), recv: Box::new(recv) }
}

fn refused() -> MessageError {
    MessageError::Io(io::Error::new(io::ErrorKind::ConnectionRefused, "no task accepted the connection"))
}

fn other(error: MessageError) -> io::Error {
    io::Error::other(error)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use model::object::TaskId;
    use model::object::ports::PortProtocol;
    use model::wire::mesh::MeshAccess;
    use tokio::io::AsyncWriteExt;

    use super::super::gate::TaskGates;
    use super::super::orders::TaskLocation;
    use super::*;
    use crate::task_port::TaskAddresses;

    fn only(address: SocketAddr) -> TaskAddresses {
        TaskAddresses { addresses: vec![address.ip()], ..TaskAddresses::default() }
    }

    #[tokio::test]
    async fn flow_without_responses_ends_with_its_task() {
        for is_planned in [false, true] {
            let server = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            let address = server.local_addr().unwrap();
            let (owners, gates) = (TaskLocations::new(Default::default()), TaskGates::default());
            owners.set(TaskId(1), TaskLocation { addresses: only(address), ..TaskLocation::default() });
            let task = TaskSocket {
                socket: UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap(),
                port: TaskPort { task: TaskId(1), protocol: PortProtocol::Udp, address, host_process: None },
                owners: owners.clone(),
                addresses: vec![address.ip()],
            };
            let (mut client, far) = tokio::io::duplex(1 << 16);
            let script = async {
                write_frame(&mut client, b"first").await.unwrap();
                server.recv_from(&mut [0; 16]).await.unwrap();
                if is_planned {
                    gates.close(TaskId(1), Duration::from_millis(50), true);
                } else {
                    owners.reassign(address.ip(), TaskId(2));
                    write_frame(&mut client, b"not for the next owner").await.unwrap();
                }
            };
            let progress = Progress::new();
            let flow = ConnectionActivity::new(MeshAccess::Published, &progress, None);
            let forward = forward_datagrams(into_stream(far), task, &flow, gates.enter(TaskId(1)));
            let (ended, ()) = tokio::join!(tokio::time::timeout(MESH_UDP_IDLE_MAX / 2, forward), script);
            ended.expect("the flow ends before it is idle").unwrap();
            assert!(server.into_std().unwrap().recv_from(&mut [0; 16]).is_err());
        }
    }

    #[tokio::test]
    async fn datagrams_end_when_another_program_takes_the_port() {
        // The task listens on all addresses. The other program later gets its datagrams with a more specific address.
        let bind = |address: SocketAddr| {
            use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};
            let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
            let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, flags, None).unwrap();
            sockopt::set_socket_reuseaddr(&socket, true).unwrap();
            bind(&socket, &address).unwrap();
            UdpSocket::from_std(socket.into()).unwrap()
        };
        let server = bind((Ipv4Addr::UNSPECIFIED, 0).into());
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, server.local_addr().unwrap().port()));
        let owners = TaskLocations::new(Default::default());
        let sockets = [nix::sys::stat::fstat(&server).unwrap().st_ino].into();
        owners.set(TaskId(1), TaskLocation { sockets, addresses: only(address) });
        let task = TaskSocket {
            socket: UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap(),
            port: TaskPort { task: TaskId(1), protocol: PortProtocol::Udp, address, host_process: Some(1) },
            owners,
            addresses: vec![address.ip()],
        };
        let pass = TaskGates::default().enter(TaskId(1)).unwrap();
        let (mut client, far) = tokio::io::duplex(1 << 16);
        let script = async {
            let mut buffer = [0; 16];
            write_frame(&mut client, b"for the task").await.unwrap();
            let (length, _) = server.recv_from(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], b"for the task");
            let other = bind(address);
            write_frame(&mut client, b"for the task").await.unwrap();
            client.shutdown().await.unwrap();
            other
        };
        let progress = Progress::new();
        let flow = ConnectionActivity::new(MeshAccess::Published, &progress, None);
        let (carried, other) =
            tokio::join!(forward_datagrams(into_stream(far), task, &flow, Some(pass)), script);
        carried.unwrap();
        assert_eq!(
            other.into_std().unwrap().recv_from(&mut [0; 16]).unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
    }
}
