//! Tests which nodes the transport accepts, and the reasons that rejected nodes get.

use super::*;

#[tokio::test]
async fn worker_cannot_open_manager_streams() {
    let root = authority();
    let worker = EchoNode::start(identity(&root, 10, NodeRole::Worker));
    let manager = EchoNode::start(identity(&root, 20, NodeRole::Manager));
    let kinds = [
        StreamKind::Raft,
        StreamKind::RaftAppend,
        StreamKind::RaftSnapshot,
        StreamKind::Manager,
        StreamKind::Logs,
        StreamKind::Engine,
        StreamKind::ImageSend,
    ];
    for kind in kinds {
        let error = ask(&worker.transport, manager.peer, kind).await.unwrap_err();
        assert!(error.contains("stream") || error.contains("reset"), "{kind:?}: {error}");
    }
    // Only the stream was rejected, the connection is still open.
    let before = worker.connection(&manager).unwrap().stable_id();
    worker.ask(&manager).await.unwrap();
    assert_eq!(worker.connection(&manager).unwrap().stable_id(), before);
    let kinds: Vec<_> = manager.received.lock().unwrap().streams.iter().map(|(kind, _)| *kind).collect();
    assert_eq!(kinds, [StreamKind::Session]);
    worker.stop().await;
    manager.stop().await;
}

#[tokio::test]
async fn a_node_of_another_cluster_is_refused_with_the_reason() {
    let root = authority();
    let other_root = authority();
    let ours = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    // The certificate was issued by the same root CA for another cluster. Both nodes notice this.
    let stranger = EchoNode::start(identity_in(&root, ClusterId(2), 20, NodeRole::Manager, DAY));
    let error = stranger.ask(&ours).await.unwrap_err();
    assert!(error.contains("the certificate belongs to another cluster"), "{error}");
    // The certificate was issued by another root CA. The node that connects notices this first.
    let foreign = EchoNode::start(identity(&other_root, 30, NodeRole::Manager));
    let error = foreign.ask(&ours).await.unwrap_err();
    assert!(error.contains("invalid peer certificate"), "{error}");
    assert!(ours.received.lock().unwrap().streams.is_empty());
    for node in [ours, stranger, foreign] {
        node.stop().await;
    }
}

/// Connects with a client that accepts the server's certificate, so that the server must reject the connection.
async fn call_unchecked(identity: &NodeIdentity, lenient: &NodeIdentity, to: Peer) -> ConnectFailure {
    call_with(tls::tests::configs_trusting(identity, lenient), to).await
}

async fn call_with(configs: quinn::ClientConfig, to: Peer) -> ConnectFailure {
    let mut endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    endpoint.set_default_client_config(configs);
    let connection = match endpoint.connect(to.addr, &tls::server_name(to.node)).unwrap().await {
        Ok(connection) => connection,
        Err(error) => return close::explain(&error),
    };
    let error = match timeout(PATIENCE, connection.accept_uni()).await.unwrap() {
        Ok(_) => panic!("the client was accepted"),
        Err(error) => error,
    };
    close::explain(&error)
}

use super::super::close::{self, ConnectFailure};
use super::super::tls;

#[tokio::test]
async fn client_with_invalid_certificate_gets_the_reason() {
    let root = authority();
    let ours_identity = identity(&root, 10, NodeRole::Manager);
    let ours = EchoNode::start(ours_identity.clone());
    let cases = [
        (
            identity_in(&root, ClusterId(2), 20, NodeRole::Manager, DAY),
            "the certificate belongs to another cluster",
        ),
        (identity(&authority(), 20, NodeRole::Manager), "the certificate belongs to another cluster"),
        (identity_in(&root, CLUSTER, 20, NodeRole::Manager, Duration::ZERO), "the certificate has expired"),
        (identity(&root, 10, NodeRole::Manager), "another node has the same ID"),
    ];
    for (identity, reason) in cases {
        let lost = call_unchecked(&identity, &ours_identity, ours.peer).await;
        assert_eq!(lost, ConnectFailure::Refused(reason.into()));
    }
    ours.stop().await;
}

#[tokio::test]
async fn certificate_from_the_future_is_accepted() {
    let root = authority();
    let today = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    let tomorrow = EchoNode::start(identity_of_tomorrow(&root, 20, NodeRole::Manager));
    tomorrow.ask(&today).await.unwrap();
    let other = EchoNode::start(identity(&root, 30, NodeRole::Worker));
    other.ask(&tomorrow).await.unwrap();
    for node in [today, tomorrow, other] {
        node.stop().await;
    }
}

