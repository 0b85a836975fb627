//! Selects the connection to each peer: reuses open connections, shares one connection attempt among all callers,
//! pauses after a failure, and resolves duplicate connections.
//!
//! Two nodes can connect to each other at the same moment. Both connections then stay open: both nodes use the one that
//! was opened by the node with the smaller ID, and close the other one when it has been unused for a while. In all
//! other cases, the newer connection is used, because the peer has opened it when the older one did not respond.
//!
//! If a peer does not respond temporarily, its open streams remain, and only new streams use another connection.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::backoff::Backoff;
use model::object::NodeId;
use model::time::{Monotonic, Timestamp};
use tokio::sync::watch;

use super::close::CloseReason;
use super::link::{LinkHealth, PeerLink, ProofStatus};
use crate::{Lane, Peer, TransportError};

/// Minimum time between two attempts to authenticate the same peer again.
const PROOF_RETRY: Duration = Duration::from_secs(2);
/// Maximum number of peers that a node starts to authenticate again in one check of its connections. The check runs
/// about once per second.
const PROOFS_MAX: usize = 32;
/// Maximum number of datagrams that can wait for a connection to one peer. The oldest datagram is dropped first.
const DATAGRAMS_WAITING_MAX: usize = 16;
/// Maximum number of connections to one peer for each `Lane`. Normally, there is one. More exist while an old connection,
/// which a new one has replaced, still has streams.
const CONNECTIONS_PER_PEER_MAX: usize = 4;

/// If two nodes connect to each other within this time, both connections count as opened at the same moment. Both nodes
/// then use the connection that the node with the smaller ID has opened.
const SIMULTANEOUS: Duration = Duration::from_secs(2);
/// If new streams to a peer use another connection, how long this connection must be without an open stream before it
/// is closed. Long enough for a stream that the peer is just opening.
const SURPLUS_UNUSED: Duration = Duration::from_secs(1);
/// Pause after the first failed connection attempt. Short enough not to delay the connection to a peer that has
/// returned, and long enough to avoid a handshake for every heartbeat. The pause doubles after each further failure.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// Maximum pause after a failed connection attempt.
const PAUSE_MAX: Duration = Duration::from_millis(300);
/// How long a failure is kept for the next attempt, if its reason arrived after its callers had stopped waiting.
const LATE_ERROR_KEPT: Duration = Duration::from_secs(60);
/// Time without a response after which a connection is closed, even if nothing has reported the peer as unresponsive.
/// A connection of `Lane::Mesh` then only takes no new streams.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The connections to all peers.
#[derive(Default)]
pub(super) struct Peers {
    slots: BTreeMap<(NodeId, Lane), PeerLane>,
    /// Nodes that were removed from the cluster. Connections to and from them are rejected.
    denied: BTreeSet<NodeId>,
    /// Time of the last attempt to authenticate each peer again.
    proofs: BTreeMap<NodeId, Monotonic>,
    /// Increases when the node ID, cluster or role in this node's certificate changes. Connections that were started
    /// with an earlier value are closed.
    epoch: u64,
}

/// The connections to one peer for one `Lane`.
struct PeerLane {
    /// Open connections. The first usable one is used for new streams. The others are kept until they are unused.
    links: Vec<Arc<PeerLink>>,
    /// Set while a connection attempt is in progress.
    dialling: bool,
    /// The last failed connection attempt, if no connection was established since.
    failure: Option<DialFailure>,
    /// Datagrams that wait for a connection.
    waiting: VecDeque<Bytes>,
    /// Notifies callers that wait for a connection.
    state: watch::Sender<DialState>,
}

/// A failed connection attempt.
struct DialFailure {
    addr: SocketAddr,
    error: TransportError,
    /// The error that a slow peer has sent after the connection attempt had already failed with `error`.
    late_error: Option<TransportError>,
    at: Monotonic,
    /// How long further attempts to the same address fail immediately.
    pause: Duration,
    backoff: Backoff,
}

/// Result of a connection attempt, for callers that wait for it.
#[derive(Clone, Debug)]
pub(super) enum DialState {
    /// No connection attempt has completed yet.
    Pending,
    Connected,
    Failed(TransportError),
}

