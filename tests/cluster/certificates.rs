//! Certificates in a running cluster: rotation of the root CA, renewal and expiry, nodes that were down for too long,
//! and external CAs.

mod cfssl;
mod renewal;

use std::collections::BTreeSet;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::docker::{DockerCommand, ProgramOutput};
use harness::faketime::wall_clock;
use harness::node::NodeOptions;
use harness::services::{TestRuntime, TestTask};
use harness::{commands, run};
use model::engine_api::system::LocalNodeState;
use model::identity::RootAuthority;
use model::identity::custom_root::public_key;
use model::identity::token::JoinToken;
use model::object::NodeState;
use model::time::Clock;
use serde_json::json;
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use transport::quic::{QuicSettings, QuicTransport};
use transport::{Peer, StreamKind, Transport, TransportError};

use crate::wall_clock::{count_log_lines, identity_of};
use cfssl::CfsslServer;

const DAY: i64 = 24 * 3600;
/// Deadline for operations with many round trips between nodes on a busy machine.
const LATER: Duration = Duration::from_secs(90);

async fn swarm(cluster: &TestCluster, index: usize, arguments: &[&str]) -> ProgramOutput {
    commands::run_swarm(&cluster.nodes[index], arguments, "").await.unwrap()
}

/// Waits until these nodes trust only the given root CA, and their certificates are signed by it.
async fn wait_until_all_use_root(cluster: &TestCluster, nodes: &[usize], root_pem: &str) {
    for index in nodes.iter().copied() {
        let what = format!("{} uses only the new root CA", cluster.nodes[index].name());
        cluster
            .wait_until(&what, SOON, async || {
                let identity = identity_of(cluster, index);
                let leader = cluster.leader(SOON).await.map_err(|error| format!("{error:#}"))?;
                let node = cluster.client(leader).node(cluster.id(index)).await;
                let told = node.map_err(|error| format!("{error:#}"))?.description.tls_info.trust_root;
                let signed = identity.tls_info().issuer_public_key == public_key(root_pem);
                match (identity.root_pem().trim() == root_pem.trim(), signed, told.trim() == root_pem.trim())
                {
                    (true, true, true) => Ok(()),
                    other => Err(format!("trusts only it, is signed by it, shown by the leader: {other:?}")),
                }
            })
            .await
            .unwrap();
    }
}

async fn task_ids(cluster: &TestCluster, leader: usize) -> BTreeSet<String> {
    let tasks = cluster.client(leader).tasks("web").await.unwrap();
    tasks.into_iter().map(|task| task.id).collect()
}

/// Returns options for nodes that log the end of every session and connection.
fn options_with_debug_log(managers: usize, workers: usize) -> Vec<NodeOptions> {
    let options = options(managers, workers).into_iter();
    options
        .map(|node| node.with_environment("SWARM_LOG", "info,server=debug,effects=debug,system=debug"))
        .collect()
}

/// Counts three kinds of interruptions in the logs: nodes that were no longer ready, failed sessions, and connections
/// that were closed because of a certificate.
fn count_interruptions(cluster: &TestCluster) -> [usize; 3] {
    [
        count_log_lines(cluster, &["node state decided", "ready -> "]),
        count_log_lines(cluster, &["dispatcher session failed"]),
        count_log_lines(cluster, &["connection ended", "the certificate"]),
    ]
}

