//! Forwards UDP datagrams to services. All datagrams of a client go to the same task until both sides are silent.
//!
//! Datagrams are sent as frames on a stream, even if the task runs on this node. Their order is preserved. If too many
//! are waiting, further datagrams are dropped, as UDP permits.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use model::limits::{MESH_ACCEPT_PAUSE, MESH_UDP_IDLE_MAX};
use system::frame::{MessageError, read_frame, write_frame};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::debug;
use transport::TransportStream;

use super::TrafficState;
use super::connect::ConnectedTask;
use super::forward::ConnectionActivity;
use super::gate::GatePass;
use super::inlet::ListenerKind;
use super::locations::TaskLocations;
use super::serve::DialedTask;
use super::stats::CountedConnection;
use crate::task_port::{PortCheck, TaskPort};
use crate::udp_path::{self, DatagramPath};

/// Maximum number of clients that one published UDP port serves at the same time. Datagrams of further clients are
/// dropped.
const MESH_UDP_CLIENTS_MAX: usize = 4096;
/// Maximum number of datagrams of one UDP client that can wait to be forwarded. Further datagrams are dropped.
const MESH_UDP_WAITING_MAX: usize = 64;
/// Maximum size of a UDP datagram.
const MESH_DATAGRAM_BYTES_MAX: usize = 65_536;

/// A socket for sending datagrams to a UDP port of a task on this node.
pub struct TaskSocket {
    pub socket: UdpSocket,
    /// The port that receives the datagrams. They are only sent while the port belongs to the task.
    pub port: TaskPort,
    pub owners: TaskLocations,
    /// Addresses of the task. Responses are accepted from any of them.
    pub addresses: Vec<IpAddr>,
}

/// Receives datagrams from all clients. A separate tokio task forwards the datagrams of each client.
pub async fn listen(inner: &Arc<TrafficState>, socket: UdpSocket, inlet: ListenerKind) {
    let socket = Arc::new(socket);
    let mut clients: BTreeMap<DatagramPath, mpsc::Sender<Vec<u8>>> = BTreeMap::new();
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
        let datagram = buffer[..count].to_vec();
        if clients.get(&path).is_none_or(mpsc::Sender::is_closed) {
            if clients.len() >= MESH_UDP_CLIENTS_MAX {
                clients.retain(|_, known| !known.is_closed());
            }
            if clients.len() >= MESH_UDP_CLIENTS_MAX {
                continue;
            }
            let (sender, datagrams) = mpsc::channel(MESH_UDP_WAITING_MAX);
            clients.insert(path, sender);
            let carrier = inner.clone();
            let socket = socket.clone();
            inner.tasks.spawn_until_stopped(async move {
                if let Err(error) = serve_client(&carrier, &socket, path, &inlet, datagrams).await {
                    debug!(%inlet, client = %path.client, %error, "forwarding of datagrams failed");
                }
            });
        }
        if let Some(known) = clients.get(&path) {
            let _ = known.try_send(datagram); // dropped if too many datagrams of this client are waiting
        }
    }
}

/// Finds a task for a client, and forwards datagrams until both sides are silent.
async fn serve_client(
    inner: &Arc<TrafficState>,
    socket: &UdpSocket,
    path: DatagramPath,
    inlet: &ListenerKind,
    mut datagrams: mpsc::Receiver<Vec<u8>>,
) -> Result<(), MessageError> {
    let arrived = Instant::now();
    let client = path.client;
    let seen = SocketAddr::new(client.ip().to_canonical(), client.port());
    let Some((way, seen)) = inlet.route_of_datagram(inner, socket, seen).await else { return Err(refused()) };
    let Some(share) = inner.admit(way, seen) else { return Err(refused()) };
    let Some(outlet) = inner.connect(way, seen, arrived, &share).await else { return Err(refused()) };
    let (stream, here) = match outlet.end {
        ConnectedTask::Remote(stream) => (stream, None),
        ConnectedTask::Local(DialedTask::Udp(task, pass)) => {
            let (near, far) = tokio::io::duplex(2 * MESH_DATAGRAM_BYTES_MAX);
            (into_stream(near), Some((into_stream(far), task, pass)))
        }
        ConnectedTask::Local(DialedTask::Tcp(..)) => return Err(refused()), // not possible for a UDP request
    };
    let TransportStream { mut send, mut recv } = stream;
    let flow = ConnectionActivity::new(Some(&outlet.tally));
    let up = async {
        while let Some(datagram) = datagrams.recv().await {
            flow.record(false, datagram.len());
            write_frame(&mut send, &datagram).await?;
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
        match here {
            Some((stream, task, pass)) => {
                forward_datagrams(stream, task, pass.as_ref(), None).await.map_err(MessageError::Io)
            }
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = inlet.wait_until_caller_has_left(inner, way, client.ip().to_canonical()) => Ok(()),
        result = up => result,
        result = down => result,
        result = task => result,
        () = flow.wait_until_idle(inlet.datagrams_idle_max()) => Ok(()),
    }
}

/// Forwards datagrams between a stream and a task on this node, until both sides are silent, or until the task is about
/// to stop and no request is in progress. `tally` counts the datagrams of a client that another node forwards. It is
/// `None` for a client that sent them to this node, because `serve_client` counts these.
pub(crate) async fn forward_datagrams(
    stream: TransportStream,
    task: TaskSocket,
    pass: Option<&GatePass>,
    tally: Option<&CountedConnection>,
) -> io::Result<()> {
    let TransportStream { mut send, mut recv } = stream;
    let TaskSocket { socket, port, owners, addresses } = task;
    let flow = ConnectionActivity::new(tally);
    let up = async {
        while let Some(datagram) = read_frame(&mut recv, MESH_DATAGRAM_BYTES_MAX).await.map_err(other)? {
            flow.record(false, datagram.len());
            // Another program can have taken the port since the last datagram.
            if owners.check(port).await.is_ok() {
                let _ = socket.send_to(&datagram, port.address).await; // UDP permits the loss of datagrams
            }
        }
        Ok::<(), io::Error>(())
    };
    let down = async {
        let mut buffer = vec![0; MESH_DATAGRAM_BYTES_MAX];
        loop {
            let (count, from) = socket.recv_from(&mut buffer).await?;
            // Accept responses from all addresses of the task. A program that listens on all addresses can receive a
            // datagram at one address and respond from another.
            if from.port() == port.address.port() && addresses.contains(&from.ip()) {
                flow.record(true, count);
                write_frame(&mut send, &buffer[..count]).await.map_err(other)?;
            }
        }
    };
    tokio::select! {
        result = up => result,
        result = down => result,
        () = flow.wait_until_idle(MESH_UDP_IDLE_MAX) => Ok(()),
        () = flow.wait_until_drained(pass) => Ok(()),
    }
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
    use tokio::io::AsyncWriteExt;

    use super::super::gate::TaskGates;
    use super::super::orders::TaskLocation;
    use super::*;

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
        owners.set(TaskId(1), TaskLocation { sockets, ..TaskLocation::default() });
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
        let (carried, other) =
            tokio::join!(forward_datagrams(into_stream(far), task, Some(&pass), None), script);
        carried.unwrap();
        assert_eq!(
            other.into_std().unwrap().recv_from(&mut [0; 16]).unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
    }
}
