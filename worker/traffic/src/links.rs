//! Shared TLS connections to the traffic processes of other nodes: one for each node and thread.
//!
//! A link is opened for the first client, and closed when it is idle. If it cannot be opened, clients use the QUIC
//! connection of the daemons instead. A *retired* link takes no new clients, and ends with its last one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use model::identity::TrafficIdentity;
use model::object::NodeId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::debug;
use transport::mux::{Mux, MuxLane, MuxRole};
use transport::tls::TlsIo;
use transport::traffic_tls::{LinkPurpose, TrafficTls};
use transport::{Peer, TransportStream};

use super::TrafficState;
use super::orders::NodeAddress;

/// Maximum time for opening a link.
pub const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// How long clients wait for a new link before they use the connection of the daemons.
const FALLBACK_AFTER: Duration = Duration::from_secs(1);
/// Pause after a failed attempt to open a link.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long after a failed attempt clients use the connection of the daemons without waiting for the next attempt.
const FAILURE_MEMORY: Duration = Duration::from_secs(10);
/// A link without clients is closed after one to two times this duration.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// Number of consecutive failed attempts after which a node that responds over QUIC counts as blocked.
const BLOCKED_FAILURES_MIN: u32 = 2;

pub struct NodeLinks {
    links_per_node: usize,
    table: Mutex<LinkTable>,
}

#[derive(Default)]
struct LinkTable {
    identity: Option<(TrafficIdentity, TrafficTls)>,
    nodes: BTreeMap<NodeId, NodeAddress>,
    access: NodeAccess,
    /// All open links in both directions, by their peer and number.
    open: BTreeMap<(NodeId, u64), OpenLink>,
    /// The links for new clients, by node and thread.
    outgoing: BTreeMap<(NodeId, usize), watch::Sender<OutgoingLink>>,
    turn: usize,
    /// Nodes that have responded over QUIC since their last link.
    reached_over_quic: BTreeSet<NodeId>,
    /// Nodes that have not responded to a client since the daemon has last asked for them.
    suspects: BTreeSet<NodeId>,
}

#[derive(Default)]
pub struct NodeAccess {
    pub denied: BTreeSet<NodeId>,
    pub is_cut: bool,
}

#[derive(Clone)]
pub struct OpenLink {
    pub mux: Mux,
    /// Cancelled when the link must be retired.
    pub outdated: CancellationToken,
}

#[derive(Clone, Default)]
struct OutgoingLink {
    link: Option<OpenLink>,
    /// Start of the attempt that is in progress.
    connecting_since: Option<Instant>,
    retry_at: Option<Instant>,
    failures: u32,
}

impl NodeAccess {
    fn permits(&self, node: NodeId) -> bool {
        !self.is_cut && !self.denied.contains(&node)
    }
}

impl NodeLinks {
    pub fn new(links_per_node: usize) -> Self {
        Self { links_per_node, table: Mutex::default() }
    }

    /// Uses `identity` for new links. Retires the open links if the node's certificate or roots have changed.
    pub fn set_identity(&self, identity: TrafficIdentity) -> io::Result<()> {
        let tls = TrafficTls::new(&identity)?;
        let before = self.lock().identity.replace((identity.clone(), tls));
        if before.is_some_and(|(before, _)| !before.has_same_origin(&identity)) {
            self.retire_all();
        }
        Ok(())
    }

    pub fn set_nodes(&self, nodes: Vec<(NodeId, NodeAddress)>) {
        let mut table = self.lock();
        for (node, address) in nodes {
            if table.nodes.insert(node, address).is_some_and(|before| before.addr != address.addr) {
                table.open.range((node, 0)..=(node, u64::MAX)).for_each(|(_, link)| link.outdated.cancel());
            }
        }
    }

    /// Changes which nodes may have links, and closes the links of all others.
    pub fn restrict(&self, change: impl FnOnce(&mut NodeAccess)) {
        let LinkTable { access, open, outgoing, nodes, reached_over_quic, .. } = &mut *self.lock();
        change(access);
        open.iter().filter(|((node, _), _)| !access.permits(*node)).for_each(|(_, link)| link.mux.close());
        nodes.retain(|node, _| !access.denied.contains(node));
        outgoing.retain(|(node, _), _| access.permits(*node));
        reached_over_quic.retain(|node| access.permits(*node));
    }