/// Rotates the root CA in a cluster of five nodes, one of which is down.
#[tokio::test]
async fn ca_rotation_interrupts_nothing_and_includes_a_node_that_was_down() {
    let mut cluster =
        TestCluster::with_slow_failure_detection(3, options_with_debug_log(3, 2)).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let client = cluster.client(leader);
    client.create_service(&TestRuntime::Process.service("web", 6)).await.unwrap();
    cluster.wait_for_running("web", 6, LATER).await.unwrap();
    let before = client.swarm().await.unwrap();
    let term = client.raft().await.unwrap().term;

    cluster.nodes[4].kill();
    cluster.wait_for_node_state(4, NodeState::Down, SOON).await.unwrap();
    // Other nodes have replaced the tasks of the killed node. Its old processes still run, because no daemon is there
    // to stop them. The leader marks the node as down before it replaces the tasks.
    let six = |tasks: &[TestTask]| {
        tasks.iter().filter(|task| task.runs() && task.node != cluster.id(4)).count() == 6
    };
    cluster.tasks_until("six tasks are running", "web", LATER, six).await.unwrap();
    let tasks = task_ids(&cluster, leader).await;
    // Nodes whose interruptions count. The killed node is not among them, because its session may fail later than the
    // node is marked down.
    let stay = [0, 1, 2, 3];
    let before_it = interruptions_per_node(&cluster, &stay);

    let rotated = swarm(&cluster, leader, &["ca", "--rotate"]).await;
    assert_eq!(rotated.code, Some(0), "{rotated:?}");
    assert!(rotated.stderr.contains("desired root digest: sha256:"), "{rotated:?}");
    assert!(rotated.stderr.contains("rotated TLS certificates: 4/4 nodes"), "{rotated:?}");
    let after = client.swarm().await.unwrap();
    assert!(!after.root_rotation_in_progress);
    assert_eq!(rotated.stdout.trim(), after.tls_info.trust_root.trim());
    assert_ne!(before.tls_info.trust_root, after.tls_info.trust_root);
    assert_eq!(swarm(&cluster, 0, &["ca"]).await.stdout.trim(), after.tls_info.trust_root.trim());
    wait_until_all_use_root(&cluster, &[0, 1, 2, 3], &after.tls_info.trust_root).await;

    // The rotation has interrupted no node, connection or task.
    assert_eq!(
        interruptions_per_node(&cluster, &stay),
        before_it,
        "no node or connection should be interrupted"
    );
    assert_eq!(client.raft().await.unwrap().term, term, "the leader should not change");
    assert_eq!(task_ids(&cluster, leader).await, tasks, "no task should be replaced");

    // The rotation has replaced both join tokens, and the old ones are invalid.
    let old = before.join_tokens.unwrap();
    let new = after.join_tokens.unwrap();
    assert!(old.worker != new.worker && old.manager != new.manager);
    assert!(JoinToken::parse(&new.worker).unwrap().is_for(&after.tls_info.trust_root));
    let added = cluster.add(NodeOptions::named("w3")).await.unwrap();
    let refused = cluster.join_with(added, leader, &old.worker).await.unwrap_err();
    assert!(format!("{refused:#}").contains("remote CA does not match fingerprint"), "{refused:#}");
    cluster.join(added, "worker").await.unwrap();

    // The node that was down adopts the new root CA when it returns. Later, all nodes can restart at once.
    cluster.nodes[4].launch().await.unwrap();
    cluster.all_ready(LATER).await.unwrap();
    wait_until_all_use_root(&cluster, &[0, 1, 2, 3, 4, added], &after.tls_info.trust_root).await;
    for index in 0..cluster.nodes.len() {
        cluster.nodes[index].kill();
    }
    for index in 0..cluster.nodes.len() {
        cluster.nodes[index].launch().await.unwrap();
    }
    cluster.all_ready(LATER).await.unwrap();
}

#[tokio::test]
async fn manager_that_missed_two_ca_rotations_returns_as_manager() {
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let away = (leader + 1) % 3;
    cluster.nodes[away].kill();
    cluster.wait_for_node_state(away, NodeState::Down, SOON).await.unwrap();
    let mut root = String::new();
    for _ in 0..2 {
        let rotated = swarm(&cluster, leader, &["ca", "--rotate", "--quiet"]).await;
        let output = (rotated.code, rotated.stdout.as_str(), rotated.stderr.as_str());
        assert_eq!(output, (Some(0), "", ""), "{rotated:?}");
        let shown = swarm(&cluster, leader, &["ca"]).await.stdout;
        assert_ne!(shown, root);
        root = shown;
    }
    cluster.nodes[away].launch().await.unwrap();
    cluster.all_ready(LATER).await.unwrap();
    wait_until_all_use_root(&cluster, &[0, 1, 2, 3], &root).await;
    // The returned manager counts towards the quorum: without a third manager, every write needs it.
    cluster.nodes[(leader + 2) % 3].kill();
    let written = async || {
        let leader = cluster.leader(SOON).await.map_err(|error| format!("{error:#}"))?;
        let client = cluster.client(leader);
        let change =
            client.change_node(cluster.id(3), |spec| drop(spec.labels.insert("a".into(), "b".into())));
        change.await.map_err(|error| format!("{error:#}"))
    };
    cluster.wait_until("a write is acknowledged", SOON, written).await.unwrap();
}

