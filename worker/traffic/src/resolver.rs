//! Sends the DNS queries of a task to a DNS server that runs in the cluster, such as a service with a fixed address.
//!
//! The addresses of cluster networks do not exist on the node, so the node's DNS server cannot open a socket to them.
//! Each query takes the same way as a connection of the task, and the server sees the task as its client.

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use model::limits::DNS_ANSWER_BYTES_MAX;
use model::object::TaskId;
use model::object::ports::PortProtocol;
use system::frame::{read_frame, write_frame};
use tokio::time::Instant;
use transport::TransportStream;

use super::activity::ConnectionActivity;
use super::connect::ConnectedTask;
use super::progress::Progress;
use super::serve::DialedTask;
use super::{TrafficState, inlet, udp};
use crate::dns::{ForwardedQuery, exchange_on_stream};

/// Sends a query and returns the response. `caller` is the process task that has the node's DNS server for itself.
pub async fn exchange(
    inner: Arc<TrafficState>,
    caller: Option<TaskId>,
    query: ForwardedQuery,
) -> io::Result<Vec<u8>> {
    let ForwardedQuery { client, resolver, protocol, message } = query;
    let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
    let IpAddr::V4(address) = resolver.ip() else { return Err(refused()) };
    let wanted = SocketAddrV4::new(address, resolver.port());
    let client = SocketAddr::new(client, 0);
    let (route, seen) =
        inlet::redirected(&inner, caller, protocol, wanted, client).await.ok_or_else(refused)?;
    let share = inner.admit(route, seen, Progress::new()).ok_or_else(refused)?;
    let connection = inner.connect(route, seen, Instant::now(), &share).await.ok_or_else(refused)?;
    match connection.end {
        ConnectedTask::Remote(stream) if protocol == PortProtocol::Udp => {
            exchange_datagrams(stream, &message).await
        }
        ConnectedTask::Remote(TransportStream { send, recv }) => {
            exchange_on_stream(&mut tokio::io::join(recv, send), &message).await
        }
        ConnectedTask::Local(DialedTask::Tcp(mut stream, _pass)) => {
            exchange_on_stream(&mut stream, &message).await
        }
        ConnectedTask::Local(DialedTask::Udp(task, pass)) => {
            let (near, far) = tokio::io::duplex(DNS_ANSWER_BYTES_MAX);
            let flow = ConnectionActivity::new(route.through, &share.progress, None);
            let forward = udp::forward_datagrams(udp::into_stream(far), task, &flow, pass);
            // Each side ends when the other one has closed its end of the pipe.
            tokio::join!(exchange_datagrams(udp::into_stream(near), &message), forward).0
        }
    }
}

async fn exchange_datagrams(mut stream: TransportStream, message: &[u8]) -> io::Result<Vec<u8>> {
    write_frame(&mut stream.send, message).await.map_err(io::Error::other)?;
    let response = read_frame(&mut stream.recv, DNS_ANSWER_BYTES_MAX).await.map_err(io::Error::other)?;
    response.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
