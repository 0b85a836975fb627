//! Receives DNS queries over UDP and TCP. A TCP connection can carry several queries, one after the other.
//!
//! Queries for service names are answered immediately. Only queries for external names wait for other DNS servers, in
//! the background.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use model::limits::{DNS_ANSWER_BYTES_MAX, DNS_QUERY_BYTES_MAX};
use model::object::ports::PortProtocol;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::{DnsServer, QueryAction};
use crate::limits::TrafficLimit;
use crate::names::DnsClient;

/// How long a TCP connection to the DNS server can be open without a complete query, and how long the client can
/// take to read a response.
const DNS_IDLE_TIME_MAX: Duration = Duration::from_secs(10);
/// Pause after the DNS server failed to receive a query or to accept a connection.
const DNS_ERROR_PAUSE: Duration = Duration::from_millis(100);

pub async fn udp(server: Arc<DnsServer>, socket: Arc<UdpSocket>) {
    let mut bytes = vec![0; DNS_QUERY_BYTES_MAX];
    loop {
        match socket.recv_from(&mut bytes).await {
            Ok((length, from)) => datagram(&server, &socket, &bytes[..length], from).await,
            Err(error) => {
                // The error is caused by this machine, for example by a lack of memory, and not by a client. It may be
                // temporary, so the server retries.
                warn!(%error, "cannot receive DNS queries");
                tokio::time::sleep(DNS_ERROR_PAUSE).await;
            }
        }
    }
}

async fn datagram(server: &Arc<DnsServer>, socket: &Arc<UdpSocket>, bytes: &[u8], from: SocketAddr) {
    let asker = (server.askers.find)(from.ip());
    let place = if asker.is_none() { server.unknown_clients.try_acquire(&from.ip()) } else { None };
    let Some(place) = place else { return answer(server, socket, bytes, from, asker).await };
    let server = server.clone();
    let socket = socket.clone();
    let bytes = bytes.to_vec();
    let tasks = server.tasks.clone();
    tasks.spawn_until_stopped(async move {
        let asker = server.askers.wait_for(from.ip()).await;
        drop(place);
        answer(&server, &socket, &bytes, from, asker).await;
    });
}

async fn answer(
    server: &Arc<DnsServer>,
    socket: &Arc<UdpSocket>,
    bytes: &[u8],
    from: SocketAddr,
    asker: Option<DnsClient>,
) {
    match server.handle_message(bytes, from.ip(), asker, None) {
        QueryAction::Answer(answer) => send(socket, &answer, from).await,
        QueryAction::Forward(query) => {
            let Some(place) = server.forward_permit(from.ip()) else {
                return send(socket, &query.fallback(), from).await;
            };
            let server = server.clone();
            let socket = socket.clone();
            let tasks = server.tasks.clone();
            tasks.spawn_until_stopped(async move {
                send(&socket, &server.forward(PortProtocol::Udp, *query, from.ip()).await, from).await;
                drop(place);
            });
        }
        QueryAction::Drop => {}
    }
}

async fn send(socket: &UdpSocket, answer: &[u8], to: SocketAddr) {
    if let Err(error) = socket.send_to(answer, to).await {
        debug!(%error, %to, "cannot send a DNS response");
    }
}

pub async fn tcp(server: Arc<DnsServer>, listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let place = server.connections.try_acquire(&from.ip());
                let Some(place) = server.drops.count_refusal(TrafficLimit::DnsQueries, place) else {
                    continue;
                };
                let (server, tasks) = (server.clone(), server.tasks.clone());
                tasks.spawn_until_stopped(async move {
                    if let Err(error) = connection(&server, stream, from.ip()).await {
                        debug!(%error, %from, "DNS connection ended early");
                    }
                    drop(place);
                });
            }
            Err(error) => {
                warn!(%error, "cannot accept DNS connections");
                tokio::time::sleep(DNS_ERROR_PAUSE).await;
            }
        }
    }
}

/// Answers the queries on one TCP connection, until the client closes it, is idle for too long, or exceeds its rate
/// limit.
async fn connection(server: &DnsServer, mut stream: TcpStream, from: IpAddr) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // Unknown clients get no response.
    if server.askers.wait_for(from).await.is_none() {
        return Ok(());
    }
    loop {
        let message = timeout(DNS_IDLE_TIME_MAX, read_message(&mut stream, DNS_QUERY_BYTES_MAX)).await??;
        let Some(message) = message else { return Ok(()) };
        let asker = (server.askers.find)(from);
        let answer = match server.handle_message(&message, from, asker, Some(DNS_ANSWER_BYTES_MAX)) {
            QueryAction::Answer(answer) => answer,
            QueryAction::Forward(query) => match server.forward_permit(from) {
                Some(_place) => server.forward(PortProtocol::Tcp, *query, from).await,
                None => query.fallback(),
            },
            QueryAction::Drop => return Ok(()),
        };
        timeout(DNS_IDLE_TIME_MAX, write_message(&mut stream, &answer)).await??;
    }
}

/// Reads one message and the length in front of it. Returns `None` at the end of the stream.
pub async fn read_message(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> io::Result<Option<Vec<u8>>> {
    let length = match stream.read_u16().await {
        Ok(length) => usize::from(length),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    };
    if length > bytes_max {
        return Err(io::Error::other(format!(
            "message too long: {length} bytes, at most {bytes_max} are allowed"
        )));
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    Ok(Some(bytes))
}

/// Writes a message and the length in front of it, in a single write.
pub async fn write_message(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
