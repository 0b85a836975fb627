//! The week's history of the load, with real managers.

use std::time::Duration;

use harness::cluster::{SOON, TestCluster};
use harness::services::TestRuntime;
use model::engine_api::history::UsageHistory;

/// Waits until a manager has the memory usage and the release of the service.
async fn wait_for_history(cluster: &TestCluster, index: usize) {
    let is_recorded = async || {
        let response = cluster.client(index).get("/swarm/x/history/services/web?consistency=local").await;
        let history: UsageHistory =
            response.ok().and_then(|response| response.json().ok()).unwrap_or_default();
        let has_memory = history.points.iter().flatten().any(|point| point.memory_bytes.is_some());
        if has_memory && !history.marks.is_empty() { Ok(()) } else { Err(format!("{history:?}")) }
    };
    cluster.wait_until("the manager has the history", Duration::from_secs(90), is_recorded).await.unwrap();
}

#[tokio::test]
#[ignore = "long"]
async fn history_survives_the_loss_of_the_leader_and_a_restart() {
    let mut cluster = TestCluster::new(3, 0).await.unwrap();
    cluster.client(0).create_service(&TestRuntime::Process.service("web", 1)).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let survivor = (leader + 1) % 3;
    wait_for_history(&cluster, survivor).await;
    cluster.nodes[leader].kill();
    wait_for_history(&cluster, survivor).await;

    // Without other managers and without a leader, the values can only come from the file.
    cluster.nodes[(leader + 2) % 3].kill();
    cluster.nodes[survivor].stop().await.unwrap();
    cluster.nodes[survivor].launch().await.unwrap();
    wait_for_history(&cluster, survivor).await;
}
