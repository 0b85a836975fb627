//! In-process transport for tests: nodes are connected by a `MemoryNetwork`, which can delay and drop packets and
//! interrupt connections.
//!
//! The behaviour is reproducible from a seed and tokio's clock, which can be paused. It gives the same guarantees as
//! `quic`, but does not simulate handshakes, flow control windows and individual packets, because callers cannot
//! observe them.

mod pipe;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use model::limits::{DATAGRAM_ARRIVALS_MAX, GOSSIP_DATAGRAM_BYTES_MAX, STREAM_ARRIVALS_MAX};
use model::object::{NodeId, NodeRole};
use model::random::{Random, SeededRandom};
use system::shutdown::BackgroundTasks;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use self::pipe::MemoryPipe;
use super::{
    Datagram, IncomingQueues, IncomingStream, Peer, PeerIdentity, StreamKind, Transport, TransportError,
    TransportStream,
};

/// How long opening a stream in the simulated network waits for a node that does not respond.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(1);
/// Simulated time, in addition to a round trip, until lost stream data is sent again.
const RESEND_AFTER: Duration = Duration::from_millis(50);
/// Maximum number of times in a row that the simulated network loses the same stream data.
const RESENDS_MAX: u32 = 8;
/// Maximum number of datagrams in transit in the whole simulated network. Further datagrams are lost.
const DATAGRAMS_UNDER_WAY_MAX: usize = 65_536;

/// Delay and packet loss of the simulated network between two nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkQuality {
    /// Minimum delay of each packet.
    pub delay: Duration,
    /// Maximum additional delay. The actual value is random and uniformly distributed.
    pub jitter: Duration,
    /// Fraction of lost packets, from 0 to 1. Streams resend lost data, which takes longer.
    pub loss: f64,
}

/// A simulated network that connects all nodes. Clones refer to the same network.
#[derive(Clone)]
pub struct MemoryNetwork(Arc<MemoryNetworkShared>);

/// State that all handles of a simulated network share.
struct MemoryNetworkShared {
    state: Mutex<MemoryNetworkState>,
    /// Changes whenever the network changes, so that callers that wait for a connection try again.
    changes: watch::Sender<u64>,
}

/// Nodes, faults and streams of a simulated network.
struct MemoryNetworkState {
    random: SeededRandom,
    /// Connected nodes by address. Drop a removed node only after unlocking the state: its queue can still contain
    /// streams, and dropping a stream locks the state.
    nodes: BTreeMap<SocketAddr, ConnectedNode>,
    /// Delay and loss between nodes that have no entry in `qualities`.
    quality: LinkQuality,
    /// Delay and loss from one node to another. Overrides `quality`.
    qualities: BTreeMap<(NodeId, NodeId), LinkQuality>,
    /// Pairs of nodes between which nothing is transmitted, in one direction: from the first to the second.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Nodes that are disconnected from all others.
    isolated: BTreeSet<NodeId>,
    /// Both directions of all open streams. Faults also affect these streams, not only new ones.
    pipes: Vec<PipeEntry>,
    /// Number of delayed datagrams in transit.
    under_way: usize,
    /// Total number of joins of all nodes. A node that joins gets the new total as its `instance`, which distinguishes
    /// it from earlier nodes at the same address.
    instances: u64,
}

/// A node that is connected to the simulated network.
#[derive(Clone)]
struct ConnectedNode {
    instance: u64,
    identity: PeerIdentity,
    denied: BTreeSet<NodeId>,
    streams: mpsc::Sender<IncomingStream>,
    datagrams: mpsc::Sender<Datagram>,
}

/// One direction of an open stream, with the nodes that it connects.
struct PipeEntry {
    from: NodeId,
    to: NodeId,
    pipe: Weak<MemoryPipe>,
}

/// A node's connection to the simulated network. Dropping it disconnects the node and ends its streams.
pub struct MemoryTransport {
    network: MemoryNetwork,
    addr: SocketAddr,
    instance: u64,
    tasks: BackgroundTasks,
}

