//! Wall clocks that are wrong or jump, and certificates that expire.

use harness::cluster::{SOON, TestCluster, options};
use harness::faketime::wall_clock;
use harness::loads::{LoadOptions, WriteLoad};
use model::engine_api::system::LocalNodeState;
use model::identity::NodeIdentity;

pub const MINUTE: i64 = 60;
pub const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
pub const RENEWED: &str = "certificate renewed";
const EXPIRED: &str = "Swarm certificates have expired. To replace them, leave the swarm and join again.";

pub fn load(cluster: &TestCluster, managers: usize, seed: u64) -> WriteLoad {
    let sockets = cluster.nodes[..managers].iter().map(|node| node.socket()).collect();
    let registers = (0..cluster.nodes.len()).map(|index| cluster.id(index).to_owned()).collect();
    WriteLoad::start(LoadOptions::new(sockets, registers, seed))
}

pub async fn wait_for_writes(cluster: &TestCluster, load: &WriteLoad, more: usize) {
    let wanted = load.acknowledged() + more;
    let written = async || match load.acknowledged() {
        acknowledged if acknowledged >= wanted => Ok(()),
        acknowledged => Err(format!("{acknowledged} of {wanted}; {}", load.last_failure())),
    };
    cluster.wait_until("writes are acknowledged", SOON, written).await.unwrap();
}

/// Returns the number of lines that contain all `words` in the logs of all nodes.
pub fn count_log_lines(cluster: &TestCluster, words: &[&str]) -> usize {
    let logs = cluster.nodes.iter().map(|node| node.log());
    logs.map(|log| log.lines().filter(|line| words.iter().all(|word| line.contains(word))).count()).sum()
}

pub fn identity_of(cluster: &TestCluster, index: usize) -> NodeIdentity {
    cluster.nodes[index].identity().unwrap()
}

#[tokio::test]
#[ignore = "long"]
async fn clock_jumps_do_not_affect_running_nodes() {
    let mut clocks = Vec::new();
    for _ in 0..4 {
        let clock = wall_clock();
        clocks.push(clock);
    }
    let options =
        options(3, 1).into_iter().zip(&clocks).map(|(options, clock)| clock.apply_to(options)).collect();
    let mut cluster = TestCluster::with_slow_failure_detection(3, options).await.unwrap();
    let load = load(&cluster, 3, 21);
    let term = cluster.client(0).raft().await.unwrap().term;
    // Change the clocks of the leader, a follower and a worker, one after the other, and then all clocks at once in
    // different directions.
    let leader = cluster.leader(SOON).await.unwrap();
    for index in [leader, (leader + 1) % 3, 3] {
        for seconds in [DAY, HOUR, -HOUR + MINUTE, 0] {
            clocks[index].set(seconds).unwrap();
            wait_for_writes(&cluster, &load, 50).await;
        }
    }
    for (clock, seconds) in clocks.iter().zip([HOUR, -HOUR + MINUTE, DAY, -10 * MINUTE]) {
        clock.set(seconds).unwrap();
    }
    wait_for_writes(&cluster, &load, 100).await;
    cluster.all_ready(SOON).await.unwrap();
    assert_eq!(
        count_log_lines(&cluster, &["node state decided", "ready -> "]),
        0,
        "no node should become unavailable"
    );
    assert_eq!(count_log_lines(&cluster, &[RENEWED]), 0, "no certificate should be renewed");
    assert_eq!(cluster.client(0).raft().await.unwrap().term, term, "the leader should not change");

    // Restart all nodes with different clocks, and then again with clocks that were corrected while the node was down.
    for round in 0..2 {
        for (index, clock) in clocks.iter().enumerate() {
            cluster.nodes[index].kill();
            if round == 1 {
                clock.set(0).unwrap();
            }
            cluster.nodes[index].launch().await.unwrap();
            cluster.all_ready(SOON).await.unwrap();
        }
    }
    wait_for_writes(&cluster, &load, 50).await;
    let leader = cluster.leader(SOON).await.unwrap();
    let report = load.finish(&cluster.client(leader)).await.unwrap();
    eprintln!("{report}");
    report.check().unwrap();
}