    pub fn retire_all(&self) {
        self.lock().open.values().for_each(|link| link.outdated.cancel());
    }

    pub fn is_empty(&self) -> bool {
        self.lock().open.is_empty()
    }

    pub fn is_alive(&self, node: NodeId) -> bool {
        self.lock().nodes.get(&node).is_some_and(|known| known.is_alive)
    }

    /// Returns the nodes that gossip considers dead.
    pub fn silent_nodes(&self) -> BTreeSet<NodeId> {
        self.lock().nodes.iter().filter(|(_, known)| !known.is_alive).map(|(node, _)| *node).collect()
    }

    pub fn has_node_at(&self, address: std::net::IpAddr) -> bool {
        self.lock().nodes.values().any(|known| known.addr.ip() == address)
    }

    pub fn permits(&self, node: NodeId) -> bool {
        self.lock().access.permits(node)
    }

    pub fn tls(&self) -> Option<TrafficTls> {
        self.lock().identity.as_ref().map(|(_, tls)| tls.clone())
    }

    pub fn find(&self, key: (NodeId, u64)) -> Option<OpenLink> {
        self.lock().open.get(&key).cloned()
    }

    /// Adds a link. Returns `None` if the node may not have links, or already has `links_max` or one with this number.
    pub fn add(&self, key: (NodeId, u64), role: MuxRole, links_max: usize) -> Option<OpenLink> {
        let mut table = self.lock();
        let of_node = table.open.range((key.0, 0)..=(key.0, u64::MAX)).count();
        if !table.access.permits(key.0) || table.open.contains_key(&key) || of_node >= links_max {
            return None;
        }
        let link = OpenLink { mux: Mux::new(role), outdated: CancellationToken::new() };
        table.open.insert(key, link.clone());
        Some(link)
    }

    /// Runs the main lane of a link until the link ends, and then removes the link.
    pub async fn run(&self, key: (NodeId, u64), link: &OpenLink, io: io::Result<Box<dyn TlsIo>>) {
        let retiring = async {
            link.outdated.cancelled().await;
            link.mux.retire();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            ended = async { link.mux.run(MuxLane::Main, io?).await } => {
                debug!(node.id = %key.0, error = ?ended.err(), "link closed");
            }
            () = retiring => {}
        }
        link.mux.close();
        self.lock().open.remove(&key);
    }

    pub fn suspect(&self, node: NodeId) {
        self.lock().suspects.insert(node);
    }

    pub fn take_suspects(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.lock().suspects)
    }

    pub fn record_quic_response(&self, node: NodeId) {
        self.lock().reached_over_quic.insert(node);
    }

    fn lock(&self) -> MutexGuard<'_, LinkTable> {
        self.table.lock().expect("no holder panics")
    }
}

impl TrafficState {
    /// Opens a stream to the traffic process of a node. Returns `None` if there is no link to the node.
    pub async fn open_stream(self: &Arc<Self>, node: NodeId) -> Option<(TransportStream, OpenLink)> {
        let open = |state: &OutgoingLink| {
            state.link.as_ref().and_then(|link| Some((link.mux.open()?, link.clone())))
        };
        let (thread, outgoing) = {
            let mut table = self.links.lock();
            if !table.access.permits(node) {
                return None;
            }
            table.turn = (table.turn + 1) % self.links.links_per_node;
            let thread = table.turn;
            (thread, table.outgoing.entry((node, thread)).or_default().clone())
        };
        let opened = open(&outgoing.borrow());
        if opened.is_some() {
            return opened;
        }
        let has_just_failed = outgoing.borrow().retry_at.is_some_and(|at| at.elapsed() < FAILURE_MEMORY);
        self.begin_link(node, thread);
        let mut outgoing = outgoing.subscribe();
        let connecting_since = outgoing.borrow().connecting_since;
        let wait = match (self.daemon.relay(), has_just_failed) {
            (None, _) => HANDSHAKE_TIME_MAX,
            (Some(_), false) => FALLBACK_AFTER,
            (Some(_), true) => Duration::ZERO,
        };
        let deadline = connecting_since.unwrap_or_else(Instant::now) + wait;
        let state = timeout_at(deadline, outgoing.wait_for(|state| state.connecting_since.is_none())).await;
        open(&*state.ok()?.ok()?)
    }