/// What a caller that needs a connection must do.
pub(super) enum ConnectStep {
    /// Use this open connection.
    Use(Arc<PeerLink>),
    /// Wait for the connection attempt that is in progress.
    Wait(watch::Receiver<DialState>),
    /// Start a connection attempt for all callers, and wait for it. Pass the number to `Peers::add`, which rejects the
    /// connection if this node's identity has changed since.
    Dial(watch::Receiver<DialState>, u64),
    /// Return this error, because a connection is not possible at the moment.
    Fail(TransportError),
}

impl Default for PeerLane {
    fn default() -> Self {
        let (state, _) = watch::channel(DialState::Pending);
        Self { links: Vec::new(), dialling: false, failure: None, waiting: VecDeque::new(), state }
    }
}

impl PeerLane {
    /// Returns the connection for new streams, if there is a usable one.
    fn preferred(&self) -> Option<&Arc<PeerLink>> {
        self.links.iter().find(|link| link.is_usable())
    }
}

impl Peers {
    /// Returns the number that increases when the identity of this node changes.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns what a caller must do to get a connection to a peer.
    pub fn connect_step(&mut self, peer: Peer, lane: Lane, now: Monotonic) -> ConnectStep {
        if self.denied.contains(&peer.node) {
            return ConnectStep::Fail(unreachable(peer, CloseReason::Removed.text()));
        }
        let slot = self.slots.entry((peer.node, lane)).or_default();
        if let Some(link) = slot.preferred() {
            return ConnectStep::Use(link.clone());
        }
        if slot.dialling {
            return ConnectStep::Wait(slot.state.subscribe());
        }
        if let Some(failure) = &slot.failure
            && failure.addr == peer.addr
            && now.since(failure.at) < failure.pause
        {
            return ConnectStep::Fail(failure.error.clone());
        }
        slot.dialling = true;
        ConnectStep::Dial(slot.state.subscribe(), self.epoch)
    }

    /// Stores a datagram while a connection attempt is in progress. It is sent if the attempt succeeds, and dropped if
    /// it fails. If too many datagrams are waiting, drops the oldest one.
    pub fn queue(&mut self, node: NodeId, payload: Bytes) {
        if let Some(slot) = self.slots.get_mut(&(node, Lane::Control)) {
            if slot.waiting.len() == DATAGRAMS_WAITING_MAX {
                slot.waiting.pop_front();
            }
            slot.waiting.push_back(payload);
        }
    }

    /// Registers a new connection that this node or the peer has opened. Returns the reason if the connection must be
    /// closed instead.
    pub fn add(&mut self, link: Arc<PeerLink>, own: NodeId, epoch: u64) -> Result<(), CloseReason> {
        if self.denied.contains(&link.peer.node) {
            return Err(CloseReason::Removed);
        }
        if epoch != self.epoch {
            return Err(CloseReason::Renewed);
        }
        let slot = self.slots.entry((link.peer.node, link.lane)).or_default();
        slot.links.retain(|old| old.is_open());
        for old in slot.links.iter().filter(|old| link.since.since(old.since) > SIMULTANEOUS) {
            // Check whether the old connection still works, because the peer may have been restarted. A restarted peer
            // responds to the probe with a reset or not at all, and the old connection is then given up.
            old.send_probe();
        }
        if slot.links.len() >= CONNECTIONS_PER_PEER_MAX {
            let oldest_unused =
                slot.links.iter().rposition(|old| !old.has_streams()).ok_or(CloseReason::Busy)?;
            slot.links.remove(oldest_unused).close(CloseReason::Replaced);
        }
        let newer_first = match slot.links.first() {
            None => true,
            Some(used) => prefer_newer(
                ConnectionOrigin { dialled: used.dialled, at: used.since },
                ConnectionOrigin { dialled: link.dialled, at: link.since },
                own < link.peer.node,
            ),
        };
        for payload in slot.waiting.drain(..) {
            link.send_datagram(&payload);
        }
        slot.failure = None;
        slot.links.insert(if newer_first { 0 } else { slot.links.len() }, link);
        slot.state.send_replace(DialState::Connected);
        Ok(())
    }

    /// Returns `true` if a caller waits for a connection to open a stream. Datagrams wait without a caller.
    pub fn is_awaited(&self, node: NodeId, lane: Lane) -> bool {
        self.slots.get(&(node, lane)).is_some_and(|slot| slot.state.receiver_count() > 0)
    }