/// Changes a label of a node through the leader, and returns the time of the change as stored by the cluster.
async fn write_label(cluster: &TestCluster, index: usize, value: &str) -> String {
    let id = cluster.id(index);
    let written = async || {
        let client = cluster.client(cluster.leader(SOON).await.map_err(|error| format!("{error:#}"))?);
        let change = client.change_node(id, |spec| drop(spec.labels.insert("day".into(), value.into())));
        change.await.map_err(|error| format!("{error:#}"))?;
        Ok(client.node(id).await.map_err(|error| format!("{error:#}"))?.updated_at)
    };
    cluster.wait_until("a write is acknowledged", SOON, written).await.unwrap()
}

/// Runs a manager and a worker whose clocks are one day ahead from the start.
#[tokio::test]
async fn nodes_with_clocks_one_day_ahead_can_join_and_lead() {
    let clock = wall_clock();
    clock.set(DAY).unwrap();
    let mut nodes = options(3, 1);
    nodes[1] = clock.apply_to(nodes[1].clone());
    nodes[3] = clock.apply_to(nodes[3].clone());
    let mut cluster = TestCluster::with_options(3, nodes).await.unwrap();
    // Restart the leader until the manager with the wrong clock leads. Its changes have tomorrow's date, and later
    // changes by other leaders must not have an earlier one.
    for _ in 0..10 {
        let leader = cluster.leader(SOON).await.unwrap();
        if leader == 1 {
            break;
        }
        cluster.nodes[leader].restart().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
    assert_eq!(
        cluster.leader(SOON).await.unwrap(),
        1,
        "the manager did not become the leader in ten elections"
    );
    let tomorrow = write_label(&cluster, 3, "tomorrow").await;
    cluster.nodes[1].stop().await.unwrap();
    let today = write_label(&cluster, 3, "today").await;
    assert!(today >= tomorrow, "stored times should never decrease: {tomorrow}, then {today}");
    cluster.nodes[1].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
}

#[tokio::test]
async fn node_with_a_long_expired_certificate_reports_it_and_can_join_again() {
    let clock = wall_clock();
    let mut nodes = options(1, 1);
    nodes[1] = clock.apply_to(nodes[1].clone());
    let mut cluster = TestCluster::with_options(1, nodes).await.unwrap();
    cluster.nodes[1].kill();
    // After this time, the node can no longer renew the expired certificate with its key.
    clock.set((90 + 365 + 10) * DAY).unwrap();
    cluster.nodes[1].launch().await.unwrap();
    let client = cluster.client(1);
    let failed = async || match client.info().await {
        Ok(info) if info.local_node_state == Some(LocalNodeState::Error) => Ok(info),
        found => Err(format!("{found:?}")),
    };
    let info = cluster.wait_until("the node reports an error", SOON, failed).await.unwrap();
    assert_eq!((info.local_node_state, info.error.as_str()), (Some(LocalNodeState::Error), EXPIRED));
    assert!(cluster.nodes[1].log().contains(EXPIRED));
    let refused = client.leave(false).await.unwrap_err().to_string();
    assert!(refused.contains("--force"), "{refused}");
    assert!(
        cluster.nodes[1].state_folder().join("identity.pem").exists(),
        "the node should keep its identity until it leaves"
    );
    client.leave(true).await.unwrap();
    assert_eq!(client.info().await.unwrap().local_node_state, Some(LocalNodeState::Inactive));
    let before = cluster.id(1).to_owned();
    cluster.clear_id(1);
    clock.set(0).unwrap();
    cluster.join(1, "worker").await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    assert_ne!(cluster.id(1), before);
}
