//! Services in real clusters, mostly tested once with processes and once with containers. They are created, scaled,
//! updated and rolled back. Their tasks move if a node or the leader is lost, and stay if only a daemon restarts.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::node::NodeOptions;
use harness::sample;
use harness::services::{TestRuntime, TestSpec, TestTask, summary};
use model::engine_api::swarm::InitRequest;
use model::object::NodeState;
use serde_json::json;

/// Deadline for dozens of containers on a busy machine.
const LATER: Duration = Duration::from_secs(180);

fn ids(tasks: &[TestTask]) -> BTreeSet<String> {
    tasks.iter().map(|task| task.id.clone()).collect()
}

/// Returns the difference between the highest and the lowest number of tasks on a node.
fn task_count_difference(tasks: &[TestTask], cluster: &TestCluster) -> usize {
    let mut counts: BTreeMap<&str, usize> =
        (0..cluster.nodes.len()).map(|index| (cluster.id(index), 0)).collect();
    tasks.iter().for_each(|task| *counts.entry(task.node.as_str()).or_default() += 1);
    counts.values().max().unwrap_or(&0) - counts.values().min().unwrap_or(&0)
}

fn three_nodes(runtime: TestRuntime) -> Vec<NodeOptions> {
    let mut nodes = options(1, 2);
    if runtime == TestRuntime::Fake {
        nodes = nodes.into_iter().map(|node| node.with_argument("--runtime=fake")).collect();
    }
    nodes
}

#[tokio::test]
async fn containers_scale_up_and_down() {
    let runtime = TestRuntime::Docker;
    runtime.prepare();
    // The Docker Engine needs about one second of processor time for each container.
    let count = sample::rounds(12, 50);
    let cluster = TestCluster::with_slow_failure_detection(1, three_nodes(runtime)).await.unwrap();
    let client = cluster.client(0);
    client.create_service(&runtime.service("web", 1)).await.unwrap();
    let first = cluster.wait_for_running("web", 1, SOON).await.unwrap();
    client.scale("web", count as u64).await.unwrap();
    let many = cluster.wait_for_running("web", count, LATER).await.unwrap();
    assert!(ids(&many).is_superset(&ids(&first)), "running tasks should not be replaced");
    assert!(task_count_difference(&many, &cluster) <= 1, "{}", summary(&many));
    let slots: BTreeSet<u64> = many.iter().map(|task| task.slot).collect();
    assert_eq!(slots, (1..=count as u64).collect());
    client.scale("web", 5).await.unwrap();
    let five = cluster.wait_for_running("web", 5, LATER).await.unwrap();
    assert!(ids(&many).is_superset(&ids(&five)), "scaling down should not start tasks");
    assert!(task_count_difference(&five, &cluster) <= 1, "{five:?}");
    client.remove_service("web").await.unwrap();
    assert_eq!(client.get("/services/web").await.unwrap().status, 404);
}

fn version(version: &str) -> [String; 1] {
    [format!("VERSION={version}")]
}

fn set_version(spec: TestSpec, number: &str) -> TestSpec {
    let variables = version(number);
    spec.env(&variables.each_ref().map(String::as_str))
}

/// Pauses an update, checks that no further task is replaced, and resumes the update.
async fn pause_and_resume(cluster: &TestCluster, count: usize, old_version: &str) {
    let request = async |action: &str| {
        let path = format!("/swarm/x/services/web/{action}");
        cluster.client(0).post(&path, &json!({})).await.unwrap().ok().unwrap();
    };
    request("pause").await;
    let paused = cluster.wait_for_running("web", count, LATER).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let later = cluster.wait_for_running("web", count, LATER).await.unwrap();
    assert_eq!(ids(&later), ids(&paused), "a task was replaced during the pause");
    assert!(later.iter().any(|task| task.env == version(old_version)), "{}", summary(&later));
    request("resume").await;
}

