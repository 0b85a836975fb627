//! Tasks with volumes on nodes with separate engines: they stay with their data.

mod backup_faults;
mod backups;
mod copies;
mod hostile;
mod identity;
mod leases;
mod lost_cluster;
mod members;
mod postgres;
mod restores;
mod s3_server;
mod setup;

use std::time::Duration;

use harness::cluster::TestCluster;
use harness::services::TestTask;

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);

async fn running(cluster: &TestCluster) -> TestTask {
    let tasks = cluster.wait_for_running("db", 1, LATER).await.unwrap();
    tasks.into_iter().find(TestTask::runs).expect("one task runs")
}