impl MemoryNetwork {
    /// Creates a network without nodes. The seed determines random delays and losses.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(MemoryNetworkShared {
            state: Mutex::new(MemoryNetworkState {
                random: SeededRandom::new(seed, "network"),
                nodes: BTreeMap::new(),
                quality: LinkQuality::default(),
                qualities: BTreeMap::new(),
                cut: BTreeSet::new(),
                isolated: BTreeSet::new(),
                pipes: Vec::new(),
                under_way: 0,
                instances: 0,
            }),
            changes: watch::channel(0).0,
        }))
    }

    /// Connects a node to the simulated network, and breaks the streams that are still open from an earlier start of
    /// the same node. Replaces any node at the same address.
    pub fn join(
        &self,
        identity: PeerIdentity,
        addr: SocketAddr,
        tasks: &BackgroundTasks,
    ) -> (Arc<MemoryTransport>, IncomingQueues) {
        let (streams, stream_arrivals) = mpsc::channel(STREAM_ARRIVALS_MAX);
        let (datagrams, datagram_arrivals) = mpsc::channel(DATAGRAM_ARRIVALS_MAX);
        let mut state = self.state();
        state.break_pipes(io::ErrorKind::ConnectionReset, |from, to| {
            from == identity.node || to == identity.node
        });
        state.instances += 1;
        let instance = state.instances;
        let plugged = ConnectedNode { instance, identity, denied: BTreeSet::new(), streams, datagrams };
        let replaced = state.nodes.insert(addr, plugged);
        drop(state);
        drop(replaced); // see `MemoryNetworkState::nodes`
        self.changed();
        let transport = MemoryTransport { network: self.clone(), addr, instance, tasks: tasks.child() };
        (Arc::new(transport), IncomingQueues { streams: stream_arrivals, datagrams: datagram_arrivals })
    }

    /// Simulates that the process of a node is killed: disconnects the node without notifying its peers. They notice it
    /// by a timeout, or when the node returns.
    pub fn kill(&self, node: NodeId) {
        let mut state = self.state();
        let (killed, others) = std::mem::take(&mut state.nodes)
            .into_iter()
            .partition(|(_, plugged)| plugged.identity.node == node);
        state.nodes = others;
        state.each_pipe(|from, to, pipe| {
            if from == node || to == node {
                pipe.kill();
            }
        });
        drop(state);
        drop::<BTreeMap<_, _>>(killed); // see `MemoryNetworkState::nodes`
    }

    /// Sets the simulated delay and loss between all nodes without a setting from `set_link_quality`.
    pub fn set_quality(&self, quality: LinkQuality) {
        self.state().quality = quality;
    }

    /// Sets the simulated delay and loss from one node to another.
    pub fn set_link_quality(&self, from: NodeId, to: NodeId, quality: LinkQuality) {
        self.state().qualities.insert((from, to), quality);
    }

    /// Simulates a network partition: interrupts all connections between nodes of different groups. Nodes that are in
    /// no group keep all of their connections.
    pub fn partition(&self, groups: &[&[NodeId]]) {
        self.change(|state| {
            for (index, group) in groups.iter().enumerate() {
                for other in groups.iter().skip(index + 1) {
                    for near in *group {
                        for far in *other {
                            state.cut.insert((*near, *far));
                            state.cut.insert((*far, *near));
                        }
                    }
                }
            }
        });
    }

    /// Simulates a fault in one direction: interrupts the connection from one node to another, but not the opposite
    /// direction.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.change(|state| {
            state.cut.insert((from, to));
        });
    }

    /// Simulates that a node loses its network: disconnects it from all others, or connects it again.
    pub fn isolate(&self, node: NodeId, isolated: bool) {
        self.change(|state| {
            if isolated {
                state.isolated.insert(node);
            } else {
                state.isolated.remove(&node);
            }
        });
    }

    /// Removes all interruptions that `partition`, `cut` and `isolate` have caused. Delays and losses remain.
    pub fn heal(&self) {
        self.change(|state| {
            state.cut.clear();
            state.isolated.clear();
        });
    }

    /// Opens a join stream through the simulated network, like a new node that has no certificate yet.
    pub async fn open_join(&self, addr: SocketAddr) -> io::Result<TransportStream> {
        let Some(target) = self.state().nodes.get(&addr).cloned() else {
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        // A client without a certificate has no node ID. It gets the default ID, which no node has. Faults that were
        // set for a pair of nodes therefore never affect the client.
        let stranger = NodeId::default();
        let (near, far, _) = self.stream(stranger, target.identity.node);
        let incoming = IncomingStream { from: None, addr, kind: StreamKind::Join, stream: far };
        target.streams.send(incoming).await.map_err(|_| io::ErrorKind::ConnectionReset)?;
        Ok(near)
    }

    fn state(&self) -> MutexGuard<'_, MemoryNetworkState> {
        self.0.state.lock().expect("no holder panics")
    }

    /// Notifies callers that wait for a connection.
    fn changed(&self) {
        self.0.changes.send_modify(|count| *count += 1);
    }

    /// Changes the simulated faults, and applies them to open streams.
    fn change(&self, change: impl FnOnce(&mut MemoryNetworkState)) {
        let mut state = self.state();
        change(&mut state);
        let mut blocks = Vec::new();
        state.each_pipe(|from, to, pipe| blocks.push((from, to, pipe)));
        for (from, to, pipe) in blocks {
            pipe.set_blocked(state.is_cut(from, to));
        }
        drop(state);
        self.changed();
    }

    /// Creates a stream between two nodes. Returns both ends, and a handle for each direction, with which the caller
    /// can break the stream.
    fn stream(&self, near: NodeId, far: NodeId) -> (TransportStream, TransportStream, [Arc<MemoryPipe>; 2]) {
        let (near_send, far_recv, there) = self.pipe(near, far);
        let (far_send, near_recv, back) = self.pipe(far, near);
        let near = TransportStream { send: Box::new(near_send), recv: Box::new(near_recv) };
        let far = TransportStream { send: Box::new(far_send), recv: Box::new(far_recv) };
        (near, far, [there, back])
    }

    /// Creates one direction of a simulated stream, from the node `from` to the node `to`.
    fn pipe(
        &self,
        from: NodeId,
        to: NodeId,
    ) -> (pipe::MemoryPipeWriter, pipe::MemoryPipeReader, Arc<MemoryPipe>) {
        let wires = Arc::downgrade(&self.0);
        let arrival = Box::new(move || {
            let now = Instant::now();
            match wires.upgrade() {
                Some(wires) => now + wires.state.lock().expect("no holder panics").stream_delay(from, to),
                None => now,
            }
        });
        let (writer, reader, pipe) = MemoryPipe::create(arrival);
        let mut state = self.state();
        pipe.set_blocked(state.is_cut(from, to));
        if state.pipes.len() == state.pipes.capacity() {
            state.pipes.retain(|entry| entry.pipe.strong_count() > 0);
        }
        state.pipes.push(PipeEntry { from, to, pipe: Arc::downgrade(&pipe) });
        (writer, reader, pipe)
    }
}

