//! Transport over QUIC. Each node uses one UDP port, and has one connection to a peer for each `Lane` in use.
//!
//! - `tls`: certificate checks and connection limits. `close`: reasons why connections are closed. `socket`: the UDP
//!   socket, with simulated faults.
//! - `dial`, `accept`: open and accept connections. `admission`: limits the time for handshakes.
//! - `link`: one connection. `peers`: selects the connection to use.
//! - `proof`: verifies the identity of peers, and repeats this so that connections outlive their certificates.
//! - `join`: requests of a node that has no certificate yet.
//!
//! Nothing is sent on an unused connection, so it closes after `idle_time_max` at the latest. While a stream is open but
//! nothing is received, a probe is sent every one or two seconds. A connection with an open stream therefore stays open
//! while the peer is alive, and closes soon after the peer fails. Only the streams of tasks wait for `MESH_SILENCE_MAX`.

mod accept;
mod admission;
mod close;
mod dial;
pub mod join;
mod link;
mod peers;
mod proof;
mod socket;
pub(super) mod tls;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Duration;

use aws_lc_rs::hmac;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use model::identity::NodeIdentity;
use model::limits::{
    CONNECTION_IDLE_TIME_MAX, DATAGRAM_ARRIVALS_MAX, GOSSIP_DATAGRAM_BYTES_MAX, STREAM_ARRIVALS_MAX,
};
use model::object::{ClusterId, NodeId};
use model::random::{Random, SystemRandom};
use model::time::Clock;
use quinn::{Runtime, TokioRuntime};
use system::shutdown::BackgroundTasks;
use tokio::sync::{Notify, mpsc};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::debug;

use self::admission::HandshakeAdmission;
use self::close::CloseReason;
use self::link::PeerLink;
use self::peers::{ConnectStep, DialState, Peers, unreachable};
use self::socket::FaultySocket;
use self::tls::{SharedKeyLookup, TlsConfigs};
use super::{
    Datagram, IncomingQueues, IncomingStream, Lane, Peer, StreamKind, Transport, TransportError,
    TransportStream,
};
pub use proof::KnownKeyLookup;
pub use socket::TransportFaults;
pub use tls::TlsError;

/// Interval at which all connections are checked.
const TICK: Duration = Duration::from_secs(1);
/// Maximum time that a stopping transport waits until its close messages are sent.
const GOODBYE: Duration = Duration::from_millis(200);
/// Minimum time between two stateless resets. After a restart, a node responds with a reset to packets of connections
/// that it no longer knows.
const RESET_INTERVAL: Duration = Duration::from_millis(1);

/// Address and timeouts of the QUIC transport.
#[derive(Clone, Debug)]
pub struct QuicSettings {
    /// UDP address on which the node listens.
    pub listen: SocketAddr,
    /// How long callers wait for a new connection, in addition to the known delay of the network. A slower handshake
    /// continues, and serves later callers.
    pub connect_wait: Duration,
    /// How long a suspected peer can be silent before new streams to it use another connection.
    pub suspect_silence: Duration,
    /// Time after which an unused connection is closed, except on `Lane::Mesh`. The value of the node that has opened it
    /// applies.
    pub idle_time_max: Duration,
}

impl QuicSettings {
    /// Creates QUIC transport settings with timeouts for nodes in the same local network.
    pub fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            connect_wait: Duration::from_secs(1),
            suspect_silence: Duration::from_millis(300),
            idle_time_max: CONNECTION_IDLE_TIME_MAX,
        }
    }
}

