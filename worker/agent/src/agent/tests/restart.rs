//! Tests of the restarts that a node carries out without a leader.

use std::time::Duration;

use model::object::TaskId;
use model::object::TaskState::{Failed, Running, Shutdown};
use tokio::time::sleep;

use crate::testing::AgentFixture;

async fn node_with_task(job_iteration: Option<u64>) -> AgentFixture {
    let mut node = AgentFixture::new(&[]);
    node.spec.restart = None;
    node.set_desired(1, Running);
    node.assigned_tasks.get_mut(&TaskId(1)).unwrap().job_iteration = job_iteration;
    node.assign_all();
    node.wait_for_state(1, Running).await;
    node
}

#[tokio::test(start_paused = true)]
async fn crashed_task_is_restarted_until_a_leader_responds() {
    let node = node_with_task(None).await;
    node.engine.end(TaskId(1), 1);
    node.wait_until(1, "not ready", |status| !status.ready).await;
    node.wait_until(1, "ready again", |status| status.ready).await;

    node.engine.end(TaskId(1), 1);
    assert_eq!(node.collect_reports().await.last(), Some(&(1, Failed)));
}

#[tokio::test(start_paused = true)]
async fn job_is_not_restarted() {
    let node = node_with_task(Some(1)).await;
    node.engine.end(TaskId(1), 1);
    node.wait_for_state(1, Failed).await;
}

#[tokio::test(start_paused = true)]
async fn task_that_must_stop_is_not_restarted() {
    let mut node = node_with_task(None).await;
    node.engine.end(TaskId(1), 1);
    sleep(Duration::from_secs(1)).await;
    node.assign(1, Shutdown);
    node.wait_for_state(1, Failed).await;
}

#[tokio::test(start_paused = true)]
async fn task_waits_for_a_manager_after_a_reboot() {
    let mut node = node_with_task(None).await;
    sleep(Duration::from_secs(5)).await; // the journal is written
    node.agent.stop().await;
    node.engine.end(TaskId(1), 255);
    node.restart().await;
    node.wait_for_state(1, Failed).await;
}
