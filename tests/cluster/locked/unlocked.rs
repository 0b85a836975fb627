//! Unencrypted private keys on the disks of locked managers. If a cluster is already locked when a node becomes a
//! manager, the node never stores its key unencrypted. If the lock is turned on later, the manager replaces its key,
//! even if its process is killed meanwhile.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::node::TestDaemon;
use harness::sample;
use model::engine_api::swarm::{InitRequest, JoinRequest};
use model::engine_api::system::LocalNodeState;
use model::identity::UnlockKey;
use model::random::{Random, SeededRandom};
use serde_json::Value;
use transport::identity_file;
use transport::identity_file::IdentityFile;

use super::{identity, key, state, unlock, wait_for_key_versions, wait_for_state};

/// Reads the identity files of these nodes again and again while `story` runs. Returns its result, and the files that
/// contained the unencrypted key of a manager.
async fn watch_identity_files<T>(
    cluster: &TestCluster,
    nodes: &[usize],
    story: impl Future<Output = T>,
) -> (T, Vec<String>) {
    let paths: Vec<PathBuf> =
        nodes.iter().map(|index| cluster.nodes[*index].state_folder().join("identity.pem")).collect();
    let done = Arc::new(AtomicBool::new(false));
    let until = done.clone();
    let watch = std::thread::spawn(move || {
        let mut seen = BTreeSet::new();
        let mut looks = 0;
        while !until.load(Ordering::Relaxed) {
            looks += 1;
            for path in &paths {
                let text = fs::read_to_string(path).unwrap_or_default();
                // Only the identity file of a manager contains the version of the unlock key.
                if text.contains("# version of the unlock key") && text.contains("PRIVATE KEY") {
                    seen.insert(path.display().to_string());
                }
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        assert!(looks > 10, "the files should be read several times");
        seen.into_iter().collect()
    });
    let outcome = story.await;
    done.store(true, Ordering::Relaxed);
    (outcome, watch.join().unwrap())
}

#[tokio::test]
async fn new_manager_of_a_locked_cluster_never_stores_its_key_unencrypted() {
    let mut cluster = TestCluster::of_new_daemons(options(1, 2)).await.unwrap();
    let (listen_addr, advertise_addr) = cluster.nodes[0].listen_and_advertise();
    let request = InitRequest { listen_addr, advertise_addr, auto_lock_managers: true, ..Default::default() };
    cluster.init_with(0, &request).await.unwrap();
    let unlock_key = key(&cluster, 0).await;
    let tokens = cluster.client(0).swarm().await.unwrap().join_tokens.unwrap();
    let dropped = async |cluster: &TestCluster, index: usize| {
        let gone = async || {
            if cluster.nodes[index].state_folder().join("raft").exists() {
                Err("its Raft data still exists".into())
            } else {
                Ok(())
            }
        };
        cluster.wait_until("the demoted manager has deleted its Raft data", SOON, gone).await.unwrap();
    };
    cluster.join_with(2, 0, &tokens.worker).await.unwrap();
    // Node 1 becomes a manager with a join token. Node 2 is promoted, demoted and promoted again.
    let joins = [cluster.nodes[1].listen_and_advertise(), cluster.nodes[0].listen_and_advertise()];
    let [(listen_addr, advertise_addr), (_, remote)] = joins;
    let join = JoinRequest {
        listen_addr,
        advertise_addr,
        remote_addrs: vec![remote],
        join_token: tokens.manager.clone(),
        ..Default::default()
    };
    let worker = cluster.id(2).to_owned();
    let story = async {
        cluster.client(1).join(&join).await.unwrap();
        wait_for_key_versions(&cluster, &[1], 0, 1).await;
        for _ in 0..2 {
            cluster.client(0).set_role(&worker, "manager").await.unwrap();
            wait_for_key_versions(&cluster, &[2], 0, 1).await;
            cluster.client(0).set_role(&worker, "worker").await.unwrap();
            dropped(&cluster, 2).await;
        }
        cluster.client(0).set_role(&worker, "manager").await.unwrap();
        wait_for_key_versions(&cluster, &[2], 0, 1).await;
    };
    let ((), seen) = watch_identity_files(&cluster, &[1, 2], story).await;
    assert_eq!(seen, Vec::<String>::new());
    for index in [1, 2] {
        let late = cluster.nodes[index].log().contains("this manager's unlock key changed");
        assert!(!late, "{} should lock its key before it becomes a manager", cluster.nodes[index].name());
        cluster.nodes[index].restart().await.unwrap();
        wait_for_state(&cluster, index, LocalNodeState::Locked).await;
        assert_eq!(unlock(&cluster, index, &unlock_key).await.0, 200);
        wait_for_state(&cluster, index, LocalNodeState::Active).await;
    }
    for index in [1, 2] {
        wait_for_key_versions(&cluster, &[index], 0, 1).await;
    }
}

/// Returns the certificate of a node. It changes with each renewal.
fn certificate(node: &TestDaemon) -> String {
    let text = identity(node);
    let (_, rest) = text.split_once("# node certificate").unwrap();
    rest.split_once("# root certificate").unwrap().0.to_owned()
}

async fn wait_for_new_certificate(cluster: &TestCluster, before: &str) {
    let is_new = async || {
        let now = certificate(&cluster.nodes[0]);
        let text = identity(&cluster.nodes[0]);
        if now != before && !text.contains("PRIVATE KEY") && !text.contains("was here unlocked") {
            Ok(())
        } else {
            Err("the old certificate or an unencrypted key".into())
        }
    };
    cluster
        .wait_until("the private key that was stored unencrypted is replaced", SOON, is_new)
        .await
        .unwrap();
}

#[tokio::test]
async fn interrupted_lock_is_completed_at_the_next_start() {
    let mut cluster = TestCluster::new(1, 0).await.unwrap();
    let set = async |cluster: &TestCluster, locks: bool| {
        let swarm: Value = cluster.client(0).get("/swarm").await.unwrap().json().unwrap();
        let mut spec = swarm["Spec"].clone();
        spec["EncryptionConfig"]["AutoLockManagers"] = locks.into();
        let path = format!("/swarm/update?version={}", swarm["Version"]["Index"]);
        cluster.client(0).post(&path, &spec).await.unwrap().ok().unwrap();
    };
    let mut random = SeededRandom::new(11, "moments");
    let mut interrupted = 0;
    let rounds = sample::rounds(3, 8) as u64;
    for round in 1..=rounds {
        let before = certificate(&cluster.nodes[0]);
        set(&cluster, true).await;
        let unlock_key = key(&cluster, 0).await;
        tokio::time::sleep(Duration::from_micros(random.next_u64() % 20_000)).await;
        cluster.nodes[0].kill();
        interrupted += usize::from(certificate(&cluster.nodes[0]) == before);
        cluster.nodes[0].launch().await.unwrap();
        let started = async || match state(&cluster, 0).await {
            state @ (LocalNodeState::Locked | LocalNodeState::Active) => Ok(state),
            state => Err(state.to_string()),
        };
        if cluster.wait_until("the manager is locked or active", SOON, started).await.unwrap()
            == LocalNodeState::Locked
        {
            assert_eq!(unlock(&cluster, 0, &unlock_key).await.0, 200);
        }
        wait_for_key_versions(&cluster, &[0], round, 2 * round - 1).await;
        wait_for_new_certificate(&cluster, &before).await;
        set(&cluster, false).await;
        wait_for_key_versions(&cluster, &[0], round, 2 * round).await;
    }
    eprintln!("killed before the key was replaced: {interrupted} of {rounds}");

    // Test the same without random timing: write the file that a crash directly after locking leaves behind.
    set(&cluster, true).await;
    let unlock_key = key(&cluster, 0).await;
    wait_for_key_versions(&cluster, &[0], rounds + 1, 2 * rounds + 1).await;
    cluster.nodes[0].stop().await.unwrap();
    let path = cluster.nodes[0].state_folder().join("identity.pem");
    let Some(IdentityFile::Locked(locked)) = identity_file::load(&path).unwrap() else {
        panic!("the identity file is not locked")
    };
    let mut stored = locked.unlock(&UnlockKey::parse(&unlock_key).unwrap()).unwrap();
    stored.key_was_unencrypted = true;
    identity_file::save(&path, &stored).unwrap();
    let before = certificate(&cluster.nodes[0]);
    cluster.nodes[0].launch().await.unwrap();
    wait_for_state(&cluster, 0, LocalNodeState::Locked).await;
    assert_eq!(
        certificate(&cluster.nodes[0]),
        before,
        "the manager should need the unlock key to renew its certificate"
    );
    assert_eq!(unlock(&cluster, 0, &unlock_key).await.0, 200);
    wait_for_new_certificate(&cluster, &before).await;
}