#[tokio::test]
async fn expired_node_is_disconnected_with_the_reason() {
    let root = authority();
    let a = EchoNode::start(identity_in(&root, CLUSTER, 10, NodeRole::Manager, Duration::from_secs(3600)));
    let clock = Arc::new(MovableClock::default());
    let listen = "127.0.0.1:0".parse().unwrap();
    let b = EchoNode::start_at(listen, identity(&root, 20, NodeRole::Manager), clock.clone());
    a.ask(&b).await.unwrap();
    let live = a.connection(&b).unwrap();
    clock.advance(Duration::from_secs(2 * 3600));
    // The open connection is closed, and new ones are rejected.
    let reason = timeout(PATIENCE, live.closed()).await.expect("the connection must be closed");
    assert!(reason.to_string().contains("the certificate has expired"), "{reason}");
    let error = a.transport.open(b.peer, StreamKind::Session).await.err().unwrap();
    let TransportError::Refused { reason, .. } = &error else { panic!("{error}") };
    assert_eq!(reason, "the certificate has expired");
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn removed_node_is_disconnected_and_rejected() {
    let (root, a, b) = two_managers();
    let c = EchoNode::start(identity(&root, 30, NodeRole::Manager));
    a.ask(&b).await.unwrap();
    a.ask(&c).await.unwrap();
    let (live, other) = (a.connection(&b).unwrap(), a.connection(&c).unwrap());
    b.transport.deny([a.peer.node].into());
    let reason = timeout(PATIENCE, live.closed()).await.expect("the connection must be closed");
    assert!(reason.to_string().contains("was removed from the cluster"), "{reason}");
    let error = a.transport.open(b.peer, StreamKind::Session).await.err().unwrap();
    assert!(matches!(&error, TransportError::Removed { .. }), "{error}");
    // The node that has rejected the peer does not connect to it either.
    let error = b.ask(&a).await.unwrap_err();
    assert!(error.contains("removed"), "{error}");
    assert!(other.close_reason().is_none());
    // Only nodes in the latest list are rejected.
    b.transport.deny(BTreeSet::new());
    a.reach(&b).await;
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test]
async fn connecting_to_the_wrong_node_fails() {
    let (_root, a, b) = two_managers();
    let wrong = Peer { node: NodeId(77), addr: b.peer.addr };
    let error = a.transport.open(wrong, StreamKind::Session).await.err().unwrap();
    let TransportError::WrongNode { expected, found, .. } = error else { panic!("{error}") };
    assert_eq!((expected, found), (NodeId(77), b.peer.node));
    let own = a.transport.open(a.peer, StreamKind::Session).await.err().unwrap();
    assert!(own.to_string().contains("the node itself"), "{own}");
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn a_new_certificate_is_used_without_losing_connections() {
    let (root, a, b) = two_managers();
    a.ask(&b).await.unwrap();
    let live = a.connection(&b).unwrap();
    let mut stream = a.transport.open(b.peer, StreamKind::Session).await.unwrap();
    a.transport.set_identity(identity(&root, 10, NodeRole::Manager)).unwrap();
    b.transport.set_identity(identity(&root, 20, NodeRole::Manager)).unwrap();
    echo_check(&mut stream, b"still here").await.unwrap();
    a.ask(&b).await.unwrap();
    assert_eq!(a.connection(&b).unwrap().stable_id(), live.stable_id());
    let c = EchoNode::start(identity(&root, 30, NodeRole::Manager));
    for (from, to) in [(&c, &a), (&b, &c)] {
        from.ask(to).await.unwrap();
    }
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test]
async fn new_role_applies_immediately() {
    let root = authority();
    let a = EchoNode::start(identity(&root, 10, NodeRole::Worker));
    let b = EchoNode::start(identity(&root, 20, NodeRole::Manager));
    a.ask(&b).await.unwrap();
    assert!(ask(&a.transport, b.peer, StreamKind::Raft).await.is_err());
    a.transport.set_identity(identity(&root, 10, NodeRole::Manager)).unwrap();
    ask(&a.transport, b.peer, StreamKind::Raft).await.unwrap();
    a.transport.set_identity(identity(&root, 10, NodeRole::Worker)).unwrap();
    assert!(ask(&a.transport, b.peer, StreamKind::Raft).await.is_err());
    let last = b.received.lock().unwrap().streams.last().cloned().unwrap();
    assert_eq!((last.0, last.1.unwrap().role), (StreamKind::Raft, NodeRole::Manager));
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn api_certificate_is_rejected_by_nodes() {
    use model::identity::ApiServerNames;
    use model::identity::certificate::certificates_from_pem;
    use model::object::{AccessRole, ClientRecord, ClientSerial};

    let root = authority();
    let ours_identity = identity(&root, 10, NodeRole::Manager);
    let ours = EchoNode::start(ours_identity.clone());
    let now = SystemClock.now();
    let key = NodeKey::generate().unwrap();
    let csr = key.signing_request().unwrap();
    let client = |role| {
        let record = ClientRecord {
            name: "alice".into(),
            role,
            stacks: Default::default(),
            issued: now,
            expires: now.plus(DAY),
            was_used: false,
            hosts: Vec::new(),
            revoked: None,
        };
        root.sign_client(&csr, CLUSTER, ClientSerial(1 << 126), &record).unwrap()
    };
    for pem in AccessRole::ALL.map(client) {
        let chain = certificates_from_pem(&pem).unwrap();
        let lost = call_with(tls::tests::configs_showing(chain, &key, &ours_identity), ours.peer).await;
        assert_eq!(lost, ConnectFailure::Refused("the certificate belongs to another cluster".into()));
    }
    // The certificate that managers present to API clients is not accepted as a client certificate either.
    let pem = root.sign_api_server(&csr, CLUSTER, &ApiServerNames::default(), DAY, now).unwrap();
    let chain = certificates_from_pem(&pem).unwrap();
    let lost = call_with(tls::tests::configs_showing(chain, &key, &ours_identity), ours.peer).await;
    assert!(!matches!(&lost, ConnectFailure::Refused(reason) if reason.is_empty()), "{lost:?}");
    assert!(ours.received.lock().unwrap().streams.is_empty());
    ours.stop().await;
}
