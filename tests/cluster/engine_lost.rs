//! Docker Engines that exit or hang while their node runs. Tasks whose containers have exited are replaced, and the
//! node continues as soon as the engine responds again.
//!
//! Each test has its own engine, because other tests use the engine of this machine.

use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::docker::DockerCommand;
use harness::engine::{TestEngine, start_engines};
use harness::services::{TestRuntime, TestSpec};
use nix::sys::signal::Signal;
use serde_json::json;

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(120);

/// Starts a node with its own engine, and a service with two tasks.
async fn node_with_two_tasks() -> (TestCluster, TestEngine) {
    let mut nodes = options(1, 0);
    let engine = start_engines(&mut nodes).await.remove(0);
    let cluster = TestCluster::with_options(1, nodes).await.unwrap();
    cluster.client(0).create_service(&service()).await.unwrap();
    cluster.wait_for_running("web", 2, LATER).await.unwrap();
    (cluster, engine)
}

fn service() -> TestSpec {
    TestRuntime::Docker.service("web", 2)
}

#[tokio::test]
async fn tasks_of_a_killed_engine_are_replaced() {
    let (cluster, mut engine) = node_with_two_tasks().await;
    for _ in 0..2 {
        let before = cluster.wait_for_running("web", 2, SOON).await.unwrap();
        engine.kill();
        engine.launch().await.unwrap();
        let after = cluster
            .tasks_until("two new tasks are running", "web", LATER, |tasks| {
                tasks.iter().filter(|task| task.runs() && before.iter().all(|old| old.id != task.id)).count()
                    == 2
            })
            .await
            .unwrap();
        let ended = after.iter().filter(|task| before.iter().any(|old| old.id == task.id));
        assert!(ended.clone().all(|task| task.state == "failed" && !task.error.is_empty()), "{after:?}");
        let running = engine.docker().run_successfully(&["ps", "-q"]).await.unwrap();
        assert_eq!(running.lines().count(), 2, "{running}");
    }
    let client = cluster.client(0);
    client.scale("web", 3).await.unwrap();
    cluster.wait_for_running("web", 3, LATER).await.unwrap();
    client.remove_service("web").await.unwrap();
    cluster
        .wait_until("no container is left", LATER, async || {
            match engine.docker().run_successfully(&["ps", "-aq"]).await {
                Ok(left) if left.is_empty() => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
        .unwrap();
}

#[tokio::test]
async fn unresponsive_engine_is_reported_and_recovers() {
    let (cluster, engine) = node_with_two_tasks().await;
    let before = cluster.wait_for_running("web", 2, SOON).await.unwrap();
    let client = cluster.client(0);
    engine.signal(Signal::SIGSTOP).unwrap();
    client.scale("web", 3).await.unwrap();
    cluster.tasks_until("the third task exists", "web", SOON, |tasks| tasks.len() == 3).await.unwrap();
    engine.signal(Signal::SIGCONT).unwrap();
    let after = cluster.wait_for_running("web", 3, LATER).await.unwrap();
    assert!(
        before.iter().all(|task| after.contains(task)),
        "running tasks should stay after a short pause: {before:?} {after:?}"
    );

    // After 30 seconds, the engine counts as dead. The successors of its tasks wait, because there is no other node.
    engine.signal(Signal::SIGSTOP).unwrap();
    let docker = DockerCommand::at(&cluster.nodes[0].socket());
    cluster
        .wait_until("`service ps` shows that a task waits for an engine", LATER, async || {
            let arguments = ["service", "ps", "--no-trunc", "--format", "{{.Name}} {{.Error}}", "web"];
            let output = docker.run_successfully(&arguments).await.map_err(|error| format!("{error:#}"))?;
            if output.contains("missing runtime") { Ok(()) } else { Err(output) }
        })
        .await
        .unwrap();
    engine.signal(Signal::SIGCONT).unwrap();
    cluster.wait_for_running("web", 3, LATER).await.unwrap();
    client.change_service("web", |spec| spec.with("TaskTemplate.ForceUpdate", json!(1))).await.unwrap();
    cluster.wait_for_update_state("web", &["completed"], LATER).await.unwrap();
    client.remove_service("web").await.unwrap();
}