#[tokio::test]
async fn docker_command_rotates_the_root_ca() {
    let cluster = TestCluster::new(1, 2).await.unwrap();
    let docker = DockerCommand::at(&cluster.nodes[0].socket());
    let before = docker.run_successfully(&["swarm", "ca"]).await.unwrap();
    let refused = docker.run(&["swarm", "ca", "--cert-expiry", "2h"]).await.unwrap();
    assert!(refused.stderr.contains("flag requires the `--rotate` flag"), "{refused:?}");
    let after = docker.run_successfully(&["swarm", "ca", "--rotate"]).await.unwrap();
    assert!(after.contains("-----BEGIN CERTIFICATE-----") && !after.contains(&before), "{after}");
    let info = docker
        .run_successfully(&["info", "--format", "{{.Swarm.Cluster.RootRotationInProgress}}"])
        .await
        .unwrap();
    assert_eq!(info, "false");
    let nodes = docker.run_successfully(&["node", "ls", "--format", "{{.TLSStatus}}"]).await.unwrap();
    assert_eq!(nodes, "Ready\nReady\nReady");
    let shown = docker.run_successfully(&["swarm", "ca"]).await.unwrap();
    assert!(after.ends_with(&shown), "{after}\n{shown}");

    // The user can provide a root CA. Its certificate and key must match.
    let root = RootAuthority::generate(SystemClock.now()).unwrap();
    let other = RootAuthority::generate(SystemClock.now()).unwrap();
    let folder = run::folder();
    let file = |name: &str, text: &str| {
        let path = folder.join(name);
        std::fs::write(&path, text).unwrap();
        path.to_string_lossy().into_owned()
    };
    let certificate = file("root.pem", root.certificate_pem());
    let (key, wrong) =
        (file("root.key", root.key_pem().reveal()), file("other.key", other.key_pem().reveal()));
    let refused = docker
        .run(&["swarm", "ca", "--rotate", "--ca-cert", &certificate, "--ca-key", &wrong])
        .await
        .unwrap();
    assert!(refused.stderr.contains("certificate key mismatch"), "{refused:?}");
    let rotated = docker
        .run_successfully(&["swarm", "ca", "--rotate", "--ca-cert", &certificate, "--ca-key", &key])
        .await
        .unwrap();
    assert!(rotated.ends_with(root.certificate_pem().trim()), "{rotated}");
    wait_until_all_use_root(&cluster, &[0, 1, 2], root.certificate_pem()).await;
    // The API never returns private keys.
    let shown = cluster.client(0).get("/swarm").await.unwrap();
    let text = String::from_utf8_lossy(&shown.body).into_owned();
    assert!(!text.contains("PRIVATE KEY") && !text.contains("SigningCA"), "{text}");
}

/// Returns, for each node in `stay`, how often it was no longer ready, its session failed, or another node in `stay`
/// closed a connection to it because of a certificate.
fn interruptions_per_node(cluster: &TestCluster, stay: &[usize]) -> Vec<usize> {
    // Counts closed connections to the node `id`, only in the logs of nodes in `stay`. A node that returns with an
    // expired certificate can also lose connections, which must not count.
    let closed = |id: &str| {
        let logs = stay.iter().map(|index| cluster.nodes[*index].log());
        let is_so =
            |line: &str| ["connection ended", "the certificate", id].iter().all(|word| line.contains(word));
        logs.map(|log| log.lines().filter(|line| is_so(line)).count()).sum::<usize>()
    };
    let of = |index: &usize| {
        let id = cluster.id(*index);
        let missed = count_log_lines(cluster, &["node state decided", "ready -> ", id]);
        missed + count_log_lines(cluster, &["dispatcher session failed", id]) + closed(id)
    };
    stay.iter().map(of).collect()
}