/// Why the QUIC transport could not be started or reconfigured.
#[derive(Debug, thiserror::Error)]
pub enum QuicError {
    #[error("udp address {addr} is already in use")]
    AddressInUse { addr: SocketAddr },
    #[error("cannot listen on udp address {addr}")]
    Listen {
        addr: SocketAddr,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The `Transport` implementation over QUIC. Dropping it ends all connections without telling the peers the reason. Use
/// `stop` for an orderly shutdown.
pub struct QuicTransport {
    shared: Arc<QuicShared>,
    local_addr: SocketAddr,
    faults: TransportFaults,
}

/// State that all background tasks of one transport share.
struct QuicShared {
    settings: QuicSettings,
    endpoint: quinn::Endpoint,
    clock: Arc<dyn Clock>,
    tasks: BackgroundTasks,
    current: RwLock<CurrentIdentity>,
    key_lookup: SharedKeyLookup,
    /// Triggers an immediate check of all connections.
    check_now: Notify,
    peers: Mutex<Peers>,
    admission: Mutex<HandshakeAdmission>,
    streams: mpsc::Sender<IncomingStream>,
    datagrams: mpsc::Sender<Datagram>,
}

/// Current identity of this node, and the TLS configurations for it.
struct CurrentIdentity {
    identity: NodeIdentity,
    configs: TlsConfigs,
}

impl QuicTransport {
    /// Starts to listen immediately. The background tasks end when `tasks` stops. `stop` ends them earlier and notifies
    /// the peers.
    pub fn start(
        settings: QuicSettings,
        identity: NodeIdentity,
        tasks: &BackgroundTasks,
        clock: Arc<dyn Clock>,
    ) -> Result<(Arc<Self>, IncomingQueues), QuicError> {
        let key_lookup = SharedKeyLookup::default();
        let configs = TlsConfigs::new(&identity, clock.clone(), settings.idle_time_max, &key_lookup)?;
        let faults = TransportFaults::default();
        let endpoint = endpoint(settings.listen, &identity, configs.server.clone(), faults.clone())?;
        let listen = |source| QuicError::Listen { addr: settings.listen, source };
        let local_addr = endpoint.local_addr().map_err(listen)?;
        let (streams, stream_arrivals) = mpsc::channel(STREAM_ARRIVALS_MAX);
        let (datagrams, datagram_arrivals) = mpsc::channel(DATAGRAM_ARRIVALS_MAX);
        let shared = Arc::new(QuicShared {
            settings,
            endpoint,
            clock,
            tasks: tasks.child(),
            current: RwLock::new(CurrentIdentity { identity, configs }),
            key_lookup,
            check_now: Notify::new(),
            peers: Mutex::default(),
            admission: Mutex::new(HandshakeAdmission::new()),
            streams,
            datagrams,
        });
        shared.tasks.spawn_until_stopped(accept::accept(shared.clone()));
        shared.tasks.spawn_until_stopped(tick(shared.clone()));
        let arrivals = IncomingQueues { streams: stream_arrivals, datagrams: datagram_arrivals };
        Ok((Arc::new(Self { shared, local_addr, faults }), arrivals))
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns a handle that simulates network faults, for tests and `swarm lab cut`.
    pub fn faults(&self) -> TransportFaults {
        self.faults.clone()
    }

    /// Sets the function that recognizes nodes by their key if their certificate is no longer valid. With `None`, such
    /// nodes are rejected.
    pub fn set_key_lookup(&self, key_lookup: Option<KnownKeyLookup>) {
        self.shared.key_lookup.set(key_lookup);
    }

    /// Replaces the certificate of this node and its trusted roots. If the node ID, the cluster and the role are
    /// unchanged, connections stay open, and this node and its peers authenticate each other again. Otherwise, all
    /// connections are closed.
    pub fn set_identity(&self, identity: NodeIdentity) -> Result<(), QuicError> {
        let idle = self.shared.settings.idle_time_max;
        let configs = TlsConfigs::new(&identity, self.shared.clock.clone(), idle, &self.shared.key_lookup)?;
        let who = |identity: &NodeIdentity| (identity.node, identity.cluster, identity.role);
        let (changed, distrusts) = {
            let mut current = self.shared.current.write().expect("no holder panics");
            let changed = who(&current.identity) != who(&identity);
            let distrusts = !identity.trusts_roots_of(&current.identity);
            self.shared.endpoint.set_server_config(Some(configs.server.clone()));
            *current = CurrentIdentity { identity, configs };
            (changed, distrusts)
        };
        if changed {
            self.shared.peers().close_for_new_identity();
        } else {
            self.shared.peers().require_authentication(distrusts);
            self.shared.check_now.notify_one();
        }
        Ok(())
    }

    /// Notifies all peers, closes the connections and ends the background tasks.
    pub async fn stop(&self) {
        self.shared.tasks.token().cancel();
        self.shared.endpoint.close(CloseReason::GoingAway.code(), CloseReason::GoingAway.text().as_bytes());
        let _ = timeout(GOODBYE, self.shared.endpoint.wait_idle()).await;
        self.shared.tasks.stop().await;
        *self.shared.peers() = Peers::default();
        self.release_port();
    }

    /// Releases the UDP port immediately, so that another transport can use it. The QUIC endpoint exists until its last
    /// connection has ended, which takes several seconds if a peer is unreachable. It is therefore moved to another
    /// port. `rebind` is called twice, because the endpoint keeps its previous socket until the next call.
    fn release_port(&self) {
        let elsewhere: SocketAddr = match self.local_addr {
            SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, 0).into(),
        };
        for _ in 0..2 {
            let rebound = UdpSocket::bind(elsewhere).and_then(|socket| self.shared.endpoint.rebind(socket));
            if let Err(error) = rebound {
                debug!(%error, "UDP port not released until the last connection has ended");
                return;
            }
        }
    }
}

impl Drop for QuicTransport {
    fn drop(&mut self) {
        self.shared.tasks.token().cancel();
    }
}

impl Transport for QuicTransport {
    fn open(&self, peer: Peer, kind: StreamKind) -> BoxFuture<'_, Result<TransportStream, TransportError>> {
        Box::pin(async move {
            if matches!(kind, StreamKind::Raft | StreamKind::RaftAppend) {
                self.shared.admission().add_raft_peer(peer);
            }
            let mut link = self.shared.link_for(peer, kind).await?;
            // An unused connection can lead to a process that was killed, and a failed transfer is not repeated.
            let is_transfer = matches!(
                kind,
                StreamKind::VolumeTransfer | StreamKind::VolumeBackup | StreamKind::ImageTransfer
            );
            if is_transfer
                && !link.has_streams()
                && !link.responds(self.shared.settings.suspect_silence).await
            {
                link = self.shared.link_for(peer, kind).await?;
            }
            match link.open(kind).await {
                Ok(stream) => Ok(stream),
                Err(lost) if link.is_open() => Err(lost.into_error(peer)),
                // The connection was closed after it had been selected, so retry once with another connection.
                Err(_) => {
                    let link = self.shared.link_for(peer, kind).await?;
                    link.open(kind).await.map_err(|lost| lost.into_error(peer))
                }
            }
        })
    }

    fn datagram(&self, peer: Peer, payload: Bytes) {
        if payload.len() > GOSSIP_DATAGRAM_BYTES_MAX {
            debug!(node.id = %peer.node, bytes = payload.len(), "oversized datagram dropped");
            return;
        }
        if peer.node == self.shared.own().0 {
            return;
        }
        let mut peers = self.shared.peers();
        match peers.connect_step(peer, Lane::Control, self.shared.clock.monotonic()) {
            ConnectStep::Use(link) => link.send_datagram(&payload),
            ConnectStep::Wait(_) => peers.queue(peer.node, payload),
            ConnectStep::Dial(_, epoch) => {
                peers.queue(peer.node, payload);
                drop(peers);
                self.shared.start_dial(peer, Lane::Control, epoch);
            }
            ConnectStep::Fail(_) => {}
        }
    }

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.shared.peers().preferred(node, Lane::Control).map(|link| link.connection.rtt())
    }

