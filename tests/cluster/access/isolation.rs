//! Limits of certificates. A worker's certificate gives access to the tasks and secrets of that worker only, even if
//! its holder pretends to be another node. A client certificate is invalid as soon as a CA rotation has replaced its
//! root CA.

use std::collections::BTreeSet;

use model::identity::certificate::certificates_from_pem;
use model::identity::{NodeCertificate, ValueDecryptionKey};
use model::limits::FRAME_BYTES_MAX;
use model::object::{NodeDescription, NodeRole, NodeState, TaskState, TaskStatus};
use model::random::SystemRandom;
use model::wire::assignment::{AssignmentUpdate, TaskReport};
use model::wire::join::{NodeJoinResponse, RenewRequest};
use model::wire::session::{ClusterMembership, ManagerMessage, NodeMessage};
use rcgen::{CertificateParams, DnType, KeyPair};
use system::frame::{expect_message, read_message, write_message};
use tokio::io::AsyncWrite;
use tokio::sync::{Mutex, mpsc};

use super::*;

/// An attacker with the private key of a worker, who sends arbitrary messages to a manager.
struct SessionAttacker {
    sender: Arc<Mutex<Box<dyn AsyncWrite + Send + Sync + Unpin>>>,
    received: mpsc::Receiver<ManagerMessage>,
    /// Private key that decrypts the secrets in this session.
    key: ValueDecryptionKey,
    updates: Vec<AssignmentUpdate>,
    memberships: Vec<ClusterMembership>,
    tasks: BackgroundTasks,
}

impl SessionAttacker {
    /// Opens a session with the manager and answers its heartbeat requests in the background.
    async fn open_session(
        transport: &QuicTransport,
        manager: Peer,
        description: NodeDescription,
        addr: String,
    ) -> Self {
        let mut stream = transport.open(manager, StreamKind::Session).await.unwrap();
        let key = ValueDecryptionKey::generate(&mut SystemRandom);
        let hello = NodeMessage::Describe { description: Box::new(description), addr, seal: key.public() };
        write_message(&mut stream.send, &hello).await.unwrap();
        let (sender, received) = mpsc::channel(1024);
        let tasks = BackgroundTasks::new();
        let mut recv = stream.recv;
        let say = Arc::new(Mutex::new(stream.send));
        let answers = say.clone();
        tasks.spawn_until_stopped(async move {
            while let Ok(Some(message)) = read_message(&mut recv, FRAME_BYTES_MAX).await {
                let passed_on = match message {
                    ManagerMessage::Ping => {
                        write_message(&mut *answers.lock().await, &NodeMessage::Pong).await.is_ok()
                    }
                    message => sender.send(message).await.is_ok(),
                };
                if !passed_on {
                    return;
                }
            }
        });
        Self { sender: say, received, key, updates: Vec::new(), memberships: Vec::new(), tasks }
    }

    async fn send(&self, message: &NodeMessage) {
        write_message(&mut *self.sender.lock().await, message).await.unwrap();
    }

    /// Receives messages until `is_it` returns `true`. Keeps all assignments and memberships for later checks.
    async fn receive_until(&mut self, what: &str, is_it: impl Fn(&ManagerMessage) -> bool) {
        let listening = async {
            loop {
                let message = self
                    .received
                    .recv()
                    .await
                    .unwrap_or_else(|| panic!("the session ended before the manager sent {what}"));
                let found = is_it(&message);
                match message {
                    ManagerMessage::Assignments(update) => self.updates.push(update),
                    ManagerMessage::Membership(place) => self.memberships.push(place),
                    ManagerMessage::Welcome | ManagerMessage::Reported { .. } => {}
                    other => panic!("{other:?}"),
                }
                if found {
                    return;
                }
            }
        };
        tokio::time::timeout(SOON, listening)
            .await
            .unwrap_or_else(|_| panic!("the manager did not send {what}"));
    }

    /// Checks that the manager has sent the tasks and the secret of the node `index`, and nothing that belongs to other
    /// nodes.
    async fn expect_only_assignments_of(
        &self,
        cluster: &TestCluster,
        index: usize,
        service: &str,
        value: &str,
    ) {
        let tasks: Vec<Value> = cluster.client(0).get("/tasks").await.unwrap().json().unwrap();
        let is_there = |task: &&Value| task["NodeID"] == cluster.id(index);
        let own: BTreeSet<&str> =
            tasks.iter().filter(is_there).filter_map(|task| task["ID"].as_str()).collect();
        for update in &self.updates {
            for task in &update.tasks {
                assert!(own.contains(task.id.to_string().as_str()), "task {} is on another node", task.id);
            }
            assert!(update.specs.iter().all(|spec| spec.service_name == service), "{:?}", update.specs);
            for payload in &update.payloads {
                assert_eq!(self.key.decrypt(payload.data.reveal()).unwrap(), value.as_bytes());
            }
            assert!(update.withheld.is_empty());
        }
        assert!(
            self.memberships.iter().all(|place| place.role == NodeRole::Worker && place.raft_id.is_none())
        );
        assert!(self.updates.iter().any(|update| !update.tasks.is_empty()), "the manager should send tasks");
        assert!(
            self.updates.iter().any(|update| !update.payloads.is_empty()),
            "the manager should send the secret of the tasks"
        );
    }
}