impl MemoryNetworkState {
    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cut.contains(&(from, to)) || self.isolated.contains(&from) || self.isolated.contains(&to)
    }

    fn quality(&self, from: NodeId, to: NodeId) -> LinkQuality {
        self.qualities.get(&(from, to)).copied().unwrap_or(self.quality)
    }

    fn is_lost(&mut self, quality: LinkQuality) -> bool {
        quality.loss > 0.0 && self.random.fraction() < quality.loss
    }

    fn delay(&mut self, quality: LinkQuality) -> Duration {
        match quality.jitter {
            Duration::ZERO => quality.delay,
            jitter => quality.delay + jitter.mul_f64(self.random.fraction()),
        }
    }

    /// Returns the delay of stream data, including the time for resending lost data.
    fn stream_delay(&mut self, from: NodeId, to: NodeId) -> Duration {
        let quality = self.quality(from, to);
        let mut delay = self.delay(quality);
        for _ in 0..RESENDS_MAX {
            if !self.is_lost(quality) {
                break;
            }
            delay += 2 * quality.delay + RESEND_AFTER;
        }
        delay
    }

    /// Calls a function for each direction of the open streams, and removes the entries of closed streams.
    fn each_pipe(&mut self, mut each: impl FnMut(NodeId, NodeId, Arc<MemoryPipe>)) {
        self.pipes.retain(|entry| match entry.pipe.upgrade() {
            Some(pipe) => {
                each(entry.from, entry.to, pipe);
                true
            }
            None => false,
        });
    }

    /// Breaks the directions of open streams for which `chosen(from, to)` returns `true`. Both ends get an error of
    /// this kind.
    fn break_pipes(&mut self, kind: io::ErrorKind, chosen: impl Fn(NodeId, NodeId) -> bool) {
        self.each_pipe(|from, to, pipe| {
            if chosen(from, to) {
                pipe.break_with(kind);
            }
        });
    }

    fn find(&self, node: NodeId) -> Option<&ConnectedNode> {
        self.nodes.values().find(|plugged| plugged.identity.node == node)
    }
}

