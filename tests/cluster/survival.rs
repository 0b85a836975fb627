//! Daemons that are killed, stopped or paused at any time, while clients write. No acknowledged write is lost, and the
//! nodes return with the same identity.

use std::time::Duration;

use futures_util::future::join_all;
use harness::cluster::{SOON, TestCluster};
use harness::loads::{LoadOptions, WriteLoad, WriteLoadReport};
use harness::sample;
use model::engine_api::swarm::InitRequest;
use model::object::NodeState;
use model::time::{Clock, Monotonic};
use system::clock::SystemClock;

const NO_LEADER: &str = "The swarm does not have a leader";

fn now() -> Monotonic {
    SystemClock.monotonic()
}

/// Starts clients that change the labels of all nodes through the first `managers` nodes, and record what they read and
/// write.
fn load(cluster: &TestCluster, managers: usize, seed: u64) -> WriteLoad {
    let sockets = cluster.nodes[..managers].iter().map(|node| node.socket()).collect();
    let registers = (0..cluster.nodes.len()).map(|index| cluster.id(index).to_owned()).collect();
    WriteLoad::start(LoadOptions::new(sockets, registers, seed))
}

/// Waits until a write is acknowledged after the time `since`, and returns how long this took.
async fn wait_for_next_write(cluster: &TestCluster, load: &WriteLoad, since: Monotonic) -> Duration {
    let first = cluster
        .wait_until("a write is acknowledged", SOON, async || {
            load.first_after(since).ok_or_else(|| load.last_failure())
        })
        .await
        .unwrap();
    first.since(since)
}

/// Waits until `more` writes are acknowledged, so that the test has data that could be lost.
async fn wait_for_writes(cluster: &TestCluster, load: &WriteLoad, more: usize) {
    let wanted = load.acknowledged() + more;
    let written = async || match load.acknowledged() {
        acknowledged if acknowledged >= wanted => Ok(()),
        acknowledged => Err(format!("{acknowledged} of {wanted}; {}", load.last_failure())),
    };
    cluster.wait_until("writes are acknowledged", SOON, written).await.unwrap();
}

async fn finish(cluster: &TestCluster, load: WriteLoad) -> WriteLoadReport {
    let leader = cluster.leader(SOON).await.unwrap();
    let report = load.finish(&cluster.client(leader)).await.unwrap();
    eprintln!("{report}");
    report.check().unwrap();
    report
}

