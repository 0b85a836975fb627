//! Tests what clients without a certificate can do.

use model::identity::JoinToken;
use model::limits::{
    JOIN_CONNECTIONS_MAX, JOIN_CONNECTIONS_PER_ADDRESS_MAX, JOIN_FRAME_BYTES_MAX, JOIN_STREAMS_MAX,
};
use model::object::NodeAvailability;
use model::random::SystemRandom;
use model::wire::join::{CertificateRequest, IssuedCertificate, NodeJoinRequest, NodeJoinResponse};
use system::frame;

use super::super::{join, tls};
use super::*;

/// A manager that responds to join requests like a real one, but does not check the join token.
struct JoinTestManager {
    transport: Arc<QuicTransport>,
    root: Arc<RootAuthority>,
    tasks: BackgroundTasks,
}

impl JoinTestManager {
    fn start(listen: SocketAddr, role: NodeRole) -> Self {
        let root = authority();
        let identity = identity(&root, 10, role);
        Self::start_as(listen, root, identity)
    }

    fn start_as(listen: SocketAddr, root: RootAuthority, identity: NodeIdentity) -> Self {
        let root = Arc::new(root);
        let tasks = BackgroundTasks::new();
        let (transport, arrivals) =
            QuicTransport::start(QuicSettings::new(listen), identity, &tasks, Arc::new(SystemClock)).unwrap();
        let (answering, answer_root) = (tasks.clone(), root.clone());
        let mut streams = arrivals.streams;
        tasks.spawn_until_stopped(async move {
            while let Some(incoming) = streams.recv().await {
                if incoming.kind != StreamKind::Join {
                    continue;
                }
                assert_eq!(incoming.from, None);
                let root = answer_root.clone();
                answering.spawn_until_stopped(async move {
                    let mut stream = incoming.stream;
                    let request = frame::expect_message(&mut stream.recv, JOIN_FRAME_BYTES_MAX).await;
                    let Ok(request) = request else { return };
                    let response = match request {
                        NodeJoinRequest::RootCertificate => {
                            NodeJoinResponse::RootCertificate { pem: root.certificate_pem().into() }
                        }
                        NodeJoinRequest::Certificate(request) => issue(&root, &request),
                    };
                    let _ = frame::write_message(&mut stream.send, &response).await;
                    let _ = stream.send.shutdown().await;
                });
            }
        });
        Self { transport, root, tasks }
    }

    fn addr(&self) -> SocketAddr {
        self.transport.local_addr()
    }

    fn token(&self) -> JoinToken {
        JoinToken::generate(self.root.certificate_pem(), &mut SystemRandom)
    }

    async fn stop(self) {
        self.transport.stop().await;
        self.tasks.stop().await;
    }
}

fn issue(root: &RootAuthority, request: &CertificateRequest) -> NodeJoinResponse {
    let (node, role) = (NodeId(20), NodeRole::Worker);
    match root.sign(&request.csr, node, CLUSTER, role, DAY, SystemClock.now()) {
        Ok(certificate_pem) => NodeJoinResponse::Certificate(IssuedCertificate {
            certificate_pem,
            root_pem: root.certificate_pem().into(),
            node,
            cluster: CLUSTER,
            role,
            managers: Vec::new(),
            at_rest: None,
            liveness: Default::default(),
        }),
        Err(error) => NodeJoinResponse::Refused { reason: error.to_string() },
    }
}

fn certificate_request(key: &NodeKey) -> CertificateRequest {
    CertificateRequest {
        level_max: Default::default(),
        csr: key.signing_request().unwrap(),
        token: String::new(),
        availability: NodeAvailability::Active,
    }
}

#[tokio::test]
async fn a_new_node_gets_its_certificate_and_becomes_a_member() {
    let listen = loopback();
    let manager = JoinTestManager::start(listen, NodeRole::Manager);
    let root_pem = join::fetch_root(manager.addr(), manager.token().digest()).await.unwrap();
    assert_eq!(root_pem, manager.root.certificate_pem());
    let key = NodeKey::generate().unwrap();
    let answer =
        join::request_certificate(manager.addr(), &root_pem, certificate_request(&key)).await.unwrap();
    let NodeJoinResponse::Certificate(issued) = answer else { panic!("{answer:?}") };
    let identity = NodeIdentity::new(&issued.certificate_pem, key, &issued.root_pem).unwrap();
    assert_eq!((identity.node, identity.role), (NodeId(20), NodeRole::Worker));
    manager.stop().await;
}

/// The clock of a machine without a clock battery starts in the past.
#[tokio::test]
async fn a_new_node_whose_clock_is_behind_gets_its_certificate() {
    let root = authority();
    let identity = identity_of_tomorrow(&root, 10, NodeRole::Manager);
    let manager = JoinTestManager::start_as(loopback(), root, identity);
    let root_pem = join::fetch_root(manager.addr(), manager.token().digest()).await.unwrap();
    let request = certificate_request(&NodeKey::generate().unwrap());
    let answer = join::request_certificate(manager.addr(), &root_pem, request).await.unwrap();
    assert!(matches!(answer, NodeJoinResponse::Certificate(_)), "{answer:?}");
    manager.stop().await;
}