    fn deny(&self, nodes: BTreeSet<NodeId>) {
        self.shared.peers().deny(nodes);
    }

    fn suspect(&self, node: NodeId) {
        let links: Vec<Arc<PeerLink>> = self.shared.peers().links_to(node).cloned().collect();
        let silence = self.shared.settings.suspect_silence;
        for link in links {
            if link.is_silent(silence) {
                link.set_aside();
            } else {
                self.shared.tasks.spawn_until_stopped(async move { link.probe(silence).await });
            }
        }
    }
}

impl QuicShared {
    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.peers.lock().expect("no holder panics")
    }

    fn admission(&self) -> MutexGuard<'_, HandshakeAdmission> {
        self.admission.lock().expect("no holder panics")
    }

    fn own(&self) -> (NodeId, ClusterId) {
        let current = self.current.read().expect("no holder panics");
        (current.identity.node, current.identity.cluster)
    }

    /// Returns a connection to a peer. Returns an error if the peer's role does not permit it to accept this kind of
    /// stream.
    async fn link_for(
        self: &Arc<Self>,
        peer: Peer,
        kind: StreamKind,
    ) -> Result<Arc<PeerLink>, TransportError> {
        let link = self.link(peer, kind.lane()).await?;
        if kind.can_be_accepted_by(link.peer.role) {
            Ok(link)
        } else {
            Err(TransportError::NotManager { node: peer.node, addr: peer.addr })
        }
    }

    /// Returns the connection to a peer, and opens one if necessary. Concurrent callers wait for the same connection
    /// attempt.
    async fn link(self: &Arc<Self>, peer: Peer, lane: Lane) -> Result<Arc<PeerLink>, TransportError> {
        loop {
            if self.tasks.is_stopping() {
                return Err(TransportError::Closed);
            }
            if peer.node == self.own().0 {
                return Err(unreachable(peer, "this is the node itself"));
            }
            let step = self.peers().connect_step(peer, lane, self.clock.monotonic());
            let mut state = match step {
                ConnectStep::Use(link) => return Ok(link),
                ConnectStep::Fail(error) => return Err(error),
                ConnectStep::Wait(state) => state,
                ConnectStep::Dial(state, epoch) => {
                    self.start_dial(peer, lane, epoch);
                    state
                }
            };
            tokio::select! {
                () = self.tasks.stopping() => return Err(TransportError::Closed),
                changed = state.changed() => if changed.is_ok()
                    && let DialState::Failed(error) = &*state.borrow() {
                    return Err(error.clone());
                }
            }
        }
    }

    /// Connects to a peer in the background, registers the result, and serves the new connection.
    fn start_dial(self: &Arc<Self>, peer: Peer, lane: Lane, epoch: u64) {
        let shared = self.clone();
        self.tasks.spawn_until_stopped(async move {
            let mut result = dial::dial(&shared, peer, lane, epoch).await;
            let (own, _) = shared.own();
            let link = {
                let mut peers = shared.peers();
                if let Ok(link) = &result
                    && let Err(close) = peers.add(link.clone(), own, epoch)
                {
                    link.close(close);
                    result = Err(unreachable(peer, close.text()));
                }
                let (link, outcome) = match result {
                    Ok(link) => (Some(link), Ok(())),
                    Err(error) => (None, Err(error)),
                };
                peers.dialled(peer, lane, outcome, shared.clock.monotonic());
                link
            };
            if let Some(link) = link {
                serve(shared, link).await;
            }
        });
    }
}