/// Updates a service in each order, and checks the number of running tasks throughout the update.
async fn test_rolling_updates(runtime: TestRuntime) {
    runtime.prepare();
    let count: usize = 10;
    let cluster = TestCluster::with_slow_failure_detection(1, three_nodes(runtime)).await.unwrap();
    let client = cluster.client(0);
    client.create_service(&set_version(runtime.service("web", count as u64), "0")).await.unwrap();
    cluster.wait_for_running("web", count, LATER).await.unwrap();
    #[rustfmt::skip]
    let cases = [ // version, order, parallelism, minimum and maximum number of running tasks
        ("1", "stop-first",  2, count - 2, count),
        ("2", "start-first", 2, count,     count + 2),
        ("3", "stop-first",  0, 0,         count),
    ];
    for (number, order, parallelism, fewest, most) in cases {
        let config = json!({ "Parallelism": parallelism, "Order": order, "Monitor": 200_000_000 });
        client.change_service("web", |spec| set_version(spec, number).update(config.clone())).await.unwrap();
        if number == "1" {
            pause_and_resume(&cluster, count, "0").await;
        }
        let seen = Cell::new((usize::MAX, 0));
        cluster
            .tasks_until("all tasks have the new version", "web", LATER, |tasks| {
                let running: Vec<&TestTask> = tasks.iter().filter(|task| task.state == "running").collect();
                let (least, greatest) = seen.get();
                seen.set((least.min(running.len()), greatest.max(running.len())));
                running.len() == count
                    && running.iter().all(|task| task.env == version(number) && task.runs())
            })
            .await
            .unwrap();
        let state = cluster.wait_for_update_state("web", &["completed"], LATER).await.unwrap();
        assert_eq!(state, "completed");
        let (least, greatest) = seen.get();
        assert!(least >= fewest && greatest <= most, "{order}: {least} to {greatest} tasks were running");
    }
}

#[tokio::test]
async fn processes_are_updated_in_each_order() {
    test_rolling_updates(TestRuntime::Process).await;
}

#[tokio::test]
#[ignore = "long"]
async fn containers_are_updated_in_each_order() {
    test_rolling_updates(TestRuntime::Docker).await;
}

/// Checks that a failed update pauses or rolls back, depending on its failure action.
async fn test_failed_updates(runtime: TestRuntime) {
    runtime.prepare();
    let cluster = TestCluster::with_slow_failure_detection(1, three_nodes(runtime)).await.unwrap();
    let client = cluster.client(0);
    let good = set_version(runtime.service("web", 4), "good").shell("exec sleep 100000");
    client.create_service(&good).await.unwrap();
    let before = cluster.wait_for_running("web", 4, SOON).await.unwrap();

    // The delay between two slots is longer than a new task needs to fail, so that only one slot is affected.
    let config = |action: &str| {
        json!({
            "Parallelism": 1, "Delay": 20_000_000_000_u64, "FailureAction": action, "Monitor": 10_000_000_000_u64,
        })
    };
    let bad = |action: &'static str| move |spec: TestSpec| spec.shell("exit 3").update(config(action));
    client.change_service("web", bad("pause")).await.unwrap();
    cluster.wait_for_update_state("web", &["paused"], SOON).await.unwrap();
    let tasks = client.tasks("web").await.unwrap();
    let left = tasks.iter().filter(|task| task.runs() && ids(&before).contains(&task.id)).count();
    assert_eq!(left, 3, "only one slot should be updated: {}", summary(&tasks));
    assert!(tasks.iter().any(|task| task.error.contains("non-zero exit (3)")), "{}", summary(&tasks));

    let answer = client.service("web").await.unwrap();
    let at = answer["Version"]["Index"].as_u64().unwrap();
    client
        .post(&format!("/services/web/update?rollback=previous&version={at}"), &answer["Spec"])
        .await
        .unwrap()
        .ok()
        .unwrap();
    cluster.wait_for_update_state("web", &["rollback_completed"], SOON).await.unwrap();
    let after = cluster.wait_for_running("web", 4, SOON).await.unwrap();
    assert!(
        ids(&after).intersection(&ids(&before)).count() >= 3,
        "tasks with the old version should not be replaced"
    );

    client.change_service("web", bad("rollback")).await.unwrap();
    cluster.wait_for_update_state("web", &["rollback_completed"], LATER).await.unwrap();
    let again = cluster.wait_for_running("web", 4, SOON).await.unwrap();
    assert!(again.iter().all(|task| task.env == version("good")), "{again:?}");
}

#[tokio::test]
async fn failed_update_of_processes_pauses_or_rolls_back() {
    test_failed_updates(TestRuntime::Process).await;
}