#[tokio::test]
async fn root_of_another_cluster_is_rejected_before_the_token_is_sent() {
    let (manager, other) = (
        JoinTestManager::start(loopback(), NodeRole::Manager),
        JoinTestManager::start(loopback(), NodeRole::Manager),
    );
    let error = join::fetch_root(manager.addr(), other.token().digest()).await.unwrap_err();
    let hex = model::identity::token::to_hex(&other.token().digest());
    assert_eq!(error.to_string(), format!("remote CA does not match fingerprint. Expected: {hex}"));
    let request = certificate_request(&NodeKey::generate().unwrap());
    let error =
        join::request_certificate(manager.addr(), other.root.certificate_pem(), request).await.unwrap_err();
    assert!(matches!(error, join::JoinError::NotTrusted { .. }), "{error}");
    manager.stop().await;
    other.stop().await;
}

#[tokio::test]
async fn a_worker_cannot_pass_for_a_manager() {
    let worker = JoinTestManager::start(loopback(), NodeRole::Worker);
    let request = certificate_request(&NodeKey::generate().unwrap());
    let error =
        join::request_certificate(worker.addr(), worker.root.certificate_pem(), request).await.unwrap_err();
    assert!(matches!(error, join::JoinError::NotTrusted { .. }), "{error}");
    worker.stop().await;
}

#[tokio::test]
async fn join_fails_in_time_if_no_manager_responds() {
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let addr = silent.local_addr().unwrap();
    let error =
        timeout(PATIENCE, join::fetch_root(addr, [0; 32])).await.expect("the attempt must end").unwrap_err();
    assert_eq!(error.to_string(), format!("cannot reach a manager at {addr}: no answer"));
}

async fn connect_without_certificate(manager: &JoinTestManager) -> (quinn::Endpoint, quinn::Connection) {
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let config = tls::join_client(None).unwrap();
    let connection = endpoint.connect_with(config, manager.addr(), tls::MANAGER_NAME).unwrap().await.unwrap();
    (endpoint, connection)
}

#[tokio::test]
async fn client_without_certificate_opens_only_few_join_streams() {
    let manager = JoinTestManager::start(loopback(), NodeRole::Manager);
    let (_endpoint, connection) = connect_without_certificate(&manager).await;
    for kind in StreamKind::ALL.into_iter().filter(|kind| *kind != StreamKind::Join).take(3) {
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_all(&[kind as u8]).await.unwrap();
        let answer = timeout(PATIENCE, recv.read_to_end(10)).await.expect("the manager must respond");
        assert!(answer.is_err(), "{kind:?}");
    }
    let (_endpoint, connection) = connect_without_certificate(&manager).await;
    let mut open = Vec::new();
    for _ in 0..JOIN_STREAMS_MAX {
        open.push(
            timeout(PATIENCE, connection.open_bi()).await.expect("the stream must be permitted").unwrap(),
        );
    }
    assert!(
        timeout(Duration::from_millis(300), connection.open_bi()).await.is_err(),
        "the limit must be enforced"
    );
    // The client cannot send more data than the flow control window permits.
    let (send, _recv) = &mut open[0];
    send.write_all(&[StreamKind::Join as u8]).await.unwrap();
    send.write_all(&u32::MAX.to_be_bytes()).await.unwrap(); // the length of a frame that exceeds the limit
    let flood = async {
        let mut written = 0;
        while let Ok(()) = send.write_all(&[0; 64 << 10]).await {
            written += 64 << 10;
            assert!(written < 16 << 20, "no limit stopped the sender");
        }
    };
    let _ = timeout(Duration::from_secs(1), flood).await;
    // The client sends nothing more, so its connection is closed.
    let reason = timeout(PATIENCE, connection.closed()).await.expect("the connection must be closed");
    assert!(reason.to_string().contains("idle"), "{reason}");
    manager.stop().await;
}

#[tokio::test]
async fn limit_on_joining_clients_does_not_affect_members() {
    let manager = JoinTestManager::start(loopback(), NodeRole::Manager);
    const { assert!(JOIN_CONNECTIONS_PER_ADDRESS_MAX < JOIN_CONNECTIONS_MAX) };
    let mut held = Vec::new();
    for _ in 0..JOIN_CONNECTIONS_PER_ADDRESS_MAX {
        held.push(connect_without_certificate(&manager).await);
    }
    let (_endpoint, one_more) = connect_without_certificate(&manager).await;
    let reason = timeout(PATIENCE, one_more.closed()).await.expect("the connection must be rejected");
    assert!(reason.to_string().contains("too many connections"), "{reason}");
    // The limit does not apply to nodes with a certificate.
    let member = EchoNode::start(identity(&manager.root, 30, NodeRole::Manager));
    let peer = Peer { node: NodeId(10), addr: manager.addr() };
    member.transport.open(peer, StreamKind::Raft).await.unwrap();
    // A new node waits until the number of connections is below the limit.
    let joining = join::fetch_root(manager.addr(), manager.token().digest());
    let (joined, ()) = tokio::join!(joining, async {
        sleep(Duration::from_millis(300)).await;
        drop(held.split_off(held.len() - 4));
    });
    assert_eq!(joined.unwrap(), manager.root.certificate_pem());
    member.stop().await;
    manager.stop().await;
}

#[tokio::test]
async fn member_protocol_requires_a_certificate() {
    let manager = JoinTestManager::start(loopback(), NodeRole::Manager);
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let config = tls::tests::anonymous_member();
    let connection = endpoint.connect_with(config, manager.addr(), tls::MANAGER_NAME).unwrap().await.unwrap();
    let reason = timeout(PATIENCE, connection.closed()).await.expect("the connection must be closed");
    assert!(reason.to_string().contains("a certificate is required"), "{reason}");
    manager.stop().await;
}