/// Uses certificates that are valid for 20 s. Renewals interrupt nothing. A node that was down until its certificate
/// expired keeps its identity when it returns, and does not affect the other nodes.
#[tokio::test]
#[ignore = "long"]
async fn renewal_and_expiry_of_certificates_interrupt_nothing() {
    let nodes = options(3, 2).into_iter().map(|node| {
        node.with_argument("--lab")
            .with_argument("--lab-cert-expiry=20s")
            .with_environment("SWARM_LOG", "debug")
    });
    let mut cluster = TestCluster::with_slow_failure_detection(3, nodes.collect()).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let client = cluster.client(leader);
    let absent = [4, (leader + 1) % 3];
    let stay: Vec<usize> = (0..5).filter(|index| !absent.contains(index)).collect();
    let elsewhere = absent.map(|index| format!("node.id!={}", cluster.id(index)));
    let service = TestRuntime::Process
        .service("web", 3)
        .with("TaskTemplate.Placement", json!({ "Constraints": elsewhere }));
    client.create_service(&service).await.unwrap();
    cluster.wait_for_running("web", 3, LATER).await.unwrap();
    let tasks = task_ids(&cluster, leader).await;
    let term = client.raft().await.unwrap().term;
    let before = count_interruptions(&cluster);
    let start = identity_of(&cluster, 4).not_after;
    // Time after the expiry of the first certificate, until one of the fourth generation has expired. By then, each
    // connection has outlived the certificates that authenticated it.
    let generations = Duration::from_secs(45);
    cluster
        .wait_until("several generations of certificates have expired", LATER, async || {
            let now = SystemClock.now();
            let passed = now.since(start) > generations;
            if passed { Ok(()) } else { Err(format!("{now}")) }
        })
        .await
        .unwrap();
    assert!(identity_of(&cluster, 4).not_after > SystemClock.now());
    assert_eq!(count_interruptions(&cluster), before, "no node or connection should be interrupted");
    assert_eq!(client.raft().await.unwrap().term, term, "the leader should not change");
    assert_eq!(task_ids(&cluster, leader).await, tasks, "no task should be replaced");

    let ids: Vec<String> = (0..5).map(|index| cluster.id(index).to_owned()).collect();
    let absences = absent.map(|index| vec![index]).into_iter().chain([vec![0, 1, 2, 3, 4]]);
    for away in absences {
        let before = interruptions_per_node(&cluster, &stay);
        for index in &away {
            cluster.nodes[*index].kill();
        }
        let ends = away.iter().map(|index| identity_of(&cluster, *index).not_after).max().unwrap();
        let ended = async || {
            let now = SystemClock.now();
            if now > ends { Ok(()) } else { Err(format!("{now} of {ends}")) }
        };
        cluster.wait_until("the certificates of the stopped nodes have expired", LATER, ended).await.unwrap();
        for index in &away {
            cluster.nodes[*index].launch().await.unwrap();
        }
        cluster.all_ready(LATER).await.unwrap();
        for (index, id) in ids.iter().enumerate() {
            assert_eq!(&cluster.client(index).info().await.unwrap().node_id, id);
        }
        for index in &away {
            let log = cluster.nodes[*index].log();
            assert!(
                log.contains("requesting a new one with the key of the expired one"),
                "it should not have to join again"
            );
            let renewed = async || match identity_of(&cluster, *index).not_after {
                until if until > ends => Ok(()),
                until => Err(format!("until {until}")),
            };
            cluster.wait_until("the node has a new certificate", LATER, renewed).await.unwrap();
        }
        if away.len() == 1 {
            assert!(
                stay.iter().all(|index| identity_of(&cluster, *index).not_after > ends),
                "all should have renewed"
            );
            assert_eq!(
                interruptions_per_node(&cluster, &stay),
                before,
                "no other node should be interrupted"
            );
            assert_eq!(client.raft().await.unwrap().term, term, "the leader should not change");
            assert_eq!(task_ids(&cluster, leader).await, tasks, "no task should be replaced");
        }
    }
}

/// Stops nodes until their certificates have expired. In Docker's Swarm mode, such a node has to leave and join again.
#[tokio::test]
async fn node_with_an_expired_certificate_returns_unless_it_was_removed() {
    let clock = wall_clock();
    let nodes = options(1, 2).into_iter().map(|node| clock.apply_to(node)).collect();
    let mut cluster = TestCluster::with_options(1, nodes).await.unwrap();
    for node in &mut cluster.nodes[..3] {
        node.kill();
    }
    // The only manager renews its own certificate first. It can do so, because its Raft log contains the key of the
    // root CA.
    clock.set(100 * DAY).unwrap();
    cluster.nodes[0].launch().await.unwrap();
    cluster.all_ready(LATER).await.unwrap();
    let remove = format!("/nodes/{}?force=true", cluster.id(2));
    cluster.client(0).delete(&remove).await.unwrap().ok().unwrap();
    cluster.nodes[1].launch().await.unwrap();
    cluster.nodes[2].launch().await.unwrap();
    let removed = cluster.id(2).to_owned();
    cluster.clear_id(2);
    cluster.all_ready(LATER).await.unwrap();
    let nodes = cluster.client(0).nodes().await.unwrap();
    assert!(nodes.len() == 2 && nodes.iter().all(|node| node.id != removed), "{nodes:?}");
    let info = cluster.client(2).info().await.unwrap();
    assert_ne!(
        info.local_node_state,
        Some(LocalNodeState::Active),
        "a removed node should not get a certificate"
    );
}