#[tokio::test]
#[ignore = "long"]
async fn failed_update_of_containers_pauses_or_rolls_back() {
    test_failed_updates(TestRuntime::Docker).await;
}

#[tokio::test]
async fn missing_image_is_reported_and_the_update_rolled_back() {
    TestRuntime::Docker.prepare();
    let cluster = TestCluster::with_options(1, options(1, 1)).await.unwrap();
    let client = cluster.client(0);
    client.create_service(&TestRuntime::Docker.service("web", 2)).await.unwrap();
    cluster.wait_for_running("web", 2, SOON).await.unwrap();
    client
        .change_service("web", |spec| {
            spec.with("TaskTemplate.ContainerSpec.Image", json!("localhost:1/no/such:image"))
                .update(json!({ "Parallelism": 1, "FailureAction": "rollback", "Monitor": 1_000_000_000 }))
        })
        .await
        .unwrap();
    cluster
        .tasks_until("a rejected task shows the reason", "web", LATER, |tasks| {
            tasks.iter().any(|task| task.state == "rejected" && !task.error.is_empty())
        })
        .await
        .unwrap();
    cluster.wait_for_update_state("web", &["rollback_completed"], LATER).await.unwrap();
    cluster.wait_for_running("web", 2, SOON).await.unwrap();
}

/// Drains a node, and later kills the daemon of another node. The affected tasks move to other nodes, and all others
/// stay.
async fn test_node_loss(runtime: TestRuntime) {
    runtime.prepare();
    let mut cluster = TestCluster::with_options(1, three_nodes(runtime)).await.unwrap();
    let client = cluster.client(0);
    client.create_service(&runtime.service("web", 6)).await.unwrap();
    let before = cluster.wait_for_running("web", 6, SOON).await.unwrap();
    let drained = cluster.id(1).to_owned();
    client.change_node(&drained, |spec| spec.availability = "drain".into()).await.unwrap();
    let after = cluster
        .tasks_until("the drained node has no running tasks", "web", SOON, |tasks| {
            tasks.iter().filter(|task| task.runs() && task.node != drained).count() == 6
                && !tasks.iter().any(|task| task.state == "running" && task.node == drained)
        })
        .await
        .unwrap();
    let elsewhere: BTreeSet<String> =
        before.iter().filter(|task| task.node != drained).map(|task| task.id.clone()).collect();
    assert!(ids(&after).is_superset(&elsewhere), "tasks on other nodes should not be replaced");

    client.change_node(&drained, |spec| spec.availability = "active".into()).await.unwrap();
    let lost = cluster.id(2).to_owned();
    cluster.nodes[2].kill();
    cluster
        .tasks_until("other nodes run the tasks of the lost node", "web", SOON, |tasks| {
            tasks.iter().filter(|task| task.runs() && task.node != lost).count() == 6
        })
        .await
        .unwrap();
    // The state of the tasks on the lost node is unknown. They are still shown as running, but their desired state is
    // shutdown.
    let tasks = client.tasks("web").await.unwrap();
    let orphans: Vec<&TestTask> =
        tasks.iter().filter(|task| task.node == lost && task.desired == "shutdown").collect();
    let last_seen = orphans.iter().filter(|task| task.state == "running" && is_alive(task.pid)).count();
    assert!(last_seen > 0, "{}", summary(&tasks));
    cluster.nodes[2].launch().await.unwrap();
    cluster.wait_for_node_state(2, NodeState::Ready, SOON).await.unwrap();
    cluster
        .tasks_until("the returned node has stopped its old tasks", "web", SOON, |tasks| {
            let ended = |orphan: &&TestTask| {
                let seen = tasks.iter().find(|task| task.id == orphan.id);
                seen.is_none_or(|task| task.state != "running") && !is_alive(orphan.pid)
            };
            orphans.iter().all(ended)
        })
        .await
        .unwrap();
    cluster.wait_for_running("web", 6, SOON).await.unwrap();
    client.remove_service("web").await.unwrap();
}

/// Returns `true` if the process is running. All nodes run on this machine, so that the test can read `/proc`.
fn is_alive(pid: i64) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

