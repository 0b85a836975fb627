//! Tests that connections outlive the certificates with which they were established, and that nodes can be recognized
//! by their key.

use model::identity::NodeCertificate;

use super::*;

fn renewed(root: &RootAuthority, present: &NodeIdentity, trusting: &str) -> NodeIdentity {
    let key = NodeKey::generate().unwrap();
    let request = key.signing_request().unwrap();
    let pem = root.sign(&request, present.node, CLUSTER, present.role, DAY, SystemClock.now()).unwrap();
    NodeIdentity::new(&pem, key, trusting).unwrap()
}

/// Waits until a condition is true.
async fn until(what: impl Fn() -> bool) {
    let look = async {
        while !what() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, look).await.expect("the condition must become true");
}

#[tokio::test]
async fn a_connection_outlives_the_certificates_it_was_made_with() {
    let root = authority();
    let hour = Duration::from_secs(3600);
    let clock = Arc::new(MovableClock::default());
    let [first, second] = [10, 20].map(|node| identity_in(&root, CLUSTER, node, NodeRole::Manager, hour));
    let listen = "127.0.0.1:0".parse().unwrap();
    let a = EchoNode::start_at(listen, first.clone(), clock.clone());
    let b = EchoNode::start_at(listen, second.clone(), clock.clone());
    let mut stream = a.transport.open(b.peer, StreamKind::Session).await.unwrap();
    let live = a.connection(&b).unwrap();
    for (node, identity) in [(&a, &first), (&b, &second)] {
        node.transport.set_identity(renewed(&root, identity, root.certificate_pem())).unwrap();
    }
    let proved = |node: &EchoNode, other: &EchoNode| {
        let peers = node.transport.shared.peers();
        let late = SystemClock.now().plus(hour * 2);
        peers
            .links_to(other.peer.node)
            .all(|link| link.proof_status(SystemClock.monotonic(), late) == link::ProofStatus::Valid)
    };
    until(|| proved(&a, &b) && proved(&b, &a)).await;
    clock.advance(hour * 2);
    sleep(3 * TICK).await; // both nodes check their connections in this time
    assert!(live.close_reason().is_none(), "{:?}", live.close_reason());
    stream.send.write_all(b"still").await.unwrap();
    let mut answer = [0; 5];
    timeout(PATIENCE, stream.recv.read_exact(&mut answer)).await.unwrap().unwrap();
    assert_eq!(&answer, b"still");
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn ca_rotation_disconnects_only_nodes_without_a_new_certificate() {
    let (old, new) = (authority(), authority());
    let identities = [10, 20, 30].map(|node| identity(&old, node, NodeRole::Manager));
    let [a, b, c] = identities.clone().map(EchoNode::start);
    a.ask(&b).await.unwrap();
    a.ask(&c).await.unwrap();
    let (with_b, with_c) = (a.connection(&b).unwrap(), a.connection(&c).unwrap());
    let both = format!("{}{}", old.certificate_pem(), new.certificate_pem());
    for (node, identity) in [&a, &b, &c].into_iter().zip(&identities) {
        node.transport.set_identity(identity.with_root_certificates(&both).unwrap()).unwrap();
    }
    let next = [&identities[0], &identities[1]].map(|identity| renewed(&new, identity, &both));
    a.transport.set_identity(next[0].clone()).unwrap();
    b.transport.set_identity(next[1].clone()).unwrap();
    a.transport.set_identity(next[0].with_root_certificates(new.certificate_pem()).unwrap()).unwrap();
    b.transport.set_identity(next[1].with_root_certificates(new.certificate_pem()).unwrap()).unwrap();
    // The third node has missed the change of the root CA.
    let reason = timeout(PATIENCE, with_c.closed()).await.expect("the connection must be closed");
    assert!(
        reason.to_string().contains("expired") || reason == quinn::ConnectionError::LocallyClosed,
        "{reason}"
    );
    assert!(with_b.close_reason().is_none(), "{:?}", with_b.close_reason());
    a.ask(&b).await.unwrap();
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test]
async fn node_with_known_key_can_only_renew_its_certificate() {
    let root = authority();
    let expired = identity_in(&root, CLUSTER, 20, NodeRole::Manager, Duration::ZERO);
    let worker = identity_in(&root, CLUSTER, 21, NodeRole::Worker, Duration::ZERO);
    let a = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    let (late, other) = (EchoNode::start(expired.clone()), EchoNode::start(worker.clone()));
    let open = async |node: &EchoNode, kind| ask(&node.transport, a.peer, kind).await;
    assert!(open(&late, StreamKind::Renew).await.unwrap_err().contains("expired"));
    let known = [expired.key().public_key().to_vec(), worker.key().public_key().to_vec()];
    let key_lookup: KnownKeyLookup =
        Arc::new(move |facts: &NodeCertificate| known.contains(&facts.public_key).then_some(facts.role));
    a.transport.set_key_lookup(Some(key_lookup));
    sleep(Duration::from_millis(400)).await; // rejected nodes pause before they connect again
    for kind in StreamKind::ALL {
        use StreamKind::{Manager, Raft, RaftAppend, RaftSnapshot, Renew};
        let for_late = [Manager, Raft, RaftAppend, RaftSnapshot, Renew];
        assert_eq!(open(&late, kind).await.is_ok(), for_late.contains(&kind), "{kind:?}");
        assert_eq!(open(&other, kind).await.is_ok(), kind == Renew, "{kind:?}");
    }
    // The node that recognizes the key can also connect to the other node.
    ask(&a.transport, late.peer, StreamKind::Raft).await.unwrap();
    // With a new certificate, the node has all of its permissions again, on the same connection.
    late.transport.set_identity(renewed(&root, &expired, root.certificate_pem())).unwrap();
    let all = async {
        while open(&late, StreamKind::Session).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, all).await.expect("the node must get its permissions back");
    for node in [a, late, other] {
        node.stop().await;
    }
}
