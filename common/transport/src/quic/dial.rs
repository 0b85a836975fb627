//! Opens a connection to a peer. A connection is established when the peer has proved its identity and has accepted
//! this node.
//!
//! With TLS 1.3, the handshake completes on the client side before the server has verified the client's certificate.
//! The server therefore opens a stream and sends one byte if it accepts the client. Otherwise, it closes the connection
//! with a reason.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use model::object::NodeRole;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep_until, timeout};

use super::accept::HANDSHAKE_ACCEPT_TIME_MAX;
use super::close::{CloseReason, ConnectFailure, explain};
use super::link::PeerLink;
use super::peers::unreachable;
use super::proof::{self, VerifiedPeer};
use super::{QuicShared, tls};
use crate::{Lane, Peer, TransportError};

/// Byte with which a node confirms to a client that its connection is accepted.
pub(super) const WELCOME: u8 = 1;

/// Delay before another connection attempt is started in parallel to the earlier ones. QUIC repeats an unanswered first
/// packet at increasing intervals, so a new attempt reaches a peer that has just become available sooner.
const NEXT_ATTEMPT: Duration = Duration::from_millis(350);
/// Maximum number of concurrent attempts to connect to a peer.
const ATTEMPTS_MAX: u32 = 3;
/// One round trip for TLS, and one for `WELCOME`.
const HANDSHAKE_ROUND_TRIPS: u32 = 2;

/// Connects to a peer. Starts further attempts in parallel if the peer does not respond. Returns the result of the
/// attempt that ends first, even if it is an error. If none ends in time, the first one continues in the background.
pub(super) async fn dial(
    shared: &Arc<QuicShared>,
    peer: Peer,
    lane: Lane,
    epoch: u64,
) -> Result<Arc<PeerLink>, TransportError> {
    let start = Instant::now();
    // The connection for control messages usually exists already, and shows how far away the peer is.
    let round_trip = shared.peers().preferred(peer.node, Lane::Control).map(|link| link.connection.rtt());
    let travel = (HANDSHAKE_ROUND_TRIPS * round_trip.unwrap_or_default()).min(HANDSHAKE_ACCEPT_TIME_MAX);
    let give_up = start + shared.settings.connect_wait + travel;
    let mut first = Box::pin(attempt(shared.clone(), peer, lane));
    let mut further = FuturesUnordered::new();
    let mut begun = 1;
    let result = loop {
        let next = start + NEXT_ATTEMPT * begun;
        tokio::select! {
            result = &mut first => break result,
            Some(result) = further.next() => break result,
            () = sleep_until(next), if begun < ATTEMPTS_MAX && next < give_up => {
                // Gossip gets no further attempts. A peer that is only overloaded would have to answer all of them.
                if shared.peers().is_awaited(peer.node, lane) {
                    further.push(attempt(shared.clone(), peer, lane));
                }
                begun += 1;
            }
            () = sleep_until(give_up) => {
                let earlier = shared.peers().take_late_error(peer, lane);
                shared.tasks.spawn_until_stopped(finish_late(shared.clone(), peer, lane, first, epoch));
                return Err(earlier.unwrap_or_else(|| unreachable(peer, "no answer")));
            }
        }
    };
    result.map_err(|lost| lost.into_error(peer))
}

/// Completes an attempt for which nobody waits any longer, so that later callers get its connection or its error.
/// Otherwise, a peer that is overloaded or far away would stay unreachable, and could not report that this node was removed.
async fn finish_late(
    shared: Arc<QuicShared>,
    peer: Peer,
    lane: Lane,
    attempt: impl Future<Output = Result<Arc<PeerLink>, ConnectFailure>>,
    epoch: u64,
) {
    let link = match timeout(HANDSHAKE_ACCEPT_TIME_MAX, attempt).await {
        Ok(Ok(link)) => link,
        Ok(Err(lost)) => return shared.peers().failed_late(peer, lane, lost.into_error(peer), epoch),
        Err(_) => return,
    };
    let (own, _) = shared.own();
    let added = shared.peers().add(link.clone(), own, epoch);
    match added {
        Ok(()) => super::serve(shared, link).await,
        Err(close) => link.close(close),
    }
}

async fn attempt(shared: Arc<QuicShared>, peer: Peer, lane: Lane) -> Result<Arc<PeerLink>, ConnectFailure> {
    let config = shared.current.read().expect("no holder panics").configs.client(lane);
    let (connection, VerifiedPeer { identity, proved }) = call(&shared, peer, config).await?;
    Ok(Arc::new(PeerLink::new(connection, identity, lane, true, proved, shared.clock.clone())))
}

/// Performs one handshake with a peer. Returns the connection after the peer has proved its identity and has accepted
/// this node.
pub(super) async fn call(
    shared: &Arc<QuicShared>,
    peer: Peer,
    config: quinn::ClientConfig,
) -> Result<(quinn::Connection, VerifiedPeer), ConnectFailure> {
    let unreachable = |error: &dyn std::fmt::Display| ConnectFailure::Unreachable(error.to_string());
    let connection = shared
        .endpoint
        .connect_with(config, peer.addr, &tls::server_name(peer.node))
        .map_err(|error| unreachable(&error))?
        .await
        // The peer's certificate, and thus its role, is unknown at this point. Treat the peer as a worker, because only
        // a manager is trusted to report that this node was removed.
        .map_err(|error| explain(&error).reported_by(NodeRole::Worker))?;
    let seen = match proof::verify_peer(shared, &connection) {
        Ok(seen) => seen,
        Err(close) => {
            close.apply(&connection);
            return Err(unreachable(&close.text()));
        }
    };
    // The TLS verification has already compared the IDs. The check is repeated here, because all other code relies on
    // the node ID.
    if seen.identity.node != peer.node {
        return Err(ConnectFailure::WrongNode(seen.identity.node));
    }
    let explain = |error: &quinn::ConnectionError| explain(error).reported_by(seen.identity.role);
    let mut welcome = connection.accept_uni().await.map_err(|error| explain(&error))?;
    match welcome.read_u8().await {
        Ok(WELCOME) => Ok((connection, seen)),
        Ok(_) => {
            CloseReason::Protocol.apply(&connection);
            Err(unreachable(&CloseReason::Protocol.text()))
        }
        Err(error) => Err(match connection.close_reason() {
            Some(reason) => explain(&reason),
            None => unreachable(&error),
        }),
    }
}