impl MemoryTransport {
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// Simulates the promotion or demotion of the node. Breaks its open streams, because they were permitted for the
    /// previous role.
    pub fn set_role(&self, role: NodeRole) {
        let mut state = self.network.state();
        let Some(plugged) =
            state.nodes.get_mut(&self.addr).filter(|plugged| plugged.instance == self.instance)
        else {
            return;
        };
        plugged.identity.role = role;
        let node = plugged.identity.node;
        state.break_pipes(io::ErrorKind::ConnectionAborted, |from, to| from == node || to == node);
    }

    /// Returns this node's entry in the network, or `None` if the node was disconnected or replaced.
    fn own(&self, state: &MemoryNetworkState) -> Option<ConnectedNode> {
        state.nodes.get(&self.addr).filter(|plugged| plugged.instance == self.instance).cloned()
    }

    /// Returns this node and the node at the address of `peer`. Returns `None` if there is no node at this address, or
    /// if the network between the two nodes is interrupted, so that a later attempt can succeed. Returns an error if a
    /// retry would be useless, for example because `peer` was removed from the cluster.
    fn target(&self, peer: Peer) -> Result<Option<(ConnectedNode, ConnectedNode)>, TransportError> {
        let Peer { node, addr } = peer;
        let state = self.network.state();
        let own = self.own(&state).filter(|_| !self.tasks.is_stopping()).ok_or(TransportError::Closed)?;
        let unreachable = |reason: &str| TransportError::Unreachable { node, addr, reason: reason.into() };
        if own.denied.contains(&node) {
            return Err(unreachable("the node was removed from the cluster"));
        }
        if node == own.identity.node {
            return Err(unreachable("this is the node itself"));
        }
        let Some(target) = state.nodes.get(&addr) else { return Ok(None) };
        let near = own.identity.node;
        let far = target.identity.node;
        if state.is_cut(near, far) || state.is_cut(far, near) {
            return Ok(None);
        }
        if far != node {
            return Err(TransportError::WrongNode { expected: node, found: far, addr });
        }
        let refused = |reason: &str| TransportError::Refused { node, addr, reason: reason.into() };
        if target.denied.contains(&near) {
            return Err(match target.identity.role {
                NodeRole::Manager => TransportError::Removed { node, addr },
                NodeRole::Worker => refused("the node was removed from the cluster"),
            });
        }
        if target.identity.cluster != own.identity.cluster {
            return Err(refused("the certificate belongs to another cluster"));
        }
        Ok(Some((own, target.clone())))
    }
}

