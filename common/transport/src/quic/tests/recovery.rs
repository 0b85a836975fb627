//! Tests how fast a peer is reachable again after a crash, a network failure, or a change of its address.

use super::*;

/// A node with its own tokio runtime. It can be killed without notifying its peers.
pub(super) struct KillableNode {
    node: Option<EchoNode>,
    runtime: Option<tokio::runtime::Runtime>,
}

impl KillableNode {
    /// Starts the node. Waits until the address is free, because a node that was just killed may still use it.
    pub async fn start(listen: SocketAddr, identity: NodeIdentity) -> Self {
        let start = async {
            loop {
                match UdpSocket::bind(listen) {
                    Ok(_) => return,
                    Err(_) => sleep(Duration::from_millis(1)).await,
                }
            }
        };
        timeout(PATIENCE, start).await.expect("the address must become free");
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let node = {
            let _inside = runtime.enter();
            EchoNode::start_at(listen, identity, Arc::new(SystemClock))
        };
        Self { node: Some(node), runtime: Some(runtime) }
    }

    pub fn node(&self) -> &EchoNode {
        self.node.as_ref().unwrap()
    }

    pub fn kill(&mut self) {
        if let (Some(node), Some(runtime)) = (self.node.take(), self.runtime.take()) {
            node.transport.faults().cut_all(true);
            runtime.shutdown_background();
        }
    }
}

