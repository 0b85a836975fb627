//! Rotation of join tokens and unlock keys while nodes are down, in a cluster of five nodes. Running tasks are not
//! affected.
//!
//! Not here: rotation of the root CA (`certificates`) and of secrets (`secrets`).

use std::collections::BTreeMap;

use harness::client::NodeClient;
use harness::cluster::{SOON, TestCluster};
use harness::commands::run_swarm;
use harness::node::NodeOptions;
use harness::services::TestRuntime;
use model::engine_api::system::LocalNodeState;
use model::object::NodeState;
use serde_json::{Value, json};

/// Runs a `swarm` command on a manager and returns its output. Panics if the command fails.
async fn swarm_ok(cluster: &TestCluster, index: usize, arguments: &[&str]) -> String {
    let output = run_swarm(&cluster.nodes[index], arguments, "").await.unwrap();
    assert_eq!(output.code, Some(0), "swarm {arguments:?}: {output:?}");
    output.stdout
}

/// Returns the IDs and the process IDs of the service's running tasks.
async fn tasks(cluster: &TestCluster) -> BTreeMap<String, i64> {
    let tasks = cluster.wait_for_running("web", 3, SOON).await.unwrap();
    tasks.into_iter().map(|task| (task.id, task.pid)).collect()
}

async fn unlock_key(client: &NodeClient) -> String {
    let answer: Value = client.get("/swarm/unlockkey").await.unwrap().json().unwrap();
    answer["UnlockKey"].as_str().unwrap().to_owned()
}

/// Sends an unlock key to a manager and returns the HTTP status.
async fn unlock(client: &NodeClient, key: &str) -> u16 {
    client.post("/swarm/unlock", &json!({"UnlockKey": key})).await.unwrap().status
}

async fn wait_until_locked(cluster: &TestCluster, index: usize) {
    let state = async || match cluster.client(index).info().await.map_err(|error| error.to_string())? {
        info if info.local_node_state == Some(LocalNodeState::Locked) => Ok(()),
        info => Err(format!("{:?}", info.local_node_state)),
    };
    cluster.wait_until("the manager is locked", SOON, state).await.unwrap();
}

/// Waits until these managers encrypt their data with this version of the unlock key.
async fn wait_for_unlock_key(cluster: &TestCluster, managers: &[usize], version: u64) {
    for index in managers {
        let what = format!("{} has unlock key {version}", cluster.nodes[*index].name());
        let seen = async || {
            let raft = cluster.client(*index).raft().await.map_err(|error| format!("{error:#}"))?;
            let found = raft.unlock_key_version;
            if found == version { Ok(()) } else { Err(found.to_string()) }
        };
        cluster.wait_until(&what, SOON, seen).await.unwrap();
    }
}

#[tokio::test]
async fn tokens_and_unlock_keys_can_be_rotated_while_nodes_are_down() {
    let mut cluster = TestCluster::new(3, 2).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let worker = 4;
    let manager = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let client = cluster.client(leader);
    let elsewhere = [worker, manager].map(|index| format!("node.id!={}", cluster.id(index)));
    let service = TestRuntime::Process
        .service("web", 3)
        .with("TaskTemplate.Placement", json!({ "Constraints": elsewhere }));
    client.create_service(&service).await.unwrap();
    let before = tasks(&cluster).await;

    // Rotate the join tokens while a worker is down.
    cluster.nodes[worker].kill();
    cluster.wait_for_node_state(worker, NodeState::Down, SOON).await.unwrap();
    let old = client.swarm().await.unwrap().join_tokens.unwrap();
    let output = swarm_ok(&cluster, other, &["join-token", "--rotate", "worker"]).await;
    let first = client.swarm().await.unwrap().join_tokens.unwrap();
    assert!(output.starts_with("Successfully rotated worker join token.") && output.contains(&first.worker));
    assert!(
        first.worker != old.worker && first.manager == old.manager,
        "only the token for workers should change"
    );
    swarm_ok(&cluster, leader, &["join-token", "--rotate", "manager"]).await;
    let new = client.swarm().await.unwrap().join_tokens.unwrap();
    assert!(new.worker == first.worker && new.manager != old.manager);
    let added = [cluster.add(NodeOptions::named("w3")).await, cluster.add(NodeOptions::named("m4")).await];
    let [third, fourth] = added.map(Result::unwrap);
    for token in [&old.worker, &old.manager] {
        let refused = cluster.join_with(third, leader, token).await.unwrap_err();
        let refused = format!("{refused:#}");
        assert!(refused.contains("A valid join token is necessary to join this cluster"), "{refused}");
    }
    assert_eq!(cluster.client(third).info().await.unwrap().local_node_state, Some(LocalNodeState::Inactive));
    assert_eq!(client.nodes().await.unwrap().len(), 5, "a rejected node should not be listed");
    cluster.join_with(third, leader, &new.worker).await.unwrap();
    cluster.join_with(fourth, leader, &new.manager).await.unwrap();
    // A node that has already joined needs no join token to return.
    cluster.nodes[worker].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    assert_eq!(cluster.client(worker).info().await.unwrap().node_id, cluster.id(worker));
    assert!(client.node(cluster.id(fourth)).await.unwrap().manager_status.is_some());
    assert_eq!(client.nodes().await.unwrap().len(), 7);

    // Rotate the unlock key twice while a manager is down.
    swarm_ok(&cluster, leader, &["update", "--autolock=true"]).await;
    let here = [leader, other, fourth];
    wait_for_unlock_key(&cluster, &[manager, leader, other, fourth], 1).await;
    let mut keys = vec![unlock_key(&client).await];
    cluster.nodes[manager].kill();
    cluster.wait_for_node_state(manager, NodeState::Down, SOON).await.unwrap();
    for version in [2, 3] {
        swarm_ok(&cluster, other, &["unlock-key", "--rotate"]).await;
        keys.push(unlock_key(&client).await);
        wait_for_unlock_key(&cluster, &here, version).await;
    }
    // The data of this manager is still encrypted with the first unlock key. After the unlock, it adopts the newest key
    // from the cluster.
    cluster.nodes[manager].launch().await.unwrap();
    wait_until_locked(&cluster, manager).await;
    let back = cluster.client(manager);
    for (key, status) in [(&keys[1], 401), (&keys[2], 401), (&keys[0], 200)] {
        assert_eq!(unlock(&back, key).await, status);
    }
    wait_for_unlock_key(&cluster, &[manager], 3).await;
    cluster.all_ready(SOON).await.unwrap();
    assert_eq!(
        back.info().await.unwrap().node_id,
        cluster.id(manager),
        "the manager should keep its node ID"
    );
    // From now on, only the newest key unlocks managers, whether they were down during the rotation or not.
    for index in [manager, fourth] {
        cluster.nodes[index].restart().await.unwrap();
        wait_until_locked(&cluster, index).await;
        for (key, status) in [(&keys[0], 401), (&keys[1], 401), (&keys[2], 200)] {
            assert_eq!(unlock(&cluster.client(index), key).await, status);
        }
    }
    cluster.all_ready(SOON).await.unwrap();
    assert_eq!(tasks(&cluster).await, before, "no task should be replaced");
}