impl Transport for MemoryTransport {
    fn open(&self, peer: Peer, kind: StreamKind) -> BoxFuture<'_, Result<TransportStream, TransportError>> {
        Box::pin(async move {
            let give_up = Instant::now() + CONNECT_TIME_MAX;
            let no_answer = || TransportError::Unreachable {
                node: peer.node,
                addr: peer.addr,
                reason: "no answer".into(),
            };
            let mut changes = self.network.0.changes.subscribe();
            let (own, target) = loop {
                if let Some(found) = self.target(peer)? {
                    break found;
                }
                // `changed` cannot fail, because this handle keeps the network alive.
                tokio::select! {
                    _ = changes.changed() => {}
                    () = self.tasks.stopping() => return Err(TransportError::Closed),
                    () = sleep_until(give_up) => return Err(no_answer()),
                }
            };
            if !kind.can_be_accepted_by(target.identity.role) {
                return Err(TransportError::NotManager { node: peer.node, addr: peer.addr });
            }
            let (near, far, pipes) = self.network.stream(own.identity.node, target.identity.node);
            if kind.can_be_opened_by(Some(own.identity.role)) {
                let place = timeout_at(give_up, target.streams.reserve()).await;
                let place = place.ok().and_then(Result::ok).ok_or_else(no_answer)?;
                place.send(IncomingStream { from: Some(own.identity), addr: self.addr, kind, stream: far });
            } else {
                pipes.iter().for_each(|pipe| pipe.break_with(io::ErrorKind::ConnectionReset));
            }
            Ok(near)
        })
    }

    fn datagram(&self, peer: Peer, payload: Bytes) {
        let Ok(Some((own, target))) = self.target(peer) else { return };
        let near = own.identity.node;
        let far = target.identity.node;
        let mut state = self.network.state();
        let quality = state.quality(near, far);
        if payload.len() > GOSSIP_DATAGRAM_BYTES_MAX
            || state.is_lost(quality)
            || state.under_way >= DATAGRAMS_UNDER_WAY_MAX
        {
            return;
        }
        let delay = state.delay(quality);
        let datagram = Datagram { from: own.identity, addr: self.addr, payload };
        if delay.is_zero() {
            // If the queue is full, the datagram is dropped, as the `Transport` trait documents.
            let _ = target.datagrams.try_send(datagram);
            return;
        }
        state.under_way += 1;
        drop(state);
        let network = self.network.clone();
        let addr = peer.addr;
        let due = Instant::now() + delay;
        // The background task does not belong to the sending node, because a datagram in transit arrives even if the
        // sender has stopped.
        BackgroundTasks::new().spawn(async move {
            sleep_until(due).await;
            let mut state = network.state();
            state.under_way -= 1;
            let arrived = state.nodes.get(&addr).filter(|now| now.instance == target.instance);
            if let Some(target) = arrived.filter(|_| !state.is_cut(near, far)) {
                let _ = target.datagrams.try_send(datagram);
            }
        });
    }

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        let state = self.network.state();
        let near = self.own(&state)?.identity.node;
        let far = state.find(node)?.identity.node;
        let cut = state.is_cut(near, far) || state.is_cut(far, near);
        (!cut).then(|| state.quality(near, far).delay + state.quality(far, near).delay)
    }

    fn deny(&self, nodes: BTreeSet<NodeId>) {
        let mut state = self.network.state();
        let Some(own) = self.own(&state).map(|own| own.identity.node) else { return };
        state.break_pipes(io::ErrorKind::ConnectionAborted, |from, to| {
            (from == own && nodes.contains(&to)) || (to == own && nodes.contains(&from))
        });
        if let Some(plugged) = state.nodes.get_mut(&self.addr) {
            plugged.denied = nodes;
        }
    }

    fn suspect(&self, node: NodeId) {
        let mut state = self.network.state();
        let Some(own) = self.own(&state).map(|own| own.identity.node) else { return };
        state.each_pipe(|from, to, pipe| {
            let between = (from == own && to == node) || (from == node && to == own);
            if between && pipe.is_blocked() {
                pipe.break_with(io::ErrorKind::TimedOut);
            }
        });
    }
}

impl Drop for MemoryTransport {
    fn drop(&mut self) {
        self.tasks.token().cancel();
        let mut state = self.network.state();
        if let Some(own) = self.own(&state).map(|own| own.identity.node) {
            let removed = state.nodes.remove(&self.addr);
            state.break_pipes(io::ErrorKind::ConnectionAborted, |from, to| from == own || to == own);
            drop(state);
            drop(removed); // see `MemoryNetworkState::nodes`
        }
    }
}