async fn test_killed_leaders(managers: usize, times: usize) {
    let mut cluster = TestCluster::new(managers, 0).await.unwrap();
    let load = load(&cluster, managers, 1);
    let mut gaps = Vec::new();
    for _ in 0..times {
        let leader = cluster.leader(SOON).await.unwrap();
        wait_for_writes(&cluster, &load, 20).await;
        cluster.nodes[leader].kill();
        gaps.push(wait_for_next_write(&cluster, &load, now()).await);
        cluster.nodes[leader].launch().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
    gaps.sort();
    eprintln!(
        "leader killed, next write after: median {:?}, maximum {:?}",
        gaps[gaps.len() / 2],
        gaps[gaps.len() - 1]
    );
    let report = finish(&cluster, load).await;
    assert!(report.acknowledged.len() > times * 10, "{report}");
}

#[tokio::test]
async fn no_write_is_lost_if_the_leader_of_three_managers_is_killed() {
    test_killed_leaders(3, sample::rounds(5, 20)).await;
}

#[tokio::test]
#[ignore = "long"]
async fn no_write_is_lost_if_the_leader_of_five_managers_is_killed() {
    test_killed_leaders(5, 20).await;
}

#[tokio::test]
async fn no_write_is_lost_if_two_of_five_managers_are_killed() {
    let mut cluster = TestCluster::new(5, 0).await.unwrap();
    let load = load(&cluster, 5, 2);
    for round in 0..sample::rounds(2, 5) {
        let leader = cluster.leader(SOON).await.unwrap();
        let other = (leader + 1 + round % 4) % 5;
        for index in [leader, other] {
            cluster.nodes[index].kill();
        }
        wait_for_next_write(&cluster, &load, now()).await;
        for index in [leader, other] {
            cluster.nodes[index].launch().await.unwrap();
        }
        cluster.all_ready(SOON).await.unwrap();
    }
    finish(&cluster, load).await;
}

#[tokio::test]
async fn cluster_keeps_its_state_if_all_nodes_are_killed() {
    let mut cluster = TestCluster::new(3, 2).await.unwrap();
    let before = cluster.client(0).swarm().await.unwrap();
    cluster
        .client(0)
        .change_node(cluster.id(4), |spec| drop(spec.labels.insert("kept".into(), "yes".into())))
        .await
        .unwrap();
    for node in &mut cluster.nodes {
        node.kill();
    }
    join_all(cluster.nodes.iter_mut().map(|node| node.launch()))
        .await
        .into_iter()
        .collect::<Result<Vec<_>, _>>()
        .unwrap();
    cluster.all_ready(SOON).await.unwrap();
    let nodes = cluster.client(1).nodes().await.unwrap();
    assert_eq!(nodes.len(), 5, "no node should be listed twice: {nodes:?}");
    let kept = nodes.iter().find(|node| node.id == cluster.id(4)).unwrap();
    assert_eq!(kept.spec.labels.get("kept").map(String::as_str), Some("yes"));
    let after = cluster.client(2).swarm().await.unwrap();
    assert_eq!((after.id, after.join_tokens), (before.id, before.join_tokens));
}

#[tokio::test]
async fn killed_worker_is_marked_down_and_returns() {
    let mut cluster = TestCluster::new(1, 1).await.unwrap();
    for _ in 0..3 {
        cluster.nodes[1].kill();
        let killed = now();
        cluster.wait_for_node_state(1, NodeState::Down, SOON).await.unwrap();
        eprintln!("worker killed, marked down after {:?}", now().since(killed));
        cluster.nodes[1].launch().await.unwrap();
        cluster.wait_for_node_state(1, NodeState::Ready, SOON).await.unwrap();
    }
}

#[tokio::test]
async fn stopped_leader_transfers_its_leadership() {
    let mut cluster = TestCluster::new(3, 0).await.unwrap();
    let load = load(&cluster, 3, 3);
    for _ in 0..3 {
        let leader = cluster.leader(SOON).await.unwrap();
        let asked = now();
        let status = cluster.nodes[leader].stop().await.unwrap();
        assert!(status.success(), "{status}\n{}", cluster.nodes[leader].log_tail());
        eprintln!("leader stopped in {:?}", now().since(asked));
        wait_for_next_write(&cluster, &load, now()).await;
        cluster.nodes[leader].launch().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
    finish(&cluster, load).await;
}

#[tokio::test]
async fn paused_leader_is_replaced_and_steps_down() {
    let cluster = TestCluster::new(3, 0).await.unwrap();
    let load = load(&cluster, 3, 4);
    for _ in 0..3 {
        let leader = cluster.leader(SOON).await.unwrap();
        cluster.nodes[leader].pause().unwrap();
        // Only clients of the paused manager have to wait until their requests time out.
        cluster
            .wait_until("another manager is the leader", SOON, async || {
                let others = (0..3).filter(|index| *index != leader);
                for index in others {
                    let nodes = cluster.client(index).within(Duration::from_secs(3)).nodes().await;
                    let nodes = nodes.map_err(|error| format!("{error:#}"))?;
                    let leads = |node: &model::engine_api::node::Node| {
                        node.manager_status.as_ref().is_some_and(|manager| manager.leader)
                            && node.id != cluster.id(leader)
                    };
                    if nodes.iter().any(leads) {
                        return Ok(());
                    }
                }
                Err("there is none".into())
            })
            .await
            .unwrap();
        wait_for_next_write(&cluster, &load, now()).await;
        cluster.nodes[leader].resume().unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
    finish(&cluster, load).await;
}

#[tokio::test]
async fn lost_quorum_is_reported_and_returns_with_another_manager() {
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    let worker = cluster.client(0).node(cluster.id(3)).await.unwrap();
    for node in &mut cluster.nodes[1..3] {
        node.kill();
    }
    let client = cluster.client(0);
    // The last manager may consider itself the leader for a moment. After that, it must report the lost quorum.
    let lost = now();
    let answer = cluster
        .wait_until("the manager reports the lost quorum", SOON, async || {
            let answer = client.update_node(&worker.id, worker.version.index, &worker.spec).await;
            let answer = answer.map_err(|error| error.to_string())?;
            if answer.message().contains(NO_LEADER) { Ok(answer) } else { Err(answer.message()) }
        })
        .await
        .unwrap();
    eprintln!("quorum lost, reported after {:?}", now().since(lost));
    assert_eq!(answer.status, 500);
    let asked = now();
    let read = client.get("/nodes").await.unwrap();
    let took = now().since(asked);
    assert!(!read.is_ok() && read.message().contains(NO_LEADER), "{} {}", read.status, read.message());
    assert!(took < Duration::from_secs(10), "the error should be returned without a long wait: {took:?}");
    assert_eq!(
        client.nodes_local().await.unwrap().len(),
        4,
        "a local read should return the state of this manager"
    );
    // The manager must not mark nodes as down. It would store this as soon as the quorum returns, and their tasks would
    // move.
    assert!(!cluster.nodes[0].log().contains("-> down"), "a node was marked down without a quorum");

    cluster.nodes[1].launch().await.unwrap();
    let back = now();
    let returned = cluster.client(1);
    cluster
        .wait_until("the returned manager accepts a write", SOON, async || {
            let change =
                returned.change_node(&worker.id, |spec| drop(spec.labels.insert("a".into(), "b".into())));
            change.await.map_err(|error| format!("{error:#}"))
        })
        .await
        .unwrap();
    eprintln!("quorum restored, writes accepted after {:?}", now().since(back));
}

#[tokio::test]
async fn force_new_cluster_keeps_the_state_of_the_last_manager() {
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    cluster
        .client(1)
        .change_node(cluster.id(3), |spec| drop(spec.labels.insert("kept".into(), "yes".into())))
        .await
        .unwrap();
    // This read waits until the surviving manager has the label.
    let before = cluster.client(2).swarm().await.unwrap();
    for node in &mut cluster.nodes[..2] {
        node.kill();
    }
    let addr = cluster.nodes[2].addr().to_string();
    let request = InitRequest {
        listen_addr: addr.clone(),
        advertise_addr: addr,
        force_new_cluster: true,
        ..InitRequest::default()
    };
    cluster.client(2).init(&request).await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    let after = cluster.client(2).swarm().await.unwrap();
    assert_eq!((&after.id, &after.join_tokens), (&before.id, &before.join_tokens));
    let nodes = cluster.client(2).nodes().await.unwrap();
    assert_eq!(nodes.len(), 4);
    assert_eq!(
        cluster.client(2).labels(cluster.id(3)).await.unwrap().get("kept").map(String::as_str),
        Some("yes")
    );
    assert_eq!(cluster.leader(SOON).await.unwrap(), 2);

    // A new manager can join the new cluster.
    let added = cluster.add(harness::node::NodeOptions::named("m4")).await.unwrap();
    let manager = after.join_tokens.unwrap().manager;
    cluster.join_with(added, 2, &manager).await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
}
