//! A task that stays healthy, but responds with errors.
//!
//! Not here: the rule (`worker/traffic/src/failing/tests.rs`).

use std::process::Command;

use harness::cluster::{SOON, TestCluster, options};
use harness::mesh_load::MeshLoad;
use serde_json::json;

use super::scaling::swarm;
use super::{LATER, PEER, TARGET, get, published_address, wait_until_reached, web_service};

const PORT: u16 = 28_099;
const HTTP: u16 = 28_196;
/// Five errors exclude the task, and each pause ends with one more. 1 % of these requests lasts for several minutes.
const REQUESTS: u32 = 2_000;

async fn failed_percent(cluster: &TestCluster) -> f64 {
    let clients = MeshLoad::ask(Command::new(PEER), REQUESTS, published_address(cluster, 0, HTTP));
    let results = clients.finish().await.unwrap();
    results.expect_no_failure();
    100.0 * results.answers.get("error").copied().unwrap_or_default() as f64 / f64::from(REQUESTS)
}

async fn wait_for_exclusions(cluster: &TestCluster, command: &str, expected: usize) {
    let is_shown = async || {
        let output = swarm(cluster, command, 0).await;
        if output.matches("fails HTTP requests").count() == expected { Ok(()) } else { Err(output) }
    };
    cluster.wait_until(&format!("{command} shows {expected} exclusions"), LATER, is_shown).await.unwrap();
}

#[tokio::test]
async fn task_that_responds_with_errors_receives_less_traffic() {
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 1)).await.unwrap();
    swarm(&cluster, &format!("http --http-port {HTTP} --https-port {}", HTTP + 1), 0).await;
    let labels =
        json!({ "swarm.http.host": "mesh", "swarm.http.tls": "off", "swarm.http.port": TARGET.to_string() });
    cluster.client(0).create_service(&web_service(1, PORT).with("Labels", labels)).await.unwrap();
    cluster.wait_for_ready("web", 1, LATER).await.unwrap();
    wait_until_reached(&cluster, PORT, 1).await;
    // The broken task is the only one with the first spec, but runs the same program as the others.
    get(published_address(&cluster, 0, PORT), "/break").await.unwrap();
    swarm(&cluster, "service scale --detach web=5", 0).await;
    cluster.wait_for_ready("web", 5, LATER).await.unwrap();
    wait_until_reached(&cluster, PORT, 5).await;
    let has_route = async || {
        let client = MeshLoad::ask(Command::new(PEER), 1, published_address(&cluster, 0, HTTP));
        let results = client.finish().await.unwrap();
        if results.answers.keys().any(|page| page.ends_with(" 1")) {
            Ok(())
        } else {
            Err(format!("{results:?}"))
        }
    };
    cluster.wait_until("the route works", SOON, has_route).await.unwrap();

    let with_rule = failed_percent(&cluster).await;
    assert!(with_rule < 1.0, "{with_rule} % of the requests failed");
    wait_for_exclusions(&cluster, "mesh inspect --pretty web", 1).await;
    wait_for_exclusions(&cluster, "service explain web", 1).await;

    swarm(&cluster, "service update --detach --exclude-failing=false web", 0).await;
    wait_for_exclusions(&cluster, "mesh inspect --pretty web", 0).await;
    let without_rule = failed_percent(&cluster).await;
    println!(
        "one of five tasks responds with 500: {with_rule:.2} % of the requests fail, {without_rule:.2} % without the rule"
    );
    assert!(without_rule > 10.0, "{without_rule} % of the requests failed");
}
