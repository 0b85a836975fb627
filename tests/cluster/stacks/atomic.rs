//! A deployment changes a stack completely or not at all, even if the leader is killed. An unchanged stack causes no
//! write.

use std::collections::BTreeSet;
use std::time::Duration;

use harness::client::NodeClient;
use harness::cluster::{SOON, TestCluster};
use harness::sample;
use harness::services::TestRuntime;
use model::random::{Random, SystemRandom};
use model::time::Clock;
use serde_json::{Value, json};
use system::clock::SystemClock;

const PATH: &str = "/swarm/x/stacks/shop";

/// Returns a stack whose services all have the variable `VERSION`.
fn request(services: usize, version: usize) -> Value {
    let service = |index: usize| {
        let spec = TestRuntime::Fake.service(&format!("shop_s{index}"), 1);
        json!({"Spec": spec.env(&[&format!("VERSION={version}")]).0})
    };
    json!({"Services": (0..services).map(service).collect::<Vec<_>>()})
}

/// Returns the versions of all services, and the number of services.
async fn versions(client: &NodeClient) -> anyhow::Result<(BTreeSet<String>, usize)> {
    let services: Vec<Value> = client.get("/services").await?.json()?;
    let version = |service: &Value| service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"][0].to_string();
    Ok((services.iter().map(version).collect(), services.len()))
}

#[tokio::test]
async fn stack_is_old_or_new_if_the_leader_is_killed_during_a_deployment() {
    const SERVICES: usize = 20;
    let mut cluster = TestCluster::new(3, 0).await.unwrap();
    let mut usual = Duration::ZERO;
    for version in [0, 1] {
        let start = SystemClock.monotonic();
        cluster.client(0).post(PATH, &request(SERVICES, version)).await.unwrap().ok().unwrap();
        usual = SystemClock.monotonic().since(start);
    }
    let text = |version: usize| format!("\"VERSION={version}\"");
    let mut current = text(1);
    for version in 2..2 + sample::rounds(3, 10) {
        let leader = cluster.leader(SOON).await.unwrap();
        let client = cluster.client((leader + 1) % 3);
        let read = async || versions(&client).await.map_err(|error| format!("{error:#}"));
        // This manager may have been killed in the previous round, and rejects requests until it has started.
        cluster.wait_until("the manager accepts requests", SOON, read).await.unwrap();
        let delay = usual.mul_f64(SystemRandom.fraction());
        let body = request(SERVICES, version);
        let kill = async {
            tokio::time::sleep(delay).await;
            cluster.nodes[leader].kill();
        };
        let start = SystemClock.monotonic();
        let deploy = async { (client.post(PATH, &body).await, SystemClock.monotonic().since(start)) };
        let ((answer, took), ()) = tokio::join!(deploy, kill);
        let (found, count) = cluster.wait_until("the services are listed", SOON, read).await.unwrap();
        let answer = answer.map_err(anyhow::Error::from).and_then(|answer| answer.ok());
        let outcome = answer.as_ref().map_or_else(|error| format!("{error:#}"), |_| "success".into());
        eprintln!("leader killed after {delay:?}, response after {took:?}: {outcome}; services {found:?}");
        let new = text(version);
        assert!(
            count == SERVICES && (found == [new.clone()].into() || found == [current].into()),
            "the stack is a mixture: {count} services with {found:?}"
        );
        assert!(answer.is_err() || found.contains(&new), "a successful deployment was lost");
        current = found.into_iter().next().expect("one version");
        cluster.nodes[leader].launch().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
}

#[tokio::test]
async fn unchanged_stack_of_fifty_services_causes_no_write() {
    let cluster = TestCluster::new(1, 0).await.unwrap();
    let client = cluster.client(0);
    let body = request(50, 1);
    let deploy = async || client.post(PATH, &body).await.unwrap().json::<Value>().unwrap();
    assert_eq!(deploy().await["Changes"].as_array().map(Vec::len), Some(50));
    // The tasks of the first deployment still cause writes for some time.
    let unchanged = async || {
        let before = client.raft().await.map_err(|error| format!("{error:#}"))?.last_log_index;
        let result = deploy().await;
        assert_eq!((&result["Revision"], &result["Changes"]), (&json!(1), &json!([])));
        let after = client.raft().await.map_err(|error| format!("{error:#}"))?.last_log_index;
        if before == after { Ok(()) } else { Err(format!("the log grew from {before} to {after}")) }
    };
    cluster.wait_until("a deployment without a write", SOON, unchanged).await.unwrap();
}
