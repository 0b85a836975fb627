//! Accepts connections from peers, and from clients without a certificate that join the cluster.
//!
//! All resources that an unauthenticated client can use are limited, in total and per address: handshakes, connections,
//! streams, bytes and time. Peers no longer count towards these limits after their handshake.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use model::limits::{
    HANDSHAKES_MAX, HANDSHAKES_PER_ADDRESS_MAX, JOIN_CONNECTIONS_MAX, JOIN_CONNECTIONS_PER_ADDRESS_MAX,
    STREAM_ARRIVALS_MAX,
};
use system::permits::PermitPool;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::QuicShared;
use super::close::CloseReason;
use super::dial::WELCOME;
use super::link::{PeerLink, StreamGuard};
use super::proof::{self, VerifiedPeer};
use super::tls::{self, ConnectionPurpose};
use crate::{IncomingStream, Lane, StreamKind};

/// Maximum time for a QUIC handshake that another machine has started.
pub(super) const HANDSHAKE_ACCEPT_TIME_MAX: Duration = Duration::from_secs(3);
/// How long a node waits for the first byte of a new stream, which states the purpose of the stream.
const STREAM_KIND_WAIT: Duration = Duration::from_secs(5);
/// Maximum total number of streams that a client without a certificate can open on one connection.
const JOIN_STREAMS_TOTAL_MAX: usize = 8;
/// How long a connection without a certificate can be idle before it is closed.
const JOIN_IDLE_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum duration of a connection without a certificate.
const JOIN_CONNECTION_TIME_MAX: Duration = Duration::from_secs(30);

/// Accepts connections until the QUIC endpoint is closed.
pub(super) async fn accept(shared: Arc<QuicShared>) {
    let handshakes = PermitPool::new(HANDSHAKES_MAX, HANDSHAKES_PER_ADDRESS_MAX);
    let join_connections = PermitPool::new(JOIN_CONNECTIONS_MAX, JOIN_CONNECTIONS_PER_ADDRESS_MAX);
    while let Some(incoming) = shared.endpoint.accept().await {
        let ip = incoming.remote_address().ip().to_canonical();
        let now = shared.clock.monotonic();
        let is_due = shared.admission().admits(ip, now);
        let Some(place) = is_due.then(|| handshakes.try_acquire(&ip)).flatten() else {
            incoming.ignore(); // a legitimate client retries
            continue;
        };
        if handshakes.in_use() > HANDSHAKES_MAX / 2 && !incoming.remote_address_validated() {
            // Many handshakes are in progress. Clients must now prove that their source address is not forged, before
            // this node continues their handshake.
            let _ = incoming.retry();
            continue;
        }
        // Read the epoch before the handshake, which presents the current certificate of this node. If the node's
        // identity changes during the handshake, the epoch changes, and `Peers::add` rejects the connection.
        let epoch = shared.peers().epoch();
        let accepted = incoming.accept();
        shared.admission().record(now, shared.clock.monotonic());
        let Ok(connecting) = accepted else { continue };
        let task = shared.clone();
        let join_connections = join_connections.clone();
        shared.tasks.spawn_until_stopped(async move {
            let handshake = timeout(HANDSHAKE_ACCEPT_TIME_MAX, connecting).await;
            drop(place);
            match handshake {
                Ok(Ok(connection)) => admit(task, connection, epoch, &join_connections, ip).await,
                Ok(Err(error)) => debug!(%ip, %error, "handshake failed"),
                Err(_) => debug!(%ip, "handshake took too long"),
            }
        });
    }
}

/// Handles an incoming connection after its TLS handshake. The client is a peer that opens a normal connection, a peer
/// that only authenticates again, or a new node that joins the cluster.
async fn admit(
    shared: Arc<QuicShared>,
    connection: quinn::Connection,
    epoch: u64,
    join_connections: &Arc<PermitPool<IpAddr>>,
    ip: IpAddr,
) {
    match tls::protocol(&connection) {
        Some(ConnectionPurpose::Member(lane)) => {
            match admit_member(&shared, &connection, lane, epoch).await {
                Ok(link) => super::serve(shared, link).await,
                Err(close) => {
                    debug!(%ip, reason = close.text(), "connection refused");
                    close.apply(&connection);
                }
            }
        }
        Some(ConnectionPurpose::Proof) => proof::accept_proof(&shared, &connection).await.apply(&connection),
        Some(ConnectionPurpose::Join) => match join_connections.try_acquire(&ip) {
            Some(_place) => serve_joining_client(&shared, &connection).await.apply(&connection),
            None => CloseReason::Busy.apply(&connection),
        },
        None => CloseReason::Protocol.apply(&connection),
    }
}