/// Connects to the other nodes with the manager certificate that a node had before it was demoted.
#[tokio::test]
async fn demoted_manager_cannot_use_its_old_certificate() {
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let demoted = (leader + 1) % 3;
    let identity = identity_of(&cluster, demoted);
    cluster.client(leader).set_role(cluster.id(demoted), "worker").await.unwrap();
    let is_worker = async || match cluster.client(demoted).info().await {
        Ok(info) if !info.control_available => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("the demoted manager is a worker", SOON, is_worker).await.unwrap();
    cluster.nodes[demoted].kill();
    let tasks = BackgroundTasks::new();
    let settings = QuicSettings::new(run::address());
    let (ghost, _arrivals) =
        QuicTransport::start(settings, identity, &tasks, std::sync::Arc::new(SystemClock)).unwrap();
    for index in (0..4).filter(|index| *index != demoted) {
        let peer = Peer { node: cluster.id(index).parse().unwrap(), addr: cluster.nodes[index].addr() };
        let kinds = [
            StreamKind::Manager,
            StreamKind::Raft,
            StreamKind::RaftAppend,
            StreamKind::Logs,
            StreamKind::Engine,
            StreamKind::ImageSend,
        ];
        for kind in kinds {
            let what =
                format!("{} closes a {kind:?} stream of the demoted manager", cluster.nodes[index].name());
            let ended = async || {
                use tokio::io::AsyncReadExt;
                let mut stream = match ghost.open(peer, kind).await {
                    Err(TransportError::NotManager { .. }) => return Ok(()), // the peer is the worker
                    opened => opened.map_err(|error| error.to_string())?,
                };
                let mut byte = [0];
                match tokio::time::timeout(Duration::from_secs(2), stream.recv.read(&mut byte)).await {
                    Ok(Ok(0) | Err(_)) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            };
            cluster.wait_until(&what, SOON, ended).await.unwrap();
        }
    }
    ghost.stop().await;
    tasks.stop().await;
}

/// Uses an external CA, which has the private key and signs certificates with CFSSL's protocol over mutual TLS.
#[tokio::test]
async fn external_ca_signs_the_certificates_of_all_nodes() {
    let mut cluster = TestCluster::new(1, 1).await.unwrap();
    let root = RootAuthority::generate(SystemClock.now()).unwrap();
    let cfssl = CfsslServer::start(&root, identity_of(&cluster, 0).root_pem());
    let folder = run::folder();
    let certificate = folder.join("external.pem");
    std::fs::write(&certificate, root.certificate_pem()).unwrap();
    let certificate = certificate.to_string_lossy().into_owned();
    // The rotation is rejected if the external CA is not reachable.
    let nobody = format!("protocol=cfssl,url=https://127.0.0.1:{}/api/v1/cfssl/sign", run::address().port());
    let refused =
        swarm(&cluster, 0, &["ca", "--rotate", "--ca-cert", &certificate, "--external-ca", &nobody]).await;
    let text =
        "there must be at least one valid, reachable external CA corresponding to the desired CA certificate";
    assert!(refused.code == Some(1) && refused.stderr.contains(text), "{refused:?}");
    let external = format!("protocol=cfssl,url={}", cfssl.url());
    let rotated =
        swarm(&cluster, 0, &["ca", "--rotate", "--ca-cert", &certificate, "--external-ca", &external]).await;
    assert_eq!(rotated.code, Some(0), "{rotated:?}");
    wait_until_all_use_root(&cluster, &[0, 1], root.certificate_pem()).await;
    let signed = cfssl.signed();
    assert!(signed >= 3, "one certificate as a test, and one per node: {signed}");
    let added = cluster.add(NodeOptions::named("w2")).await.unwrap();
    cluster.join(added, "worker").await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    assert!(cfssl.signed() > signed);
    assert_eq!(cfssl.rejected(), 0, "managers should authenticate with their certificates");
}