impl Drop for KillableNode {
    fn drop(&mut self) {
        self.kill();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_peer_is_reachable_immediately() {
    let root = authority();
    let a = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    let victim_identity = identity(&root, 20, NodeRole::Manager);
    let mut victim = KillableNode::start("127.0.0.1:0".parse().unwrap(), victim_identity.clone()).await;
    let listen = victim.node().peer.addr;
    let mut times = Vec::new();
    for _ in 0..5 {
        a.reach(victim.node()).await;
        let old = a.connection(victim.node()).unwrap();
        assert!(a.transport.shared.peers().preferred(NodeId(20), Lane::Control).unwrap().dialled);
        victim.kill();
        victim = KillableNode::start(listen, victim_identity.clone()).await;
        times.push(a.reach(victim.node()).await);
        // The restart was detected by a stateless reset, not by a timeout.
        assert_eq!(old.close_reason(), Some(quinn::ConnectionError::Reset));
    }
    println!("restarted peer reached after {times:?}");
    a.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_peer_that_had_connected_is_reachable_after_suspicion() {
    let root = authority();
    let a = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    let victim_identity = identity(&root, 20, NodeRole::Manager);
    let mut victim = KillableNode::start("127.0.0.1:0".parse().unwrap(), victim_identity.clone()).await;
    let listen = victim.node().peer.addr;
    victim.node().reach(&a).await;
    assert!(!a.transport.shared.peers().preferred(NodeId(20), Lane::Control).unwrap().dialled);
    victim.kill();
    victim = KillableNode::start(listen, victim_identity).await;
    let time = a.reach(victim.node()).await;
    println!("restarted peer that had connected to this node reached after {time:?}");
    // The opposite direction works immediately, because the new connection replaces the old one.
    victim.node().reach(&a).await;
    a.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_transfer_to_a_restarted_peer_succeeds() {
    let root = authority();
    let a = EchoNode::start(identity(&root, 10, NodeRole::Worker));
    let victim_identity = identity(&root, 20, NodeRole::Worker);
    let mut victim = KillableNode::start("127.0.0.1:0".parse().unwrap(), victim_identity.clone()).await;
    let peer = victim.node().peer;
    ask(&a.transport, peer, StreamKind::VolumeTransfer).await.unwrap();
    victim.kill();
    let _restarted = KillableNode::start(peer.addr, victim_identity).await;
    ask(&a.transport, peer, StreamKind::VolumeTransfer).await.unwrap();
    a.stop().await;
}

#[tokio::test]
async fn new_connection_of_a_peer_replaces_the_old_one() {
    let (_root, a, b) = two_managers();
    a.ask(&b).await.unwrap();
    let old = b.connection(&a).unwrap();
    // The node that has opened the connection loses it without notifying the peer, and connects again later.
    a.transport.faults().cut_all(true);
    a.connection(&b).unwrap().close(CloseReason::Unresponsive.code(), b"");
    sleep(Duration::from_millis(2_100)).await; // longer than `SIMULTANEOUS`
    a.transport.faults().cut_all(false);
    a.reach(&b).await;
    until("the old connection to close", || async { old.close_reason().is_some() }).await;
    b.ask(&a).await.unwrap();
    assert_eq!((a.connections(&b), b.connections(&a)), (1, 1));
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn interruption_is_detected_on_suspicion_and_peer_returns() {
    let (_root, a, b) = two_managers();
    a.ask(&b).await.unwrap();
    let old = a.connection(&b).unwrap();
    b.transport.faults().cut_all(true);
    assert!(timeout(Duration::from_millis(300), a.ask(&b)).await.is_err());
    a.transport.suspect(b.peer.node);
    timeout(PATIENCE, old.closed()).await.expect("the unresponsive connection must be closed");
    let mut dialled = 0;
    let cut = Instant::now();
    while cut.elapsed() < Duration::from_secs(3) {
        dialled += u32::from(a.transport.open(b.peer, StreamKind::Session).await.is_err());
        sleep(Duration::from_millis(20)).await;
    }
    assert!(dialled > 0);
    b.transport.faults().cut_all(false);
    let time = a.reach(&b).await;
    println!("healed peer reached after {time:?}");
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn temporarily_unresponsive_peer_keeps_its_streams() {
    let (_root, a, b) = two_managers();
    let mut stream = a.transport.open(b.peer, StreamKind::Session).await.unwrap();
    echo_check(&mut stream, b"before").await.unwrap();
    let (near, far) = (a.connection(&b).unwrap(), b.connection(&a).unwrap());
    let start = Instant::now();
    until("two connections to no longer count as simultaneous", || async {
        start.elapsed() > Duration::from_millis(2_100)
    })
    .await;
    b.transport.faults().cut_all(true);
    a.transport.suspect(b.peer.node);
    until("the silence to be detected", || async { a.connection(&b).is_none() }).await;
    b.transport.faults().cut_all(false);
    // New streams use another connection, unless the first one responds before the other one is established.
    a.reach(&b).await;
    echo_check(&mut stream, b"after").await.unwrap();
    assert_eq!((near.close_reason(), far.close_reason()), (None, None));
    drop(stream);
    until("one connection", || async { (a.connections(&b), b.connections(&a)) == (1, 1) }).await;
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn suspicion_does_not_affect_a_responsive_peer() {
    let (_root, a, b) = two_managers();
    a.ask(&b).await.unwrap();
    let before = a.connection(&b).unwrap().stable_id();
    for _ in 0..3 {
        sleep(Duration::from_millis(400)).await; // longer than the silence after which a suspected peer is given up
        a.transport.suspect(b.peer.node);
        b.transport.suspect(a.peer.node);
    }
    sleep(Duration::from_millis(400)).await;
    a.ask(&b).await.unwrap();
    assert_eq!(a.connection(&b).unwrap().stable_id(), before);
    a.transport.suspect(NodeId(99)); // an unknown node
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn datagrams_start_no_parallel_handshakes() {
    let (_root, a, b) = two_managers();
    b.transport.faults().cut_all(true);
    a.transport.datagram(b.peer, Bytes::from_static(b"ping"));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(a.transport.shared.endpoint.stats().outgoing_handshakes, 1);
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn a_dead_peer_costs_few_handshakes() {
    let (_root, a, b) = two_managers();
    b.transport.faults().cut_all(true);
    let start = Instant::now();
    let mut tries = 0;
    while start.elapsed() < Duration::from_secs(3) {
        assert!(a.ask(&b).await.is_err());
        tries += 1;
        sleep(Duration::from_millis(5)).await;
    }
    let handshakes = a.transport.shared.endpoint.stats().outgoing_handshakes;
    assert!(handshakes <= 12, "{handshakes} handshakes for {tries} tries");
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn idle_stream_keeps_connection_open_and_unused_connection_closes() {
    let root = authority();
    let idle_time_max = Duration::from_secs(4);
    let node = |id| {
        let settings = QuicSettings { idle_time_max, ..QuicSettings::new(loopback()) };
        EchoNode::start_with(settings, identity(&root, id, NodeRole::Manager), Arc::new(SystemClock))
    };
    let (a, b) = (node(10), node(20));
    let mut stream = a.transport.open(b.peer, StreamKind::Session).await.unwrap();
    echo_check(&mut stream, b"first").await.unwrap();
    let connection = a.connection(&b).unwrap();
    let start = Instant::now();
    until("the idle timeout of an unused connection", || async { start.elapsed() > idle_time_max * 3 / 2 })
        .await;
    assert_eq!(connection.close_reason(), None);
    echo_check(&mut stream, b"second").await.unwrap();
    drop(stream);
    until("the unused connection to close", || async { a.connections(&b) == 0 && b.connections(&a) == 0 })
        .await;
    assert_eq!(connection.close_reason(), Some(quinn::ConnectionError::TimedOut));
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn unresponsive_peer_is_disconnected_without_suspicion() {
    let (_root, a, b) = two_managers();
    let mut stream = a.transport.open(b.peer, StreamKind::Session).await.unwrap();
    echo_check(&mut stream, b"hello").await.unwrap();
    b.transport.faults().cut_all(true);
    let start = Instant::now();
    // This node only reads. The transport sends a probe on its own.
    let ended = timeout(PATIENCE, stream.recv.read_u8()).await.expect("the stream must end");
    assert!(ended.is_err());
    println!("silence detected after {:?}", start.elapsed());
    assert_eq!(a.connections(&b), 0);
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn a_peer_that_moved_is_found_at_its_new_address() {
    let root = authority();
    let a = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    let b = EchoNode::start(identity(&root, 20, NodeRole::Manager));
    a.ask(&b).await.unwrap();
    // While the node responds at its old address, another announced address is not used.
    let elsewhere = Peer { node: b.peer.node, addr: "127.0.0.1:9".parse().unwrap() };
    ask(&a.transport, elsewhere, StreamKind::Session).await.unwrap();
    let b_identity = identity(&root, 20, NodeRole::Manager);
    b.stop().await;
    let b = EchoNode::start(b_identity);
    a.reach(&b).await;
    a.stop().await;
    b.stop().await;
}