/// Kills two of three managers. Without a quorum, services cannot change, but tasks keep running. They also keep
/// running when the last manager creates a new cluster.
async fn test_quorum_loss(runtime: TestRuntime) {
    runtime.prepare();
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    let client = cluster.client(0);
    client.create_service(&runtime.service("web", 4)).await.unwrap();
    let before = cluster.wait_for_running("web", 4, SOON).await.unwrap();
    let survivors = [cluster.id(0).to_owned(), cluster.id(3).to_owned()];
    (1..3).for_each(|index| cluster.nodes[index].kill());
    cluster
        .wait_until("the manager reports the lost quorum", SOON, async || {
            match client.scale("web", 6).await.map_err(|error| format!("{error:#}")) {
                Err(error) if error.contains("The swarm does not have a leader") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
        .unwrap();
    assert!(before.iter().all(|task| is_alive(task.pid)), "{}", summary(&before));

    let addr = cluster.nodes[0].addr().to_string();
    let request = InitRequest {
        listen_addr: addr.clone(),
        advertise_addr: addr,
        force_new_cluster: true,
        ..InitRequest::default()
    };
    client.init(&request).await.unwrap();
    // Scale back to 4, because one of the failed requests to scale to 6 may have been applied while the quorum was
    // lost.
    client.scale("web", 4).await.unwrap();
    let after = cluster
        .tasks_until("the remaining nodes run all tasks", "web", SOON, |tasks| {
            tasks.iter().filter(|task| task.runs() && survivors.contains(&task.node)).count() == 4
        })
        .await
        .unwrap();
    let stayed = |task: &&TestTask| survivors.contains(&task.node);
    for task in before.iter().filter(stayed) {
        let now = after.iter().find(|now| now.id == task.id);
        assert!(now.is_some_and(|now| now.runs() && now.pid == task.pid), "{task:?}\n{}", summary(&after));
    }
    client.remove_service("web").await.unwrap();
}

#[tokio::test]
async fn processes_keep_running_without_a_quorum_and_in_a_forced_new_cluster() {
    test_quorum_loss(TestRuntime::Process).await;
}

#[tokio::test]
async fn processes_move_when_a_node_is_drained_or_lost() {
    test_node_loss(TestRuntime::Process).await;
}

#[tokio::test]
async fn containers_move_when_a_node_is_drained_or_lost() {
    test_node_loss(TestRuntime::Docker).await;
}

/// Kills the leader during an update. The next leader continues the update.
async fn test_leader_loss(runtime: TestRuntime) {
    runtime.prepare();
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let client = cluster.client(leader);
    client.create_service(&set_version(runtime.service("web", 8), "1")).await.unwrap();
    cluster.wait_for_running("web", 8, SOON).await.unwrap();
    // Drain the leader first, so that killing it does not affect any task.
    let own = cluster.id(leader).to_owned();
    client.change_node(&own, |spec| spec.availability = "drain".into()).await.unwrap();
    cluster
        .tasks_until("the leader has no tasks", "web", SOON, |tasks| {
            tasks.iter().filter(|task| task.runs() && task.node != own).count() == 8
        })
        .await
        .unwrap();
    client
        .change_service("web", |spec| {
            let config = json!({ "Parallelism": 1, "Delay": 300_000_000, "Monitor": 200_000_000 });
            set_version(spec, "2").update(config)
        })
        .await
        .unwrap();
    let half = cluster
        .tasks_until("some tasks are updated", "web", SOON, |tasks| {
            tasks.iter().filter(|task| task.runs() && task.env == version("2")).count() >= 2
        })
        .await
        .unwrap();
    let updated: BTreeSet<String> = half
        .iter()
        .filter(|task| task.runs() && task.env == version("2"))
        .map(|task| task.id.clone())
        .collect();
    cluster.nodes[leader].kill();
    cluster.wait_for_update_state("web", &["completed"], LATER).await.unwrap();
    let done = cluster.wait_for_running("web", 8, SOON).await.unwrap();
    assert!(done.iter().all(|task| task.env == version("2")), "{done:?}");
    assert!(ids(&done).is_superset(&updated), "tasks that were updated before should not be replaced");
    cluster.nodes[leader].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
}

#[tokio::test]
async fn update_of_processes_continues_after_leader_loss() {
    test_leader_loss(TestRuntime::Process).await;
}

#[tokio::test]
#[ignore = "long"]
async fn update_of_containers_continues_after_leader_loss() {
    test_leader_loss(TestRuntime::Docker).await;
}

/// Kills the daemon of each node in turn and starts it again. The tasks keep running.
async fn test_killed_daemons(runtime: TestRuntime) {
    runtime.prepare();
    let mut cluster = TestCluster::with_slow_failure_detection(1, three_nodes(runtime)).await.unwrap();
    cluster.client(0).create_service(&runtime.service("web", 6)).await.unwrap();
    let before = cluster.wait_for_running("web", 6, SOON).await.unwrap();
    let whom: Vec<(String, String, i64)> = task_identities(&before);
    for round in 0..sample::rounds(3, 10) {
        // Start the daemon again before the cluster marks its node as down and replaces the tasks.
        cluster.nodes[round % 3].kill();
        cluster.nodes[round % 3].launch().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
    let after = cluster.wait_for_running("web", 6, SOON).await.unwrap();
    let moved = task_identities(&after).iter().filter(|task| !whom.contains(task)).count();
    assert_eq!(moved, 0, "before: {before:?}\nafter: {after:?}");
}

fn task_identities(tasks: &[TestTask]) -> Vec<(String, String, i64)> {
    let mut named: Vec<_> =
        tasks.iter().map(|task| (task.id.clone(), task.container.clone(), task.pid)).collect();
    named.sort();
    named
}

#[tokio::test]
async fn processes_keep_running_when_their_daemon_is_killed() {
    test_killed_daemons(TestRuntime::Process).await;
}

#[tokio::test]
async fn containers_keep_running_when_their_daemon_is_killed() {
    test_killed_daemons(TestRuntime::Docker).await;
}

/// Stops and starts the daemon of each node in turn, as for an upgrade. No task is replaced. Only the tasks of a node
/// that does not return move to other nodes.
async fn test_restarted_daemons(runtime: TestRuntime) {
    runtime.prepare();
    let mut cluster = TestCluster::with_options(1, three_nodes(runtime)).await.unwrap();
    cluster.client(0).create_service(&runtime.service("web", 6)).await.unwrap();
    let before = cluster.wait_for_running("web", 6, SOON).await.unwrap();
    for round in 0..3 {
        let index = (round + 1) % 3;
        let status = cluster.nodes[index].stop().await.unwrap();
        assert!(status.success(), "{status}\n{}", cluster.nodes[index].log_tail());
        if index != 0 {
            // The daemon has announced that it stops, so its node is only marked as disconnected, and its tasks stay.
            cluster.wait_for_node_state(index, NodeState::Disconnected, SOON).await.unwrap();
        }
        cluster.nodes[index].launch().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
    let after = cluster.client(0).tasks("web").await.unwrap();
    assert_eq!(task_identities(&after), task_identities(&before), "before: {before:?}\nafter: {after:?}");

    let gone = cluster.id(2).to_owned();
    cluster.nodes[2].stop().await.unwrap();
    cluster
        .tasks_until("other nodes run the tasks of the node that does not return", "web", SOON, |tasks| {
            tasks.iter().filter(|task| task.runs() && task.node != gone).count() == 6
        })
        .await
        .unwrap();
    let elsewhere: BTreeSet<String> =
        before.iter().filter(|task| task.node != gone).map(|task| task.id.clone()).collect();
    let moved = cluster.client(0).tasks("web").await.unwrap();
    assert!(
        ids(&moved).is_superset(&elsewhere),
        "tasks on other nodes should not be replaced: {}",
        summary(&moved)
    );
    cluster.nodes[2].launch().await.unwrap();
    cluster.wait_for_node_state(2, NodeState::Ready, SOON).await.unwrap();
    cluster.wait_for_running("web", 6, SOON).await.unwrap();
    cluster.client(0).remove_service("web").await.unwrap();
}

#[tokio::test]
async fn processes_keep_running_when_their_daemon_restarts() {
    test_restarted_daemons(TestRuntime::Process).await;
}

#[tokio::test]
#[ignore = "long"]
async fn containers_keep_running_when_their_daemon_restarts() {
    test_restarted_daemons(TestRuntime::Docker).await;
}