    /// Returns the nodes that only respond over QUIC. Also tries to open links to them, so that the next result is
    /// correct even if no client needs them.
    pub(crate) fn check_blocked_nodes(self: &Arc<Self>) -> Vec<SocketAddr> {
        let reached: Vec<NodeId> = self.links.lock().reached_over_quic.iter().copied().collect();
        let blocked = |node: NodeId| {
            let table = self.links.lock();
            let known = table.nodes.get(&node).copied().filter(|known| known.is_alive)?;
            let failures = table.outgoing.get(&(node, 0)).map_or(0, |outgoing| outgoing.borrow().failures);
            drop(table);
            self.begin_link(node, 0);
            (failures >= BLOCKED_FAILURES_MIN).then_some(known.addr)
        };
        reached.into_iter().filter_map(blocked).collect()
    }

    /// Starts to open a link in the background, unless an attempt is in progress or has just failed.
    fn begin_link(self: &Arc<Self>, node: NodeId, thread: usize) {
        let mut table = self.links.lock();
        let (Some((_, tls)), Some(known)) = (&table.identity, table.nodes.get(&node)) else { return };
        let tls = tls.clone();
        let peer = Peer { node, addr: known.addr };
        let now = Instant::now();
        let outgoing = table.outgoing.entry((node, thread)).or_default().clone();
        let is_due = outgoing.send_if_modified(|state| {
            let is_due = state.connecting_since.is_none() && state.retry_at.is_none_or(|at| now >= at);
            state.connecting_since = if is_due { Some(now) } else { state.connecting_since };
            is_due
        });
        if is_due {
            self.tasks.spawn_until_stopped(self.clone().run_outgoing(tls, peer, outgoing));
        }
    }

    async fn run_outgoing(
        self: Arc<Self>,
        tls: TrafficTls,
        peer: Peer,
        outgoing: watch::Sender<OutgoingLink>,
    ) {
        let key = (peer.node, self.random.lock().expect("no holder panics").next_u64());
        let connect = async |purpose| {
            let connected = timeout(HANDSHAKE_TIME_MAX, tls.connect(peer, purpose)).await;
            let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            connected.inspect_err(|error| debug!(node.id = %peer.node, %error, "cannot open a link")).ok()
        };
        let io = connect(LinkPurpose::Main(key.1)).await;
        let opened = io.and_then(|io| Some((io, self.links.add(key, MuxRole::Client, usize::MAX)?)));
        let Some((io, link)) = opened else {
            let failures = outgoing.borrow().failures + 1;
            let retry_at = Some(Instant::now() + RETRY_PAUSE);
            outgoing.send_replace(OutgoingLink { failures, retry_at, ..OutgoingLink::default() });
            return;
        };
        self.links.lock().reached_over_quic.remove(&peer.node);
        outgoing.send_replace(OutgoingLink { link: Some(link.clone()), ..OutgoingLink::default() });
        let bulk = async {
            link.mux.wants_bulk().await;
            // Without the second connection, large transfers stay on the first one.
            if let Some(io) = connect(LinkPurpose::Bulk(key.1)).await {
                let _ = link.mux.run(MuxLane::Bulk, io).await; // an error also ends the main lane
            }
        };
        let idle = async {
            let mut received = None;
            while received.replace(link.mux.received_frames()) != received || link.mux.open_streams() > 0 {
                sleep(IDLE_TIME).await;
            }
            link.outdated.cancel();
        };
        tokio::select! {
            () = self.links.run(key, &link, Ok(io)) => {}
            _ = async { tokio::join!(bulk, idle, std::future::pending::<()>()) } => {}
        }
    }
}
