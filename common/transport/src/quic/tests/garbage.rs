//! Tests that invalid packets, streams and handshakes do not affect other nodes.

use model::limits::{HANDSHAKES_PER_ADDRESS_MAX, JOIN_CONNECTIONS_MAX};
use model::random::{Random, SeededRandom};

use super::super::socket::FaultySocket;
use super::super::tls;
use super::*;

#[tokio::test]
async fn random_packets_do_not_affect_connections() {
    let (_root, a, b) = two_managers();
    a.ask(&b).await.unwrap();
    let before = a.connection(&b).unwrap().stable_id();
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut random = SeededRandom::new(1, "garbage");
    for round in 0..2000 {
        let mut packet = vec![0; (random.next_u64() % 1400) as usize + 1];
        random.fill(&mut packet);
        if round % 3 == 0 {
            // Packets that look like the start of a connection are processed further than random ones.
            packet.resize(1200, 0);
            packet[..6].copy_from_slice(&[0xc3, 0, 0, 0, 1, 8]);
        }
        socket.send_to(&packet, b.peer.addr).await.unwrap();
        if round % 100 == 0 {
            a.ask(&b).await.unwrap();
        }
    }
    a.ask(&b).await.unwrap();
    assert_eq!(a.connection(&b).unwrap().stable_id(), before);
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn unknown_kind_only_resets_its_stream() {
    let (_root, a, b) = two_managers();
    a.ask(&b).await.unwrap();
    let connection = a.connection(&b).unwrap();
    for byte in [0, 8, 99, 255, StreamKind::Join as u8, StreamKind::RaftSnapshot as u8] {
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_all(&[byte; 100]).await.unwrap();
        let answer = timeout(PATIENCE, recv.read_to_end(10)).await.expect("the peer must respond");
        assert!(matches!(answer, Err(quinn::ReadToEndError::Read(quinn::ReadError::Reset(_)))), "{byte}");
    }
    // A stream that ends before its kind was sent.
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    send.finish().unwrap();
    assert!(timeout(PATIENCE, recv.read_to_end(10)).await.expect("the peer must respond").is_err());
    a.ask(&b).await.unwrap();
    assert_eq!(b.received.lock().unwrap().streams.len(), 2);
    assert!(connection.close_reason().is_none());
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn stream_without_a_kind_times_out() {
    let (_root, a, b) = two_managers();
    a.ask(&b).await.unwrap();
    let connection = a.connection(&b).unwrap();
    let (send, mut recv) = connection.open_bi().await.unwrap();
    // Nothing is sent yet: the peer only learns of a stream with its first frame.
    let _ = send.set_priority(1);
    let mut stalled = Vec::new();
    for _ in 0..20 {
        let (mut send, recv) = connection.open_bi().await.unwrap();
        send.write_all(&[]).await.unwrap();
        stalled.push((send, recv));
    }
    // A later stream sends data. This also tells the peer about all streams that were opened before it.
    let (mut last, mut answer) = connection.open_bi().await.unwrap();
    last.write_all(&[StreamKind::Session as u8, 42]).await.unwrap();
    let mut byte = [0];
    timeout(PATIENCE, answer.read_exact(&mut byte)).await.unwrap().unwrap();
    assert_eq!(byte, [42]);
    let ended = timeout(PATIENCE, recv.read_to_end(1)).await.expect("the stalled stream must end");
    assert!(ended.is_err());
    for (_send, mut recv) in stalled {
        assert!(timeout(PATIENCE, recv.read_to_end(1)).await.expect("all stalled streams must end").is_err());
    }
    a.ask(&b).await.unwrap();
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn unread_stream_blocks_only_its_sender() {
    let root = authority();
    let a = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    let c = EchoNode::start(identity(&root, 30, NodeRole::Manager));
    let tasks = BackgroundTasks::new();
    let settings = QuicSettings::new("127.0.0.1:0".parse().unwrap());
    let (b, mut arrivals) =
        QuicTransport::start(settings, identity(&root, 20, NodeRole::Manager), &tasks, Arc::new(SystemClock))
            .unwrap();
    let b_peer = Peer { node: NodeId(20), addr: b.local_addr() };
    // A stream that the peer never reads can only send as much data as its flow control window permits.
    let mut flood = a.transport.open(b_peer, StreamKind::Session).await.unwrap();
    let block = vec![0; 1 << 20];
    let mut written = 0;
    while let Ok(Ok(())) = timeout(Duration::from_millis(500), flood.send.write_all(&block)).await {
        written += block.len();
        assert!(written < 64 << 20, "no limit stopped the sender");
    }
    let unread = arrivals.streams.recv().await.unwrap();
    let mut other = c.transport.open(b_peer, StreamKind::Session).await.unwrap();
    other.send.write_all(b"hi").await.unwrap();
    let mut incoming = timeout(PATIENCE, arrivals.streams.recv()).await.unwrap().unwrap();
    let mut words = [0; 2];
    incoming.stream.recv.read_exact(&mut words).await.unwrap();
    assert_eq!(&words, b"hi");
    drop(unread);
    b.stop().await;
    a.stop().await;
    c.stop().await;
}

#[tokio::test]
async fn unread_datagrams_are_dropped() {
    let (_root, a, b) = two_managers();
    a.ask(&b).await.unwrap();
    for round in 0..(DATAGRAM_ARRIVALS_MAX as u32 * 2) {
        a.transport.datagram(b.peer, Bytes::copy_from_slice(&round.to_be_bytes()));
        if round % 64 == 0 {
            a.ask(&b).await.unwrap();
        }
    }
    assert!(b.datagrams.lock().await.len() <= DATAGRAM_ARRIVALS_MAX);
    a.ask(&b).await.unwrap();
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn unfinished_handshakes_do_not_block_other_clients() {
    let root = authority();
    let at = |addr: &str| addr.parse::<SocketAddr>().unwrap();
    let manager = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    // A client that starts handshakes but ignores all responses.
    let socket = TokioRuntime.wrap_udp_socket(UdpSocket::bind("127.0.0.3:0").unwrap()).unwrap();
    let faults = TransportFaults::default();
    let deaf = Arc::new(FaultySocket { socket, faults: faults.clone() });
    let config = quinn::EndpointConfig::default();
    let endpoint =
        quinn::Endpoint::new_with_abstract_socket(config, None, deaf, Arc::new(TokioRuntime)).unwrap();
    faults.cut_incoming(true);
    let begun: Vec<_> = (0..HANDSHAKES_PER_ADDRESS_MAX * 2)
        .map(|_| {
            let config = tls::join_client(None).unwrap();
            endpoint.connect_with(config, manager.peer.addr, tls::MANAGER_NAME).unwrap()
        })
        .collect();
    let stats = || manager.transport.shared.endpoint.stats();
    until("all permits of the address to be in use", || async { stats().ignored_handshakes > 0 }).await;
    assert!(stats().accepted_handshakes <= HANDSHAKES_PER_ADDRESS_MAX as u64);
    const { assert!(HANDSHAKES_PER_ADDRESS_MAX > JOIN_CONNECTIONS_MAX) };
    // Other addresses can connect, and so can this address, after the unfinished handshakes have timed out.
    let elsewhere =
        EchoNode::start_at(at("127.0.0.2:0"), identity(&root, 20, NodeRole::Worker), Arc::new(SystemClock));
    elsewhere.ask(&manager).await.unwrap();
    drop(begun);
    let neighbour =
        EchoNode::start_at(at("127.0.0.3:0"), identity(&root, 30, NodeRole::Worker), Arc::new(SystemClock));
    neighbour.reach(&manager).await;
    for node in [manager, elsewhere, neighbour] {
        node.stop().await;
    }
}