    /// Records the result of a connection attempt that was started because of `ConnectStep::Dial`.
    pub fn dialled(&mut self, peer: Peer, lane: Lane, result: Result<(), TransportError>, now: Monotonic) {
        let Some(slot) = self.slots.get_mut(&(peer.node, lane)) else { return };
        slot.dialling = false;
        let Err(error) = result else { return };
        if slot.preferred().is_some() {
            // In the meantime, the peer has connected to this node, or has responded on an interrupted connection.
            slot.state.send_replace(DialState::Connected);
            return;
        }
        let mut backoff =
            slot.failure.as_ref().map_or(Backoff::new(PAUSE_MIN, PAUSE_MAX), |last| last.backoff);
        let pause = backoff.next_pause();
        slot.failure = Some(DialFailure {
            addr: peer.addr,
            error: error.clone(),
            late_error: None,
            at: now,
            pause,
            backoff,
        });
        slot.waiting.clear();
        slot.state.send_replace(DialState::Failed(error));
    }

    /// Records why an attempt has failed after its callers had stopped waiting.
    pub fn failed_late(&mut self, peer: Peer, lane: Lane, error: TransportError, epoch: u64) {
        if epoch == self.epoch
            && let Some(failure) = self.last_failure(peer, lane)
        {
            failure.late_error = Some(error);
        }
    }

    /// Returns the error from `failed_late`, unless a connection was established since.
    pub fn take_late_error(&mut self, peer: Peer, lane: Lane) -> Option<TransportError> {
        self.last_failure(peer, lane)?.late_error.take()
    }

    fn last_failure(&mut self, peer: Peer, lane: Lane) -> Option<&mut DialFailure> {
        self.slots.get_mut(&(peer.node, lane))?.failure.as_mut().filter(|failure| failure.addr == peer.addr)
    }

    /// Removes a closed connection.
    pub fn remove(&mut self, link: &Arc<PeerLink>) {
        if let Some(slot) = self.slots.get_mut(&(link.peer.node, link.lane)) {
            slot.links.retain(|other| !Arc::ptr_eq(other, link));
        }
        self.forget_unused(None);
    }

    /// Replaces the set of rejected nodes, and closes the connections to them.
    pub fn deny(&mut self, nodes: BTreeSet<NodeId>) {
        for link in self.links() {
            if nodes.contains(&link.peer.node) {
                link.close(CloseReason::Removed);
            }
        }
        self.denied = nodes;
    }

    /// Closes all connections, because the node ID, cluster or role in this node's certificate has changed. New
    /// connections present the new certificate.
    pub fn close_for_new_identity(&mut self) {
        self.epoch += 1;
        for link in self.links() {
            link.close(CloseReason::Renewed);
        }
        for slot in self.slots.values_mut() {
            slot.failure = None;
        }
    }

    /// Returns `true` if the node was removed from the cluster.
    pub fn is_denied(&self, node: NodeId) -> bool {
        self.denied.contains(&node)
    }

    /// Requests that all peers authenticate again. The connections stay usable in the meantime. If `invalidated` is
    /// set, the connection to a peer that cannot authenticate again is closed. Otherwise, its previous authentication
    /// remains valid until it expires.
    pub fn require_authentication(&mut self, invalidated: bool) {
        self.links().for_each(|link| link.request_proof(invalidated));
        self.proofs.clear();
    }

    /// Checks all connections, and closes those that are no longer needed, expired or unresponsive. Called at least
    /// once per second. Returns the peers that must be authenticated again now.
    pub fn tick(&mut self, now: Monotonic, wall: Timestamp) -> Vec<Peer> {
        let mut unproved = BTreeMap::new();
        for slot in self.slots.values() {
            let used = slot.preferred();
            for link in &slot.links {
                let is_surplus = used.is_some_and(|used| !Arc::ptr_eq(used, link));
                if link.unused_for(is_surplus) >= SURPLUS_UNUSED {
                    link.close(CloseReason::Replaced);
                }
                match link.proof_status(now, wall) {
                    ProofStatus::Valid => {}
                    // The peer of an interrupted connection may have another address by now.
                    ProofStatus::NeedsRenewal if link.is_usable() => {
                        unproved.insert(link.peer.node, link.addr());
                    }
                    ProofStatus::NeedsRenewal => {}
                    ProofStatus::Expired => link.close(CloseReason::Expired),
                }
                match link.check(SILENCE_MAX) {
                    LinkHealth::Responsive => {}
                    LinkHealth::NeedsProbe => link.send_probe(),
                    LinkHealth::Unresponsive => link.close(CloseReason::Unresponsive),
                    LinkHealth::Interrupted => {
                        link.set_aside();
                        link.send_probe();
                    }
                    LinkHealth::Idle => link.close(CloseReason::Idle),
                }
            }
        }
        self.forget_unused(Some(now));
        self.proofs.retain(|_, at| now.since(*at) < PROOF_RETRY);
        let mut due = Vec::new();
        for (node, addr) in unproved {
            if due.len() < PROOFS_MAX && !self.proofs.contains_key(&node) {
                self.proofs.insert(node, now);
                due.push(Peer { node, addr });
            }
        }
        due
    }

