//! Clients with new and with persistent connections send requests while their service is updated, scaled and drained,
//! and while its secret is rotated. No request may fail.
//!
//! By default, the test runs one round with a few clients. `SWARM_MESH_CLIENTS=200 SWARM_MESH_ROUNDS=10` runs a larger
//! test.

use std::process::Command;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::mesh_load::MeshLoad;
use harness::services::TestTask;
use model::engine_api::node::NodeSpec;
use serde_json::{Value, json};

use super::{LATER, PEER, get, published_address, published_addresses, wait_until_reached, web_service};

const PORT: u16 = 28_081;
const REPLICAS: usize = 6;

fn setting(name: &str, usual: u32) -> u32 {
    let set = std::env::var(name).ok();
    set.map_or(usual, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

#[tokio::test]
async fn updates_scaling_drain_and_rotation_lose_no_request() {
    let (clients, rounds) = (setting("SWARM_MESH_CLIENTS", 6), setting("SWARM_MESH_ROUNDS", 1));
    let cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let client = cluster.client(0);
    let made = run_swarm(&cluster.nodes[0], &["secret", "create", "key", "-"], "value 0").await.unwrap();
    assert_eq!(made.code, Some(0), "{made:?}");
    let key: Value = client.get("/secrets/key").await.unwrap().json().unwrap();
    let file = json!({ "Name": "key", "UID": "0", "GID": "0", "Mode": 0o400 });
    let secret = json!({ "SecretID": key["ID"], "SecretName": "key", "File": file });
    let spec = web_service(REPLICAS as u64, PORT).with("TaskTemplate.ContainerSpec.Secrets", json!([secret]));
    client.create_service(&spec).await.unwrap();
    cluster.wait_for_running("web", REPLICAS, SOON).await.unwrap();
    wait_until_reached(&cluster, PORT, REPLICAS).await;
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}, {clients} clients");
        one_round(&cluster, clients, round).await;
    }
}

async fn one_round(cluster: &TestCluster, clients: u32, round: u32) {
    let client = cluster.client(0);
    let each = (clients / 2, clients - clients / 2);
    let load = || MeshLoad::start(Command::new(PEER), each, &published_addresses(cluster, PORT));

    for (order, parallelism) in [("stop-first", 1), ("start-first", 2)] {
        let during = load();
        let config = json!({ "Parallelism": parallelism, "Order": order, "Monitor": 200_000_000 });
        let version = format!("{round}-{order}");
        let variable = format!("VERSION={version}");
        client.change_service("web", |spec| spec.env(&[&variable]).update(config.clone())).await.unwrap();
        cluster.wait_for_update_state("web", &["completed"], LATER).await.unwrap();
        let results = during.finish().await.unwrap();
        results.expect_no_failure();
        let new = results.answers.keys().filter(|task| task.ends_with(&version)).count();
        assert!(new >= 5, "new tasks should receive requests: {:?}", results.answers);
    }

    let during = load();
    let value = format!("value {round}");
    let rotated = run_swarm(&cluster.nodes[0], &["secret", "rotate", "key", "-"], &value).await.unwrap();
    assert_eq!(rotated.code, Some(0), "{rotated:?}");
    cluster.wait_for_update_state("web", &["completed"], LATER).await.unwrap();
    cluster.wait_for_running("web", REPLICAS, LATER).await.unwrap();
    during.finish().await.unwrap().expect_no_failure();

    let during = load();
    client.scale("web", 2).await.unwrap();
    cluster.wait_for_running("web", 2, LATER).await.unwrap();
    client.scale("web", REPLICAS as u64).await.unwrap();
    cluster.wait_for_running("web", REPLICAS, LATER).await.unwrap();
    during.finish().await.unwrap().expect_no_failure();

    let during = load();
    let drained = cluster.id(2).to_owned();
    let set = async |availability: &str| {
        let change = |spec: &mut NodeSpec| spec.availability = availability.into();
        client.change_node(&drained, change).await.unwrap();
    };
    set("drain").await;
    let moved = |tasks: &[TestTask]| {
        let alive: Vec<_> = tasks.iter().filter(|task| task.is_alive()).collect();
        alive.len() == REPLICAS && alive.iter().all(|task| task.runs() && task.node != drained)
    };
    cluster.tasks_until("the drained node has no tasks", "web", LATER, moved).await.unwrap();
    during.finish().await.unwrap().expect_no_failure();
    assert!(
        get(published_address(cluster, 2, PORT), "/").await.is_ok(),
        "the drained node should still forward requests"
    );
    set("active").await;
}