/// Verifies the identity of a peer, registers its connection, and confirms to the peer that the connection is accepted.
/// If one of these steps fails, returns the reason for which the connection must be closed.
async fn admit_member(
    shared: &Arc<QuicShared>,
    connection: &quinn::Connection,
    lane: Lane,
    epoch: u64,
) -> Result<Arc<PeerLink>, CloseReason> {
    let (own, _) = shared.own();
    let VerifiedPeer { identity, proved } = proof::verify_peer(shared, connection)?;
    let link =
        Arc::new(PeerLink::new(connection.clone(), identity, lane, false, proved, shared.clock.clone()));
    shared.peers().add(link.clone(), own, epoch)?;
    tls::lift_limits(connection);
    if welcome(connection).await.is_none() {
        shared.peers().remove(&link);
        return Err(CloseReason::Protocol);
    }
    Ok(link)
}

/// Confirms to a client that its connection is accepted, by sending the `WELCOME` byte on a new stream. Never blocks,
/// because every client permits this stream and this byte. Returns `None` if the connection is lost.
pub(super) async fn welcome(connection: &quinn::Connection) -> Option<()> {
    let mut stream = connection.open_uni().await.ok()?;
    stream.write_all(&[WELCOME]).await.ok()
}

/// Serves a connection from a client without a certificate, which can open a few join streams for a short time. Returns
/// the reason for which the connection must be closed.
async fn serve_joining_client(shared: &Arc<QuicShared>, connection: &quinn::Connection) -> CloseReason {
    let serve = async {
        let in_use = StreamGuard::without_certificate();
        let mut opened = 0;
        loop {
            tokio::select! {
                stream = connection.accept_bi() => match stream {
                    Ok((send, recv)) if opened < JOIN_STREAMS_TOTAL_MAX => {
                        opened += 1;
                        let from = StreamInitiator::Unauthenticated(in_use.clone());
                        let addr = connection.remote_address();
                        shared.tasks.spawn_until_stopped(accept_stream(shared.clone(), from, addr, send, recv));
                    }
                    Ok(_) => return CloseReason::Busy,
                    Err(_) => return CloseReason::Idle, // the connection is already closed
                },
                () = sleep(JOIN_IDLE_TIME_MAX) => if Arc::strong_count(&in_use) == 1 {
                    return CloseReason::Idle;
                }
            }
        }
    };
    timeout(JOIN_CONNECTION_TIME_MAX, serve).await.unwrap_or(CloseReason::Idle)
}

/// The remote side that has opened a stream.
pub(super) enum StreamInitiator {
    /// A peer with a certificate.
    Member(Arc<PeerLink>),
    /// A client without a certificate.
    Unauthenticated(Arc<StreamGuard>),
}

/// Reads the kind of a new stream. If the remote side can open this kind, adds the stream to the queue of incoming
/// streams. Otherwise, or if the queue is full, resets the stream.
pub(super) async fn accept_stream(
    shared: Arc<QuicShared>,
    caller: StreamInitiator,
    addr: SocketAddr,
    mut send: quinn::SendStream,
    mut recv: quinn::RecvStream,
) {
    match admit_stream(&shared, &caller, &mut recv).await {
        Ok((place, kind)) => {
            let _ = send.set_priority(kind.priority());
            let (from, stream) = match caller {
                StreamInitiator::Member(link) => (Some(link.peer.clone()), link.stream(send, recv, kind)),
                StreamInitiator::Unauthenticated(in_use) => (None, in_use.stream(send, recv, kind)),
            };
            let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
            place.send(IncomingStream { from, addr, kind, stream });
        }
        Err(close) => {
            // Resetting and stopping the stream fail if the client has already ended it, which does not matter.
            let _ = send.reset(close.code());
            let _ = recv.stop(close.code());
        }
    }
}

/// Reads the kind of a new stream, checks whether the client can open it, and reserves a place in the queue of incoming
/// streams.
async fn admit_stream<'a>(
    shared: &'a QuicShared,
    caller: &StreamInitiator,
    recv: &mut quinn::RecvStream,
) -> Result<(mpsc::Permit<'a, IncomingStream>, StreamKind), CloseReason> {
    let byte = match timeout(STREAM_KIND_WAIT, recv.read_u8()).await {
        Ok(Ok(byte)) => byte,
        Ok(Err(_)) | Err(_) => return Err(CloseReason::Protocol),
    };
    let kind = StreamKind::from_byte(byte).ok_or(CloseReason::Protocol)?;
    let allowed = match caller {
        StreamInitiator::Member(link) => link.allows(kind),
        StreamInitiator::Unauthenticated(_) => kind.can_be_opened_by(None),
    };
    if !allowed {
        return Err(CloseReason::Protocol);
    }
    // Reject clients without a certificate while the queue is more than half full. The remaining places are reserved
    // for peers.
    if matches!(caller, StreamInitiator::Unauthenticated(_))
        && shared.streams.capacity() < STREAM_ARRIVALS_MAX / 2
    {
        return Err(CloseReason::Busy);
    }
    match timeout(STREAM_KIND_WAIT, shared.streams.reserve()).await {
        Ok(Ok(place)) => Ok((place, kind)),
        Ok(Err(_)) | Err(_) => Err(CloseReason::Busy),
    }
}