/// Accepts streams and datagrams on a connection until it closes.
async fn serve(shared: Arc<QuicShared>, link: Arc<PeerLink>) {
    let ended = loop {
        tokio::select! {
            stream = link.connection.accept_bi() => match stream {
                Ok((send, recv)) => {
                    let caller = accept::StreamInitiator::Member(link.clone());
                    let addr = link.addr();
                    shared.tasks.spawn_until_stopped(accept::accept_stream(shared.clone(), caller, addr, send, recv));
                }
                Err(error) => break error,
            },
            datagram = link.connection.read_datagram() => match datagram {
                Ok(datagram) => if let Some(payload) = PeerLink::payload(datagram).filter(|_| !link.is_key_only()) {
                    // If the queue is full, because the owner of the transport is too slow, this datagram is dropped.
                    // Senders must expect that datagrams get lost.
                    let _ = shared.datagrams.try_send(Datagram {
                        from: link.peer.clone(),
                        addr: link.addr(),
                        payload,
                    });
                },
                Err(error) => break error,
            },
        }
    };
    debug!(node.id = %link.peer.node, lane = ?link.lane, reason = %ended, "connection ended");
    shared.peers().remove(&link);
}

/// Checks all connections periodically, and authenticates peers again where necessary.
async fn tick(shared: Arc<QuicShared>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shared.check_now.notified() => {}
        }
        let unproved = shared.peers().tick(shared.clock.monotonic(), shared.clock.now());
        for peer in unproved {
            shared.tasks.spawn_until_stopped(proof::prove_again(shared.clone(), peer));
        }
    }
}

/// Binds the UDP port and creates the QUIC endpoint.
///
/// The key for stateless resets is derived from the node's private key, which is stored on disk. When a node restarts
/// after a crash, it can therefore reset the old connections of its peers immediately. A certificate renewal replaces
/// the private key, so peers detect the first restart after a renewal only by a timeout.
fn endpoint(
    listen: SocketAddr,
    identity: &NodeIdentity,
    server: quinn::ServerConfig,
    faults: TransportFaults,
) -> Result<quinn::Endpoint, QuicError> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => QuicError::AddressInUse { addr: listen },
        _ => QuicError::Listen { addr: listen, source },
    };
    let reset_key = identity.key().derive("stateless reset");
    let mut config =
        quinn::EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, reset_key.as_slice())));
    config.cid_generator(|| Box::new(ConnectionIds));
    config.min_reset_interval(RESET_INTERVAL);
    let socket = socket::bind(listen).map_err(failed)?;
    let socket = TokioRuntime.wrap_udp_socket(socket).map_err(failed)?;
    let socket = Arc::new(FaultySocket { socket, faults });
    quinn::Endpoint::new_with_abstract_socket(config, Some(server), socket, Arc::new(TokioRuntime))
        .map_err(failed)
}

/// Generates random connection IDs. Quinn's default generator authenticates its IDs with a key that changes at each
/// start, so a restarted node would drop packets of old connections instead of answering them with a reset.
struct ConnectionIds;

impl quinn::ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> quinn::ConnectionId {
        quinn::ConnectionId::new(&SystemRandom.next_u64().to_le_bytes())
    }

    fn cid_len(&self) -> usize {
        8
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
