//! Canary and blue-green rollouts with real tasks and requests.
//!
//! Not here: the rules (`tests/scenarios/canary-*`, `tests/simulation/rollouts.rs`).

use std::process::Command;

use harness::cluster::{SOON, TestCluster, options};
use harness::mesh_load::{MeshLoad, MeshLoadResults};
use model::time::Clock;
use serde_json::json;
use system::clock::SystemClock;

use super::scaling::swarm;
use super::{LATER, PEER, TARGET, get, published_addresses, web_service};

const PORT: u16 = 28_098;
const HTTP: u16 = 28_198;

fn responses(results: &MeshLoadResults, end: &str) -> u64 {
    results.answers.iter().filter(|(page, _)| page.ends_with(end)).map(|(_, count)| count).sum()
}

/// Waits until twenty connections in a row through each node reach this version.
async fn wait_for_version(cluster: &TestCluster, version: &str) {
    let is_reached = async || {
        for door in published_addresses(cluster, PORT).repeat(20) {
            let page = get(door, "/").await?;
            if !page.ends_with(version) {
                return Err(page);
            }
        }
        Ok(())
    };
    cluster.wait_until(&format!("only version{version} responds"), SOON, is_reached).await.unwrap();
}

#[tokio::test]
async fn rollouts_divide_the_traffic_and_withdraw_a_failing_version() {
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 1)).await.unwrap();
    swarm(&cluster, &format!("http --http-port {HTTP} --https-port {}", HTTP + 1), 0).await;
    let labels =
        json!({ "swarm.http.host": "mesh", "swarm.http.tls": "off", "swarm.http.port": TARGET.to_string() });
    let service = web_service(3, PORT)
        .with("Labels", labels)
        .update(json!({ "Parallelism": 1, "Monitor": 200_000_000 }));
    cluster.client(0).create_service(&service).await.unwrap();
    cluster.wait_for_ready("web", 3, LATER).await.unwrap();
    wait_for_version(&cluster, " 1").await;
    let requests = || MeshLoad::start(Command::new(PEER), (2, 2), &published_addresses(&cluster, HTTP));

    // A canary with 3 old tasks and 1 new task, for connections and for HTTP requests.
    let output =
        swarm(&cluster, "service update --env-add VERSION=2 --canary 10% --rollout-hold manual web", 0).await;
    assert!(output.contains("swarm rollout promote web"), "{output}");
    let status = swarm(&cluster, "rollout status web", 0).await;
    assert!(status.contains("3 old, 1 new") && status.contains("10% of the traffic"), "{status}");
    for door in [PORT, HTTP].into_iter().flat_map(|port| published_addresses(&cluster, port)) {
        let results = MeshLoad::ask(Command::new(PEER), 500, door).finish().await.unwrap();
        results.expect_no_failure();
        println!("{door}: {} of 500 responses are new", responses(&results, " 2"));
        assert!((10..=95).contains(&responses(&results, " 2")), "{results:?}");
    }
    swarm(&cluster, "rollout promote web", 0).await;
    wait_for_version(&cluster, " 2").await;

    // A version that fails 5 % of its requests is withdrawn.
    let load = requests();
    let output = swarm(&cluster, "service update --env-add FAILS=20 --rollout-hold 2m web", 2).await;
    assert!(output.contains("http5xx<1% failed"), "{output}");
    let results = load.finish().await.unwrap();
    println!("canary: {} of {} requests failed", responses(&results, "error"), results.requests);
    let load = requests();
    swarm(&cluster, "service update --env-add FAILS=20 --canary off web", 0).await;
    let results = load.finish().await.unwrap();
    println!("rolling update: {} of {} requests failed", responses(&results, "error"), results.requests);
    swarm(&cluster, "service update --env-rm FAILS --replicas 5 web", 0).await;

    // Blue-green with 5 old and 5 new tasks, and a rollback while the old tasks are kept.
    let load = requests();
    swarm(&cluster, "service update --env-add VERSION=3 --blue-green --rollout-hold manual web", 0).await;
    assert!(swarm(&cluster, "rollout status web", 0).await.contains("5 old, 5 new"));
    wait_for_version(&cluster, " 2").await;
    swarm(&cluster, "rollout promote web", 0).await;
    wait_for_version(&cluster, " 3").await;
    let start = SystemClock.monotonic();
    swarm(&cluster, "rollout abort --detach web", 0).await;
    wait_for_version(&cluster, " 2").await;
    println!("rollback, with the command and 40 requests: {:.1?}", SystemClock.monotonic().since(start));
    cluster.wait_for_update_state("web", &["rollback_completed"], LATER).await.unwrap();
    let results = load.finish().await.unwrap();
    results.expect_no_failure();
    assert_eq!(responses(&results, " 2") + responses(&results, " 3"), results.requests, "{results:?}");

    // The gate for a path needs no traffic.
    let update =
        format!("service update --blue-green --rollout-gate path={TARGET}/ --rollout-keep 0s --env-add");
    let output = swarm(&cluster, &format!("{update} FAILS=1 --rollout-hold 1m web"), 2).await;
    assert!(output.contains(&format!("path={TARGET}/ failed")), "{output}");
    swarm(&cluster, &format!("{update} VERSION=4 --rollout-hold 20s web"), 0).await;
    wait_for_version(&cluster, " 4").await;
    let events = swarm(&cluster, "events --since 1h --until 0s --filter type=service", 0).await;
    assert!(events.contains("rollout=stopped due to the gate http5xx"), "{events}");
}
