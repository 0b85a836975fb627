//! Tests what a malicious worker can do with its own certificate.

use super::*;

#[tokio::test]
async fn only_managers_can_accept_the_streams_that_a_node_obeys() {
    let root = authority();
    let evil = EchoNode::start(identity(&root, 66, NodeRole::Worker));
    let manager = EchoNode::start(identity(&root, 10, NodeRole::Manager));
    let worker = EchoNode::start(identity(&root, 20, NodeRole::Worker));
    let for_managers = [
        StreamKind::Session,
        StreamKind::Renew,
        StreamKind::Attach,
        StreamKind::Lease,
        StreamKind::Blob,
        StreamKind::Manager,
        StreamKind::Raft,
        StreamKind::RaftAppend,
        StreamKind::RaftSnapshot,
    ];
    for victim in [&manager, &worker] {
        for kind in for_managers {
            let error = victim.transport.open(evil.peer, kind).await.err();
            assert!(matches!(error, Some(TransportError::NotManager { .. })), "{kind:?}: {error:?}");
        }
    }
    assert!(evil.received.lock().unwrap().streams.is_empty());
    // A worker can still accept these streams: managers read the logs of every node, and every node connects to tasks
    // on every other node.
    ask(&manager.transport, evil.peer, StreamKind::Logs).await.unwrap();
    ask(&worker.transport, evil.peer, StreamKind::Mesh).await.unwrap();
    for node in [evil, manager, worker] {
        node.stop().await;
    }
}

#[tokio::test]
async fn only_a_manager_can_report_that_a_node_was_removed() {
    let root = authority();
    let victim = EchoNode::start(identity(&root, 20, NodeRole::Worker));
    for (id, role) in [(66, NodeRole::Worker), (10, NodeRole::Manager)] {
        let node = EchoNode::start(identity(&root, id, role));
        ask(&victim.transport, node.peer, StreamKind::Mesh).await.unwrap();
        node.transport.deny([victim.peer.node].into());
        let error = victim.transport.open(node.peer, StreamKind::Session).await.err().unwrap();
        assert_eq!(
            matches!(error, TransportError::Removed { .. }),
            role == NodeRole::Manager,
            "{role}: {error}"
        );
        node.stop().await;
    }
    victim.stop().await;
}

#[tokio::test]
async fn a_worker_cannot_answer_join_requests() {
    // The test module `joining` covers the complete exchange. Here, the client even has the correct root certificate.
    let root = authority();
    let evil = EchoNode::start(identity(&root, 66, NodeRole::Worker));
    let request = model::wire::join::CertificateRequest {
        level_max: Default::default(),
        csr: NodeKey::generate().unwrap().signing_request().unwrap(),
        token: "a secret".into(),
        availability: model::object::NodeAvailability::Active,
    };
    let error = join::request_certificate(evil.peer.addr, root.certificate_pem(), request).await.unwrap_err();
    assert!(matches!(error, join::JoinError::NotTrusted { .. }), "{error}");
    assert!(evil.received.lock().unwrap().streams.is_empty(), "the token was not sent");
    evil.stop().await;
}