    /// Returns all connections to a peer.
    pub fn links_to(&self, node: NodeId) -> impl Iterator<Item = &Arc<PeerLink>> {
        [Lane::Control, Lane::Bulk, Lane::Mesh]
            .into_iter()
            .filter_map(move |lane| self.slots.get(&(node, lane)))
            .flat_map(|slot| slot.links.iter())
    }

    /// Returns the connection that is used for new streams to a peer.
    pub fn preferred(&self, node: NodeId, lane: Lane) -> Option<&Arc<PeerLink>> {
        self.slots.get(&(node, lane)).and_then(PeerLane::preferred)
    }

    fn links(&self) -> impl Iterator<Item = &Arc<PeerLink>> {
        self.slots.values().flat_map(|slot| slot.links.iter())
    }

    /// Removes the entries of peers that have neither a connection, nor a connection attempt in progress, nor a recent
    /// failure. Otherwise, nodes that come and go would use more and more memory. Without `now`, every failure counts
    /// as recent.
    fn forget_unused(&mut self, now: Option<Monotonic>) {
        self.slots.retain(|_, slot| {
            let paused = match (&slot.failure, now) {
                (Some(failure), Some(now)) if failure.late_error.is_some() => {
                    now.since(failure.at) < LATE_ERROR_KEPT
                }
                (Some(failure), Some(now)) => now.since(failure.at) < 10 * PAUSE_MAX,
                (Some(_), None) => true,
                (None, _) => false,
            };
            !slot.links.is_empty() || slot.dialling || paused
        });
    }
}

pub(super) fn unreachable(peer: Peer, reason: &str) -> TransportError {
    TransportError::Unreachable { node: peer.node, addr: peer.addr, reason: reason.into() }
}

/// Which node has opened a connection, and when it was established.
#[derive(Clone, Copy)]
struct ConnectionOrigin {
    dialled: bool,
    at: Monotonic,
}

/// Returns `true` if the newer one of two open connections to a peer must be used for new streams. Both nodes get the
/// same result.
fn prefer_newer(older: ConnectionOrigin, newer: ConnectionOrigin, own_is_smaller: bool) -> bool {
    let met = older.dialled != newer.dialled && newer.at.since(older.at) <= SIMULTANEOUS;
    !met || newer.dialled == own_is_smaller
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_connections_resolve_to_the_same_one_on_both_nodes() {
        let at = |milliseconds| Monotonic(Duration::from_millis(milliseconds));
        // Two nodes, one with a smaller and one with a larger ID, connect to each other. Each node may register the two
        // connections in a different order.
        for small_sees_its_own_first in [true, false] {
            for large_sees_its_own_first in [true, false] {
                let chosen_is_smalls = |own_first: bool, own_is_smaller: bool| {
                    let (older, newer) = (own_first, !own_first); // `true` if this node has opened the connection
                    let newer_wins = prefer_newer(
                        ConnectionOrigin { dialled: older, at: at(0) },
                        ConnectionOrigin { dialled: newer, at: at(5) },
                        own_is_smaller,
                    );
                    let dialled_by_us = if newer_wins { newer } else { older };
                    dialled_by_us == own_is_smaller
                };
                assert!(chosen_is_smalls(small_sees_its_own_first, true));
                assert!(chosen_is_smalls(large_sees_its_own_first, false));
            }
        }
    }

    #[test]
    fn newer_connection_is_preferred_if_not_simultaneous() {
        let made =
            |dialled, seconds| ConnectionOrigin { dialled, at: Monotonic(Duration::from_secs(seconds)) };
        for own_is_smaller in [true, false] {
            assert!(prefer_newer(made(true, 0), made(false, 9), own_is_smaller));
            assert!(prefer_newer(made(false, 0), made(true, 9), own_is_smaller));
            assert!(prefer_newer(made(false, 0), made(false, 1), own_is_smaller));
        }
    }
}
