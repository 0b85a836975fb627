//! Tests connections whose handshake takes longer than callers wait.

use super::*;

/// Time that a packet takes in each direction. A connection needs two round trips, which is more than `connect_wait`.
const DELAY: Duration = Duration::from_millis(300);

/// Forwards packets between two nodes after `DELAY`. Returns the address at which `from` reaches `to`.
async fn slow_path(from: &EchoNode, to: &EchoNode) -> Peer {
    let socket = Arc::new(tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let peer = Peer { addr: socket.local_addr().unwrap(), ..to.peer };
    let (near, far) = (from.peer.addr, to.peer.addr);
    let tasks = from.tasks.clone();
    from.tasks.spawn_until_stopped(async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok((length, sender)) = socket.recv_from(&mut buffer).await {
            let (socket, packet) = (socket.clone(), buffer[..length].to_vec());
            tasks.spawn_until_stopped(async move {
                sleep(DELAY).await;
                socket.send_to(&packet, if sender == near { far } else { near }).await.unwrap();
            });
        }
    });
    peer
}

/// Starts two nodes. The first one has the default settings, and reaches the second one at the returned address.
async fn distant_nodes() -> (EchoNode, EchoNode, Peer) {
    let root = authority();
    let settings = QuicSettings::new("127.0.0.1:0".parse().unwrap());
    let a = EchoNode::start_with(settings, identity(&root, 10, NodeRole::Manager), Arc::new(SystemClock));
    let b = EchoNode::start(identity(&root, 20, NodeRole::Manager));
    let distant = slow_path(&a, &b).await;
    (a, b, distant)
}

#[tokio::test]
async fn slow_handshake_serves_later_callers() {
    let (a, b, distant) = distant_nodes().await;
    let request = || ask(&a.transport, distant, StreamKind::Session);
    let error = request().await.unwrap_err();
    assert!(error.contains("no answer"), "{error}");
    until("a response", || async { request().await.is_ok() }).await;
    until("one connection", || async { request().await.is_ok() && a.connections(&b) == 1 }).await;
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn first_transfer_waits_for_a_peer_that_is_known_to_be_distant() {
    let (a, b, distant) = distant_nodes().await;
    until("a response", || async { ask(&a.transport, distant, StreamKind::Session).await.is_ok() }).await;
    ask(&a.transport, distant, StreamKind::Mesh).await.unwrap();
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn slow_handshake_does_not_admit_a_node_that_was_removed_meanwhile() {
    let (a, b, distant) = distant_nodes().await;
    ask(&a.transport, distant, StreamKind::Session).await.unwrap_err();
    a.transport.deny([distant.node].into());
    until("the end of all attempts", || async {
        if b.connections(&a) > 0 {
            b.ask(&a).await.unwrap_err();
        }
        a.transport.shared.endpoint.open_connections() == 0
    })
    .await;
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn distant_node_learns_that_it_was_removed() {
    let (a, b, distant) = distant_nodes().await;
    b.transport.deny([a.peer.node].into());
    until("the report of the removal", || async {
        let opened = a.transport.open(distant, StreamKind::Session).await;
        let is_removed = matches!(opened, Err(TransportError::Removed { .. }));
        if !is_removed {
            sleep(Duration::from_secs(5)).await; // like a node that tries the other managers first
        }
        is_removed
    })
    .await;
    a.stop().await;
    b.stop().await;
}
