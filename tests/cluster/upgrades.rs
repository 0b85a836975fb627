//! Upgrades of real daemons to a simulated next version and back, while clients write and tasks run.
//!
//! Not here: random orders and faults, and the automatic end of an upgrade (`simulation::upgrades`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::loads::{LoadOptions, WriteLoad};
use harness::node::NodeOptions;
use harness::sample;
use harness::services::{TestRuntime, TestSpec, TestTask};
use model::engine_api::upgrade::StateDigest;
use model::object::NodeState;
use serde_json::json;

const OLD: &[&str] = &["--lab"];
const NEXT: &[&str] = &["--lab", "--simulate-next-version"];
const MANAGERS: usize = 3;
/// Index of the worker that keeps the old version at the end.
const OLD_WORKER: usize = 4;
/// Orders of the nodes: managers first, workers first, and mixed.
const ORDERS: [[usize; 5]; 3] = [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0], [1, 3, 0, 4, 2]];

/// Each run changes the version of the nodes three times, and uses another order each time.
#[tokio::test]
async fn upgrade_and_downgrade_lose_no_write() {
    for first in 0..sample::rounds(1, ORDERS.len()) {
        let [up, down, up_again] = [0, 1, 2].map(|pass| ORDERS[(first + pass) % ORDERS.len()]);
        let mut cluster = start_cluster().await;
        let tasks = cluster.wait_for_running("web", 5, SOON).await.unwrap();

        let load = start_load(&cluster, 0..2);
        let last_manager = up.iter().rposition(|index| *index < MANAGERS).unwrap();
        install(&mut cluster, &up[..last_manager], NEXT).await;
        run_both_versions(&mut cluster, up[last_manager]).await;
        finish_load(&cluster, load).await;

        let load = start_load(&cluster, 2..5);
        install(&mut cluster, &up[last_manager..], NEXT).await;
        expect_output(&cluster, &["upgrade", "--status"], 0, "All managers support level 2").await;
        expect_output(&cluster, &["doctor"], 0, "The cluster has feature level 1. All managers support")
            .await;
        install(&mut cluster, &down, OLD).await;
        expect_output(&cluster, &["upgrade", "--finish"], 0, "feature level 1. No node supports").await;

        let upgraded: Vec<usize> = up_again.into_iter().filter(|index| *index != OLD_WORKER).collect();
        install(&mut cluster, &upgraded, NEXT).await;
        expect_that_a_silent_manager_prevents_the_level(&mut cluster).await;
        expect_output(&cluster, &["upgrade", "--finish"], 0, "Raised the feature level from 1 to 2").await;
        use_the_new_level(&mut cluster).await;
        let now = cluster.wait_for_running("web", 5, SOON).await.unwrap();
        let pids = |tasks: &[TestTask]| tasks.iter().map(|task| task.pid).collect::<BTreeSet<_>>();
        assert_eq!(pids(&now), pids(&tasks), "no task was restarted");

        for index in [1, 3] {
            expect_refused_downgrade(&mut cluster, index).await;
        }
        finish_load(&cluster, load).await;
    }
}

async fn start_cluster() -> TestCluster {
    let named = |node: NodeOptions| node.clone().with_environment("SWARM_NODE_NAME", &node.name);
    let options = options(MANAGERS, 2).into_iter().map(|node| named(node).with_argument(OLD[0])).collect();
    let cluster = TestCluster::with_slow_failure_detection(MANAGERS, options).await.unwrap();
    let mut swarm = cluster.client(0).swarm().await.unwrap();
    swarm.spec.raft.snapshot_interval = 20;
    swarm.spec.raft.log_entries_for_slow_followers = 5;
    let path = format!("/swarm/update?version={}", swarm.version.index);
    cluster.client(0).post(&path, &swarm.spec).await.unwrap().ok().unwrap();
    // The test stops managers for so long that their tasks would move.
    let on_workers = json!({"Constraints": ["node.role==worker"]});
    let web = TestRuntime::Process.service("web", 5).with("TaskTemplate.Placement", on_workers);
    cluster.client(0).create_service(&web).await.unwrap();
    cluster
}

