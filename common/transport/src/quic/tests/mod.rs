//! Tests of the QUIC transport with real sockets on the loopback interface: its guarantees for callers, and its
//! protection against unauthenticated clients.

mod admission;
mod garbage;
mod joining;
mod mesh;
mod proofs;
mod recovery;
mod slow;
mod trust;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use model::identity::{NodeKey, RootAuthority};
use model::object::NodeRole;
use model::time::{Monotonic, Timestamp};
use system::clock::SystemClock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::PeerIdentity;

/// Maximum time to wait for an event. Much longer than an event usually takes, because the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(20);
const DAY: Duration = Duration::from_secs(24 * 3600);
const CLUSTER: ClusterId = ClusterId(1);

/// The clocks of the machine, with an offset for the wall clock that tests can change.
#[derive(Default)]
struct MovableClock(Mutex<Duration>);

impl MovableClock {
    fn advance(&self, by: Duration) {
        *self.0.lock().unwrap() += by;
    }
}

impl Clock for MovableClock {
    fn now(&self) -> Timestamp {
        SystemClock.now().plus(*self.0.lock().unwrap())
    }

    fn monotonic(&self) -> Monotonic {
        SystemClock.monotonic()
    }
}

fn authority() -> RootAuthority {
    RootAuthority::generate(SystemClock.now()).unwrap()
}

fn identity(root: &RootAuthority, node: u128, role: NodeRole) -> NodeIdentity {
    identity_in(root, CLUSTER, node, role, DAY)
}

fn identity_in(
    root: &RootAuthority,
    cluster: ClusterId,
    node: u128,
    role: NodeRole,
    valid_for: Duration,
) -> NodeIdentity {
    let key = NodeKey::generate().unwrap();
    let request = key.signing_request().unwrap();
    let pem = root.sign(&request, NodeId(node), cluster, role, valid_for, SystemClock.now()).unwrap();
    NodeIdentity::new(&pem, key, root.certificate_pem()).unwrap()
}

/// Creates an identity whose certificate is only valid from tomorrow, because the clock of the manager that signed it
/// was a day ahead.
fn identity_of_tomorrow(root: &RootAuthority, node: u128, role: NodeRole) -> NodeIdentity {
    let key = NodeKey::generate().unwrap();
    let request = key.signing_request().unwrap();
    let tomorrow = SystemClock.now().plus(DAY);
    let pem = root.sign(&request, NodeId(node), CLUSTER, role, DAY, tomorrow).unwrap();
    NodeIdentity::new(&pem, key, root.certificate_pem()).unwrap()
}

/// A node that sends back everything that it receives on a stream, and records the streams that were opened.
struct EchoNode {
    transport: Arc<QuicTransport>,
    peer: Peer,
    received: Arc<Mutex<ReceivedStreams>>,
    datagrams: tokio::sync::Mutex<mpsc::Receiver<Datagram>>,
    tasks: BackgroundTasks,
}

#[derive(Default)]
struct ReceivedStreams {
    streams: Vec<(StreamKind, Option<PeerIdentity>)>,
}

impl EchoNode {
    fn start(identity: NodeIdentity) -> Self {
        Self::start_at("127.0.0.1:0".parse().unwrap(), identity, Arc::new(SystemClock))
    }

    fn start_at(listen: SocketAddr, identity: NodeIdentity, clock: Arc<dyn Clock>) -> Self {
        // Handshakes can take long, because other tests run on the same processors.
        let settings = QuicSettings { connect_wait: Duration::from_secs(5), ..QuicSettings::new(listen) };
        Self::start_with(settings, identity, clock)
    }

    fn start_with(settings: QuicSettings, identity: NodeIdentity, clock: Arc<dyn Clock>) -> Self {
        let tasks = BackgroundTasks::new();
        let node = identity.node;
        let (transport, arrivals) = QuicTransport::start(settings, identity, &tasks, clock).unwrap();
        let seen = Arc::new(Mutex::new(ReceivedStreams::default()));
        tasks.spawn_until_stopped(echo(arrivals.streams, seen.clone(), tasks.clone()));
        Self {
            peer: Peer { node, addr: transport.local_addr() },
            transport,
            received: seen,
            datagrams: tokio::sync::Mutex::new(arrivals.datagrams),
            tasks,
        }
    }

