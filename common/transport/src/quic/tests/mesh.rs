//! Tests how long the streams of tasks wait for a peer that does not respond.

use super::recovery::KillableNode;
use super::*;

#[tokio::test]
async fn only_streams_of_tasks_outlast_an_interruption() {
    let root = authority();
    let idle_time_max = Duration::from_secs(4);
    let node = |id| {
        let settings = QuicSettings { idle_time_max, ..QuicSettings::new(loopback()) };
        EchoNode::start_with(settings, identity(&root, id, NodeRole::Manager), Arc::new(SystemClock))
    };
    let (a, b) = (node(10), node(20));
    let mut of_task = a.transport.open(b.peer, StreamKind::Mesh).await.unwrap();
    let mut logs = a.transport.open(b.peer, StreamKind::Logs).await.unwrap();
    echo_check(&mut of_task, b"before").await.unwrap();
    echo_check(&mut logs, b"before").await.unwrap();

    b.transport.faults().cut_all(true);
    timeout(PATIENCE, logs.recv.read_u8()).await.expect("other streams must end").unwrap_err();
    sleep(idle_time_max).await;
    assert!(a.transport.open(b.peer, StreamKind::Mesh).await.is_err(), "a new stream must not wait");

    // As behind NAT, the old connection returns while the attempt to open a new one fails.
    let unreachable = Peer { addr: "127.0.0.1:9".parse().unwrap(), ..b.peer };
    let heal = async {
        b.transport.faults().cut_all(false);
        timeout(PATIENCE, echo_check(&mut of_task, b"after")).await.unwrap().unwrap();
    };
    let (opened, ()) = tokio::join!(timeout(PATIENCE, a.transport.open(unreachable, StreamKind::Mesh)), heal);
    assert!(opened.is_ok(), "the caller must learn that the attempt has ended");
    a.stop().await;
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_tasks_end_when_their_peer_has_restarted() {
    for peer_has_dialled in [false, true] {
        let root = authority();
        let a = EchoNode::start(identity(&root, 10, NodeRole::Worker));
        let victim_identity = identity(&root, 20, NodeRole::Worker);
        let mut victim = KillableNode::start(loopback(), victim_identity.clone()).await;
        let peer = victim.node().peer;
        if peer_has_dialled {
            ask(&victim.node().transport, a.peer, StreamKind::Mesh).await.unwrap();
        }
        let mut stream = a.transport.open(peer, StreamKind::Mesh).await.unwrap();
        echo_check(&mut stream, b"before").await.unwrap();
        victim.kill();
        let _restarted = KillableNode::start(peer.addr, victim_identity).await;
        let ended = timeout(PATIENCE, stream.recv.read_u8()).await;
        assert!(matches!(ended, Ok(Err(_))), "peer has dialled: {peer_has_dialled}, {ended:?}");
        a.stop().await;
    }
}

#[tokio::test]
async fn connection_without_streams_of_tasks_closes_soon() {
    let (_root, a, b) = two_managers();
    ask(&a.transport, b.peer, StreamKind::Mesh).await.unwrap();
    let link = a.transport.shared.peers().preferred(b.peer.node, Lane::Mesh).cloned().unwrap();
    timeout(2 * PATIENCE, link.connection.closed()).await.expect("the connection must close");
    a.stop().await;
    b.stop().await;
}