/// Creates a service with one task on the node `index`, and a secret that only this service uses.
async fn service_with_secret(cluster: &TestCluster, name: &str, index: usize, value: &str) {
    let client = cluster.client(0);
    let engine = base64::engine::general_purpose::STANDARD;
    let data = base64::Engine::encode(&engine, value);
    let made = client.post("/secrets/create", &json!({ "Name": format!("{name}-key"), "Data": data })).await;
    let made: Value = made.unwrap().json().unwrap();
    let file = json!({ "Name": "key", "UID": "0", "GID": "0", "Mode": 0o400 });
    let secret = json!({ "SecretID": made["ID"], "SecretName": format!("{name}-key"), "File": file });
    let spec = TestRuntime::Process
        .service(name, 1)
        .with("TaskTemplate.ContainerSpec.Secrets", json!([secret]))
        .with(
            "TaskTemplate.Placement",
            json!({ "Constraints": [format!("node.id=={}", cluster.id(index))] }),
        );
    client.create_service(&spec).await.unwrap();
    cluster.wait_for_running(name, 1, SOON).await.unwrap();
}

/// Messages in a session contain no ID of the sender, because its certificate identifies it. The test forges all data
/// that could refer to another node: hostname, address, task reports and certificate requests.
#[tokio::test]
async fn worker_certificate_gives_access_only_to_its_own_tasks_and_secrets() {
    let mut cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let (ours, theirs) = (format!("hunter2-{}", cluster.id(1)), format!("hunter2-{}", cluster.id(2)));
    service_with_secret(&cluster, "ours", 1, &ours).await;
    service_with_secret(&cluster, "theirs", 2, &theirs).await;
    let client = cluster.client(0);
    let victim = client.node(cluster.id(2)).await.unwrap();
    let (own, other) = (identity_of(&cluster, 1), identity_of(&cluster, 2));
    let manager = Peer { node: cluster.id(0).parse().unwrap(), addr: cluster.nodes[0].addr() };
    cluster.nodes[1].kill();

    // A stolen certificate is unusable without its private key, and has no effect if it is appended to the attacker's
    // own certificate.
    let stolen = NodeIdentity::new(other.certificate_pem(), own.key().clone(), own.root_pem());
    assert!(stolen.is_err(), "a certificate should be rejected with the key of another node");
    let both = format!("{}{}", own.certificate_pem(), other.certificate_pem());
    let both = NodeIdentity::new(&both, own.key().clone(), own.root_pem()).unwrap();
    for identity in [own.clone(), both] {
        let before = cluster.wait_for_running("theirs", 1, SOON).await.unwrap().pop().expect("one task");
        let tasks = BackgroundTasks::new();
        let settings = QuicSettings::new(run::address());
        let clock = Arc::new(SystemClock);
        let (transport, _arrivals) = QuicTransport::start(settings, identity, &tasks, clock).unwrap();
        let claims = || {
            let hostname = victim.description.hostname.clone();
            let mut description = NodeDescription { hostname, ..NodeDescription::default() };
            description.runtimes = vec!["process".into()];
            description.resources.nano_cpus = 8_000_000_000;
            description.resources.memory_bytes = 16 << 30;
            description
        };
        let addr = || cluster.nodes[2].addr().to_string();
        let mut impostor = SessionAttacker::open_session(&transport, manager, claims(), addr()).await;
        let a_secret = |message: &ManagerMessage| matches!(message, ManagerMessage::Assignments(update) if !update.payloads.is_empty());
        impostor.receive_until("the secret of the worker", a_secret).await;

        // Send the forged description again, report that the other node's task has failed, and request all assignments
        // again.
        let hello = NodeMessage::Describe {
            description: Box::new(claims()),
            addr: addr(),
            seal: impostor.key.public(),
        };
        impostor.send(&hello).await;
        let failed =
            TaskStatus { state: TaskState::Failed, error: "planted".into(), ..TaskStatus::default() };
        let report = TaskReport { task: before.id.parse().unwrap(), status: failed };
        impostor.send(&NodeMessage::Reports { number: 1, reports: vec![report] }).await;
        impostor
            .receive_until("the acknowledgement", |reply| {
                matches!(reply, ManagerMessage::Reported { number: 1 })
            })
            .await;
        impostor.send(&NodeMessage::Resync).await;
        impostor.receive_until("all assignments again", a_secret).await;

        // The other node gets a new task before the attacker's node does. If the manager sent the attacker both tasks,
        // the task of the other node would therefore arrive first.
        client.scale("theirs", 2).await.unwrap();
        let tasks_of_theirs = cluster.wait_for_running("theirs", 2, SOON).await.unwrap();
        assert!(tasks_of_theirs.iter().any(|task| task.id == before.id && task.error.is_empty()));
        let known: BTreeSet<_> =
            impostor.updates.iter().flat_map(|update| &update.tasks).map(|task| task.id).collect();
        client.scale("ours", 2).await.unwrap();
        let a_new_task = |message: &ManagerMessage| match message {
            ManagerMessage::Assignments(update) => update.tasks.iter().any(|task| !known.contains(&task.id)),
            _ => false,
        };
        impostor.receive_until("a new task of the worker", a_new_task).await;
        impostor.expect_only_assignments_of(&cluster, 1, "ours", &ours).await;
        impostor.tasks.stop().await;

        // Request a manager certificate for the other node. The manager may refuse, or issue a worker certificate for
        // the attacker's node.
        let mut params = CertificateParams::new(vec![other.node.to_string()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, other.node.to_string());
        params.distinguished_name.push(DnType::OrganizationalUnitName, "swarm-manager");
        params.distinguished_name.push(DnType::OrganizationName, other.cluster.to_string());
        let csr = params
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .der()
            .to_vec();
        let mut stream = transport.open(manager, StreamKind::Renew).await.unwrap();
        write_message(&mut stream.send, &RenewRequest { csr }).await.unwrap();
        let answer: NodeJoinResponse = expect_message(&mut stream.recv, FRAME_BYTES_MAX).await.unwrap();
        if let NodeJoinResponse::Certificate(issued) = answer {
            let leaf = &certificates_from_pem(&issued.certificate_pem).unwrap()[0];
            let facts = NodeCertificate::from_der(leaf).unwrap();
            assert_eq!((facts.node, facts.role, issued.node), (own.node, NodeRole::Worker, own.node));
        }
        transport.stop().await;
        tasks.stop().await;
        client.scale("theirs", 1).await.unwrap();
        client.scale("ours", 1).await.unwrap();
    }

    // The attack has not changed anything for the other node.
    let after = client.node(cluster.id(2)).await.unwrap();
    assert_eq!((after.status.state, &after.status.addr), (NodeState::Ready, &victim.status.addr));
    assert_eq!(after.description, victim.description);
    cluster.nodes[1].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    cluster.wait_for_running("ours", 1, SOON).await.unwrap();
}

#[tokio::test]
async fn client_certificate_is_invalid_after_ca_rotation() {
    let mut cluster = TestCluster::with_options(2, options_with_api_port(2, 0)).await.unwrap();
    let known = async |cluster: &TestCluster, papers: &ClientCredentials| {
        for index in [0, 1] {
            wait_until("the manager accepts the certificate", SOON, async || {
                let answer = papers.get(api_addr(cluster, index), "/nodes").await?;
                if answer.is_ok() { Ok(()) } else { Err(answer.message()) }
            })
            .await
            .unwrap();
        }
    };
    let before = ClientCredentials::issue(&cluster, "alice", "admin", DAY).await;
    known(&cluster, &before).await;
    let mut streams = Vec::new();
    for index in [0, 1] {
        let addr = api_addr(&cluster, index);
        let tcp = TcpStream::connect(addr).await.unwrap();
        let mut stream = before.tls().connect(&addr.ip().to_string(), tcp).await.unwrap();
        stream.write_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut head = [0; 12];
        stream.read_exact(&mut head).await.unwrap();
        assert_eq!(&head, b"HTTP/1.1 200");
        streams.push(stream);
    }

    let folder = run::folder();
    std::fs::create_dir_all(&folder).unwrap();
    let socket = format!("unix://{}", cluster.nodes[0].socket().display());
    let rotated = swarm(&folder, &[], &["-H", &socket, "ca", "--rotate", "--quiet"]).await;
    assert_eq!(rotated.code, Some(0), "{rotated:?}");
    let root = cluster.client(0).swarm().await.unwrap().tls_info.trust_root;
    cluster
        .wait_until("both managers trust only the new root CA", SOON, async || {
            let trusted = [0, 1].map(|index| identity_of(&cluster, index).root_pem().trim().to_owned());
            if trusted.iter().all(|one| one == root.trim()) { Ok(()) } else { Err(format!("{trusted:?}")) }
        })
        .await
        .unwrap();

    // The managers close connections that use a certificate of the old root CA, and accept no new ones. It does not
    // matter whether the client trusts the old or the new root CA.
    for mut stream in streams {
        let mut rest = Vec::new();
        let _ = tokio::time::timeout(SOON, stream.read_to_end(&mut rest))
            .await
            .expect("the stream should end after the CA rotation");
    }
    let after = ClientCredentials::issue(&cluster, "bob", "admin", DAY).await;
    assert_eq!(after.ca.trim(), root.trim());
    known(&cluster, &after).await;
    let nothing = async |cluster: &TestCluster| {
        for index in [0, 1] {
            for papers in [&before, &after.with_certificate(&before.certificate, &before.key)] {
                for path in ["/_ping", "/nodes", "/swarm", "/containers/json"] {
                    let answer = papers.get(api_addr(cluster, index), path).await;
                    assert!(answer.is_err(), "{path} at {index}: {}", answer.unwrap().status);
                }
            }
        }
    };
    nothing(&cluster).await;
    cluster.nodes[0].restart().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    known(&cluster, &after).await;
    nothing(&cluster).await;
    std::fs::remove_dir_all(&folder).unwrap();
}