    /// Sends a request on a new stream and waits for the response.
    async fn ask(&self, to: &EchoNode) -> Result<(), String> {
        ask(&self.transport, to.peer, StreamKind::Session).await
    }

    /// Repeats a request until it gets a response, like the callers of the transport. Returns how long this took.
    async fn reach(&self, to: &EchoNode) -> Duration {
        let start = Instant::now();
        let attempt = async {
            loop {
                match timeout(Duration::from_millis(500), self.ask(to)).await {
                    Ok(Ok(())) => return,
                    Ok(Err(_)) => sleep(Duration::from_millis(5)).await,
                    Err(_) => self.transport.suspect(to.peer.node),
                }
            }
        };
        timeout(PATIENCE, attempt).await.expect("the peer must respond");
        start.elapsed()
    }

    /// Returns the number of open control connections to a peer.
    fn connections(&self, to: &EchoNode) -> usize {
        let peers = self.transport.shared.peers();
        peers.links_to(to.peer.node).filter(|link| link.is_open() && link.lane == Lane::Control).count()
    }

    /// Returns the control connection to a peer that is currently used, so that a test can check whether it changes.
    fn connection(&self, to: &EchoNode) -> Option<quinn::Connection> {
        let peers = self.transport.shared.peers();
        peers.preferred(to.peer.node, Lane::Control).map(|link| link.connection.clone())
    }

    async fn next_datagram(&self) -> Datagram {
        let mut datagrams = self.datagrams.lock().await;
        timeout(PATIENCE, datagrams.recv())
            .await
            .expect("a datagram must arrive")
            .expect("the node is running")
    }

    async fn stop(self) {
        self.transport.stop().await;
        self.tasks.stop().await;
    }
}

async fn echo(
    mut streams: mpsc::Receiver<IncomingStream>,
    seen: Arc<Mutex<ReceivedStreams>>,
    tasks: BackgroundTasks,
) {
    while let Some(mut incoming) = streams.recv().await {
        seen.lock().unwrap().streams.push((incoming.kind, incoming.from.clone()));
        tasks.spawn_until_stopped(async move {
            let _ = tokio::io::copy(&mut incoming.stream.recv, &mut incoming.stream.send).await;
            let _ = incoming.stream.send.shutdown().await;
        });
    }
}

async fn ask(transport: &QuicTransport, peer: Peer, kind: StreamKind) -> Result<(), String> {
    let mut stream = transport.open(peer, kind).await.map_err(|error| error.to_string())?;
    echo_check(&mut stream, b"hello").await.map_err(|error| error.to_string())
}

async fn echo_check(stream: &mut TransportStream, words: &[u8]) -> io::Result<()> {
    stream.send.write_all(words).await?;
    let mut answer = vec![0; words.len()];
    stream.recv.read_exact(&mut answer).await?;
    assert_eq!(answer, words);
    Ok(())
}

async fn until<F: Future<Output = bool>>(what: &str, mut condition: impl FnMut() -> F) {
    let wait = async {
        while !condition().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, wait).await.unwrap_or_else(|_| panic!("timed out waiting for {what}"));
}

fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

fn two_managers() -> (RootAuthority, EchoNode, EchoNode) {
    let root = authority();
    let a = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    let b = EchoNode::start(identity(&root, 20, NodeRole::Manager));
    (root, a, b)
}