/// Restarts these nodes with another version, one after the other.
async fn install(cluster: &mut TestCluster, nodes: &[usize], version: &[&str]) {
    for &index in nodes {
        cluster.nodes[index].set_arguments(version);
        cluster.nodes[index].restart().await.unwrap();
        let level = if version == NEXT { 2 } else { 1 };
        let has_level = async || {
            let node =
                cluster.client(0).node(cluster.id(index)).await.map_err(|error| format!("{error:#}"))?;
            (node.description.feature_level == Some(level)).then_some(()).ok_or(format!("{node:?}"))
        };
        cluster.wait_until("the node reports its version", SOON, has_level).await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
}

/// Checks a cluster in which the manager `old` is the only one with the old version. Each version is the leader once, and
/// sends a snapshot to the other version.
async fn run_both_versions(cluster: &mut TestCluster, old: usize) {
    let waits =
        format!("Level 2 needs all managers, but {} only supports level 1.", cluster.nodes[old].name());
    expect_output(
        cluster,
        &["info"],
        0,
        &format!("Feature Level: 1\n  The cluster has feature level 1. {waits}"),
    )
    .await;
    expect_output(cluster, &["node", "ls"], 0, &waits).await;
    expect_output(cluster, &["doctor"], 1, &waits).await;
    expect_output(cluster, &["upgrade", "--finish"], 1, "cannot raise the feature level to 2").await;
    for index in 0..MANAGERS {
        let error = cluster.client(index).create_service(&service_of_the_next_version()).await.unwrap_err();
        assert!(
            format!("{error:#}").contains("needs feature level 2, but the cluster has level 1"),
            "{error:#}"
        );
    }
    let mut has_led = BTreeSet::new();
    loop {
        let leader = cluster.leader(SOON).await.unwrap();
        if has_led.insert(leader == old) {
            transfer_snapshot(cluster, leader, if leader == old { (old + 1) % MANAGERS } else { old }).await;
        }
        if has_led.len() == 2 {
            return;
        }
        replace_leader(cluster, leader, old).await;
    }
}

/// Kills the leader, so that a manager with the other version is elected. The manager `old` has the old version.
async fn replace_leader(cluster: &mut TestCluster, leader: usize, old: usize) {
    // A manager that has missed log entries cannot be elected.
    let loser = (0..MANAGERS).find(|index| ![leader, old].contains(index)).filter(|_| leader != old);
    if let Some(loser) = loser {
        stop_until_outdated(cluster, leader, loser).await;
    }
    cluster.nodes[leader].kill();
    if let Some(loser) = loser {
        cluster.nodes[loser].launch().await.unwrap();
    }
    cluster.leader(SOON).await.unwrap();
    cluster.nodes[leader].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
}

async fn transfer_snapshot(cluster: &mut TestCluster, leader: usize, follower: usize) {
    let purged = stop_until_outdated(cluster, leader, follower).await;
    cluster.nodes[follower].launch().await.unwrap();
    let has_caught_up = async || {
        let raft = cluster.client(follower).raft().await.map_err(|error| format!("{error:#}"))?;
        (raft.applied_index > purged).then_some(()).ok_or(format!("{raft:?}"))
    };
    cluster.wait_until("the follower has received a snapshot", SOON, has_caught_up).await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
}

/// Stops a follower, and waits until the leader has removed entries from its log that the follower lacks. Returns the
/// index of the last removed entry.
async fn stop_until_outdated(cluster: &mut TestCluster, leader: usize, follower: usize) -> u64 {
    cluster.nodes[follower].stop().await.unwrap();
    let last = cluster.client(leader).raft().await.unwrap().last_log_index;
    let is_purged = async || {
        let raft = cluster.client(leader).raft().await.map_err(|error| format!("{error:#}"))?;
        (raft.purged_index > last).then_some(raft.purged_index).ok_or(format!("{raft:?}"))
    };
    cluster.wait_until("the leader has shortened its log", SOON, is_purged).await.unwrap()
}

/// The store still shows the manager as ready, but it could return with the old version.
async fn expect_that_a_silent_manager_prevents_the_level(cluster: &mut TestCluster) {
    let leader = cluster.leader(SOON).await.unwrap();
    let follower = (leader + 1) % MANAGERS;
    cluster.nodes[follower].pause().unwrap();
    let refusal = cluster.client(leader).post("/swarm/x/upgrade/finish", &()).await.unwrap();
    cluster.nodes[follower].resume().unwrap();
    assert!(!refusal.is_ok(), "the level has risen");
    cluster.all_ready(SOON).await.unwrap();
}

async fn use_the_new_level(cluster: &mut TestCluster) {
    expect_output(cluster, &["upgrade", "--status"], 0, "feature level 2. 1 worker still has an older").await;
    expect_output(cluster, &["node", "promote", "w2"], 1, "does not support feature level 2").await;
    cluster.client(0).create_service(&service_of_the_next_version()).await.unwrap();
    let tasks = cluster.wait_for_running("next", 4, SOON).await.unwrap();
    assert!(tasks.iter().all(|task| task.node != cluster.id(OLD_WORKER)), "{tasks:?}");
    expect_output(cluster, &["service", "explain", "next"], 0, "needs feature level 2, has 1").await;
    assert!(cluster.nodes[3].log().contains("received the message of the next version"));

    let token = cluster.client(0).swarm().await.unwrap().join_tokens.unwrap().manager;
    let newcomer = cluster.add(NodeOptions::named("old-manager")).await.unwrap();
    let error = cluster.join_with(newcomer, 0, &token).await.unwrap_err();
    assert!(
        format!("{error:#}").contains("cannot join as a manager: the cluster uses feature level 2"),
        "{error:#}"
    );
    cluster.nodes[newcomer].stop().await.unwrap();
}

/// Returns a service with the additional field, which should run on every node.
fn service_of_the_next_version() -> TestSpec {
    let spec = TestRuntime::Process.service("next", 5).with("TaskTemplate.Trial", json!(true));
    spec.with("TaskTemplate.Placement", json!({"MaxReplicas": 1}))
}

async fn expect_refused_downgrade(cluster: &mut TestCluster, index: usize) {
    let node = &mut cluster.nodes[index];
    node.stop().await.unwrap();
    let before = files_in(&node.state_folder());
    node.set_arguments(OLD);
    let error = format!("{:#}", node.launch().await.unwrap_err());
    assert!(
        error.contains("it has feature level 2, but this version of swarm only supports level 1"),
        "{error}"
    );
    assert!(files_in(&node.state_folder()) == before, "the old version has changed a file");
    node.kill();
    node.set_arguments(NEXT);
    node.launch().await.unwrap();
    cluster.wait_for_node_state(index, NodeState::Ready, SOON).await.unwrap();
}

/// Returns the content of each file of a daemon. Omits the folders of process tasks, which are still running.
fn files_in(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match std::fs::read_dir(path) {
        Ok(_) if path.ends_with("processes") => BTreeMap::new(),
        Ok(entries) => entries.flat_map(|entry| files_in(&entry.unwrap().path())).collect(),
        Err(_) => BTreeMap::from([(path.into(), std::fs::read(path).unwrap_or_default())]),
    }
}

/// Starts clients that change the labels of these nodes through all managers.
fn start_load(cluster: &TestCluster, nodes: Range<usize>) -> WriteLoad {
    let sockets = cluster.nodes[..MANAGERS].iter().map(|node| node.socket()).collect();
    WriteLoad::start(LoadOptions::new(sockets, nodes.map(|index| cluster.id(index).into()).collect(), 1))
}

/// Checks that no acknowledged write is lost, and that all managers have the same state.
async fn finish_load(cluster: &TestCluster, load: WriteLoad) {
    let report = load.finish(&cluster.client(cluster.leader(SOON).await.unwrap())).await.unwrap();
    eprintln!("{report}");
    report.check().unwrap();
    assert!(report.acknowledged.len() > 20, "{report}");
    let at_same_index = async || {
        let mut states: Vec<StateDigest> = Vec::new();
        for index in 0..MANAGERS {
            let response =
                cluster.client(index).get("/swarm/x/digest").await.map_err(|error| error.to_string())?;
            states
                .push(response.ok().and_then(|response| response.json()).map_err(|error| error.to_string())?);
        }
        let is_same = states.iter().all(|state| state.applied_index == states[0].applied_index);
        if is_same { Ok(states) } else { Err(format!("{states:?}")) }
    };
    let states =
        cluster.wait_until("all managers have applied the same entries", SOON, at_same_index).await.unwrap();
    assert!(states.iter().all(|state| state.digest.len() == 64 && *state == states[0]), "{states:?}");
}

/// Runs `swarm` on the first manager until it returns this exit code and prints `expected`.
async fn expect_output(cluster: &TestCluster, arguments: &[&str], code: i32, expected: &str) {
    let prints = async || {
        let output =
            run_swarm(&cluster.nodes[0], arguments, "").await.map_err(|error| format!("{error:#}"))?;
        let text = format!("{}{}", output.stdout, output.stderr);
        let is_expected = output.code == Some(code) && text.contains(expected);
        is_expected
            .then(|| eprintln!("$ swarm {}\n{text}", arguments.join(" ")))
            .ok_or(format!("{:?}: {text}", output.code))
    };
    cluster.wait_until(expected, SOON, prints).await.unwrap();
}
