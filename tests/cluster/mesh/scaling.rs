//! Automatic scaling with real load: to zero and back, by requests, and by a query to Prometheus. Also the gate of
//! rollouts that uses such a query.
//!
//! Not here: the rules (`manager/control/src/scaling`), and a database (`volumes::postgres`).

use std::process::{Command, Stdio};

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::mesh_load::MeshLoad;
use harness::run;
use harness::services::TestTask;
use model::time::Clock;
use system::clock::SystemClock;

use super::{LATER, PEER, get, published_address, published_addresses, web_service};

const PORT: u16 = 28_095;

/// Runs `swarm` with these words, and returns all of its output.
pub(super) async fn swarm(cluster: &TestCluster, line: &str, code: i32) -> String {
    let output = run_swarm(&cluster.nodes[0], &line.split(' ').collect::<Vec<_>>(), "").await.unwrap();
    assert_eq!(output.code, Some(code), "{line}: {output:?}");
    output.stdout + &output.stderr
}

#[tokio::test]
async fn service_scales_to_zero_and_back_and_follows_its_requests() {
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 1)).await.unwrap();
    cluster.client(0).create_service(&web_service(1, PORT)).await.unwrap();
    swarm(&cluster, "service scale --auto 0..3 --requests 2 --idle 6s --cooldown 6s web", 0).await;
    assert!(swarm(&cluster, "service scale web=4", 1).await.contains("with 0..3 replicas"));
    let stopped = async || {
        let is_stopped = |tasks: &[TestTask]| !tasks.iter().any(TestTask::is_alive);
        cluster.tasks_until("the service stops", "web", LATER, is_stopped).await.unwrap();
    };
    for node in [0, 1] {
        stopped().await;
        let mut times = Vec::new();
        for _ in 0..2 {
            let start = SystemClock.monotonic();
            get(published_address(&cluster, node, PORT), "/").await.unwrap();
            times.push(SystemClock.monotonic().since(start));
        }
        println!("first and second request: {times:.1?}");
    }
    stopped().await;
    let load = MeshLoad::start(Command::new(PEER), (2, 0), &published_addresses(&cluster, PORT));
    cluster.wait_for_ready("web", 3, LATER).await.unwrap();
    load.finish().await.unwrap().expect_no_failure();
    assert!(
        swarm(&cluster, "service explain web", 0).await.contains("requests per second, with a target of 2")
    );
    stopped().await;
    let events = swarm(&cluster, "events --since 1h --until 0s --filter type=service", 0).await;
    assert!(events.contains("scaling=scaled from 0 to 1: a client"), "{events}");
}

#[tokio::test]
#[ignore = "long"]
async fn scaling_and_rollouts_follow_queries_to_prometheus() {
    let (folder, address) = (run::folder(), run::address());
    let mut server = tokio::process::Command::new("prometheus");
    server.args(["--config.file=/dev/null", &format!("--web.listen-address={address}")]);
    server.arg("--storage.tsdb.path").arg(folder).stderr(Stdio::null()).kill_on_drop(true);
    let _server = server.spawn().expect("Prometheus is installed");
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 0)).await.unwrap();
    cluster.client(0).create_service(&web_service(0, PORT + 1)).await.unwrap();
    swarm(&cluster, "service scale -d --auto 0..5 --query vector(200)+50 --query-target 100 web", 0).await;
    let explains = async || match swarm(&cluster, "service explain web", 0).await {
        text if text.contains("swarm update --prometheus") => Ok(()),
        text => Err(text),
    };
    cluster.wait_until("the missing server is reported", SOON, explains).await.unwrap();
    swarm(&cluster, &format!("update --prometheus http://{address}"), 0).await;
    cluster.wait_for_ready("web", 3, LATER).await.unwrap();
    // Both results are 1. The first query fails the gate, because it has no result for old tasks that is just as bad.
    let tasks = r#"count(label_replace(vector(1),"ids","@tasks","",""))"#;
    let update = "service update --canary 1 --rollout-gate query<0.5 --update-monitor 1s";
    let failed = swarm(
        &cluster,
        &format!("{update} --env-add VERSION=2 --rollout-hold 10m --rollout-query vector(1) web"),
        2,
    )
    .await;
    assert!(failed.contains("query<0.5 failed (new: 1.0000"), "{failed}");
    swarm(
        &cluster,
        &format!("{update} --env-add VERSION=3 --rollout-hold 20s --rollout-query {tasks} web"),
        0,
    )
    .await;
}