#[tokio::test]
async fn peers_are_identified_by_their_certificates() {
    let listen = loopback();
    let root = authority();
    let a = EchoNode::start_at(listen, identity(&root, 10, NodeRole::Manager), Arc::new(SystemClock));
    let b = EchoNode::start_at(listen, identity(&root, 20, NodeRole::Manager), Arc::new(SystemClock));
    a.ask(&b).await.unwrap();
    // The peer uses the same connection to open a stream in the opposite direction.
    b.ask(&a).await.unwrap();
    assert_eq!((a.connections(&b), b.connections(&a)), (1, 1));
    assert_eq!(a.transport.shared.endpoint.open_connections(), 1);
    let caller = PeerIdentity { node: NodeId(10), role: NodeRole::Manager, cluster: CLUSTER };
    assert_eq!(b.received.lock().unwrap().streams, vec![(StreamKind::Session, Some(caller.clone()))]);
    a.transport.datagram(b.peer, Bytes::from_static(b"ping"));
    let datagram = b.next_datagram().await;
    assert_eq!((datagram.from, datagram.addr), (caller, a.peer.addr));
    assert!(a.transport.round_trip(b.peer.node).unwrap() < Duration::from_secs(5));
    assert!(a.transport.round_trip(NodeId(99)).is_none());
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
#[ignore = "needs IPv6"]
async fn one_port_serves_ipv4_and_ipv6() {
    let root = authority();
    let both = EchoNode::start_at(
        "[::]:0".parse().unwrap(),
        identity(&root, 10, NodeRole::Manager),
        Arc::new(SystemClock),
    );
    let port = both.peer.addr.port();
    for (index, listen) in [loopback(), "[::1]:0".parse().unwrap()].into_iter().enumerate() {
        let other = EchoNode::start_at(
            listen,
            identity(&root, 20 + index as u128, NodeRole::Manager),
            Arc::new(SystemClock),
        );
        let peer = Peer { node: both.peer.node, addr: SocketAddr::new(listen.ip(), port) };
        both.ask(&other).await.unwrap();
        ask(&other.transport, peer, StreamKind::Session).await.unwrap();
        other.transport.datagram(peer, Bytes::from_static(b"from"));
        // An IPv4 address is not returned in IPv6 notation.
        assert_eq!(both.next_datagram().await.addr, other.peer.addr);
        other.stop().await;
    }
    both.stop().await;
}

#[tokio::test]
async fn streams_use_the_connection_of_their_lane() {
    let (_root, a, b) = two_managers();
    for kind in StreamKind::ALL.into_iter().filter(|kind| *kind != StreamKind::Join) {
        ask(&a.transport, b.peer, kind).await.unwrap();
    }
    assert_eq!(a.transport.shared.endpoint.open_connections(), 3);
    assert_eq!(a.connections(&b), 1);
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn dropped_mesh_stream_is_reset_unless_shut_down() {
    let (root, a, b) = two_managers();
    let (identity, listen) = (identity(&root, 12, NodeRole::Manager), loopback());
    let tasks = BackgroundTasks::new();
    let settings = QuicSettings::new(listen);
    let (near, mut arrivals) =
        QuicTransport::start(settings, identity, &tasks, Arc::new(SystemClock)).unwrap();
    let peer = Peer { node: NodeId(12), addr: near.local_addr() };
    for (kind, shut, ends_well) in
        [(StreamKind::Mesh, false, false), (StreamKind::Mesh, true, true), (StreamKind::Session, false, true)]
    {
        let mut stream = a.transport.open(peer, kind).await.unwrap();
        stream.send.write_all(b"half a word").await.unwrap();
        let mut incoming = arrivals.streams.recv().await.unwrap();
        let mut word = [0; 11];
        incoming.stream.recv.read_exact(&mut word).await.unwrap();
        if shut {
            stream.send.shutdown().await.unwrap();
        }
        drop(stream);
        let end = incoming.stream.recv.read(&mut word).await;
        assert_eq!(end.is_ok(), ends_well, "{kind:?} {shut}: {end:?}");
    }
    near.stop().await;
    tasks.stop().await;
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn datagram_of_maximum_size_is_delivered_on_a_new_connection() {
    let (_root, a, b) = two_managers();
    let full = Bytes::from(vec![7; GOSSIP_DATAGRAM_BYTES_MAX]);
    a.transport.datagram(b.peer, full.clone()); // there is no connection yet, so the datagram waits for one
    assert_eq!(b.next_datagram().await.payload, full);
    a.transport.datagram(b.peer, vec![8; GOSSIP_DATAGRAM_BYTES_MAX + 1].into());
    a.transport.datagram(b.peer, Bytes::from_static(b"after"));
    assert_eq!(b.next_datagram().await.payload, Bytes::from_static(b"after"));
    b.transport.datagram(a.peer, full.clone());
    assert_eq!(a.next_datagram().await.payload, full);
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn concurrent_requests_share_one_connection() {
    let (_root, a, b) = two_managers();
    let asks = (0..50).map(|_| a.ask(&b));
    for result in futures_util::future::join_all(asks).await {
        result.unwrap();
    }
    assert_eq!(a.connections(&b), 1);
    assert_eq!(b.transport.shared.endpoint.stats().accepted_handshakes, 1);
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn simultaneous_dials_result_in_one_connection() {
    tokio::join!(dial_simultaneously(), dial_simultaneously(), dial_simultaneously(), dial_simultaneously());
}

async fn dial_simultaneously() {
    let (_root, a, b) = two_managers();
    let (one, other) = tokio::join!(a.ask(&b), b.ask(&a));
    one.unwrap();
    other.unwrap();
    // No request fails while the surplus connection is closed.
    until("one connection", || async {
        a.ask(&b).await.unwrap();
        b.ask(&a).await.unwrap();
        a.connections(&b) == 1 && b.connections(&a) == 1
    })
    .await;
    let id = |node: &EchoNode, other: &EchoNode| {
        node.connection(other).map(|connection| connection.close_reason())
    };
    assert_eq!((id(&a, &b), id(&b, &a)), (Some(None), Some(None)));
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn bulk_transfer_does_not_delay_control_messages() {
    let (_root, a, b) = two_managers();
    let mut bulk = a.transport.open(b.peer, StreamKind::RaftSnapshot).await.unwrap();
    let pump = async {
        let block = vec![1; 64 << 10];
        let mut back = vec![0; 64 << 10];
        for _ in 0..64 {
            bulk.send.write_all(&block).await.unwrap();
            bulk.recv.read_exact(&mut back).await.unwrap();
        }
    };
    let talk = async {
        for _ in 0..50 {
            a.ask(&b).await.unwrap();
        }
    };
    timeout(PATIENCE, async { tokio::join!(pump, talk) }).await.unwrap();
    a.stop().await;
    b.stop().await;
}

/// Each connection to a published port uses a stream, and these streams stay open for a long time.
#[tokio::test]
async fn mesh_has_room_for_thousands_of_streams_at_once() {
    let (_root, a, b) = two_managers();
    let mut open = Vec::new();
    for number in 0..3 * model::limits::STREAMS_PER_CONNECTION_MAX {
        let stream = a.transport.open(b.peer, StreamKind::Mesh).await;
        let mut stream = stream.unwrap_or_else(|error| panic!("stream {number}: {error}"));
        echo_check(&mut stream, b"x").await.unwrap();
        open.push(stream);
    }
    echo_check(&mut open[0], b"still there").await.unwrap();
    drop(open);
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn error_names_the_address_in_use() {
    let (root, a, b) = two_managers();
    let tasks = BackgroundTasks::new();
    let started = QuicTransport::start(
        QuicSettings::new(a.peer.addr),
        identity(&root, 30, NodeRole::Worker),
        &tasks,
        Arc::new(SystemClock),
    );
    let error = started.err().expect("the port is in use").to_string();
    assert_eq!(error, format!("udp address {} is already in use", a.peer.addr));
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn stopped_transport_notifies_peers_and_opens_no_streams() {
    let (_root, a, b) = two_managers();
    a.ask(&b).await.unwrap();
    let connection = a.connection(&b).unwrap();
    b.transport.stop().await;
    let reason = timeout(PATIENCE, connection.closed()).await.unwrap();
    assert!(reason.to_string().contains("the node is stopping"), "{reason}");
    let error = b.transport.open(a.peer, StreamKind::Session).await.err().unwrap();
    assert!(matches!(error, TransportError::Closed));
    a.stop().await;
}
