//! Network partitions between hosts, which are network namespaces.

use std::time::Duration;

use harness::cluster::{SOON, TestCluster};
use harness::loads::{LoadOptions, WriteLoad};
use harness::netns;
use model::object::NodeState;
use model::time::Clock;
use system::clock::SystemClock;

#[tokio::test]
async fn minority_rejects_requests_and_catches_up_after_the_partition() {
    let mut hosts = netns::hosts(6);
    let cluster = TestCluster::with_options(5, hosts.options()).await.unwrap();
    let sockets = cluster.nodes[..5].iter().map(|node| node.socket()).collect();
    let registers = (0..6).map(|index| cluster.id(index).to_owned()).collect();
    let load = WriteLoad::start(LoadOptions::new(sockets, registers, 5));
    for round in 0..3 {
        let leader = cluster.leader(SOON).await.unwrap();
        let minority = [leader, (leader + 1 + round) % 5];
        // The worker is on the side of the majority in even rounds, and on the side of the minority in odd rounds.
        let with_majority = |index: &usize| !minority.contains(index) && (*index < 5 || round % 2 == 0);
        let majority: Vec<usize> = (0..6).filter(with_majority).collect();
        let minority: Vec<usize> = (0..6).filter(|index| !majority.contains(index)).collect();
        hosts.partition(&[&majority, &minority]).unwrap();
        let parted = SystemClock.monotonic();

        let outvoted = cluster.client(leader).within(Duration::from_secs(10));
        cluster
            .wait_until("the minority rejects requests", SOON, async || {
                let read = outvoted.get("/nodes").await.map_err(|error| error.to_string())?;
                if read.is_ok() { Err("it still accepts requests".into()) } else { Ok(()) }
            })
            .await
            .unwrap();
        let goes_on = cluster.client(majority[0]).within(Duration::from_secs(10));
        cluster
            .wait_until("the majority accepts a write", SOON, async || {
                let change = goes_on.change_node(cluster.id(majority[0]), |spec| {
                    spec.labels.insert("round".into(), round.to_string());
                });
                change.await.map_err(|error| format!("{error:#}"))
            })
            .await
            .unwrap();
        eprintln!(
            "partitioned, the majority accepts writes after {:?}",
            SystemClock.monotonic().since(parted)
        );
        for index in &minority {
            let what = format!("{} is marked down by the majority", cluster.nodes[*index].name());
            cluster
                .wait_until(&what, SOON, async || {
                    let node =
                        goes_on.node(cluster.id(*index)).await.map_err(|error| format!("{error:#}"))?;
                    if node.status.state == NodeState::Down {
                        Ok(())
                    } else {
                        Err(node.status.state.to_string())
                    }
                })
                .await
                .unwrap();
        }

        hosts.heal().unwrap();
        cluster.all_ready(SOON).await.unwrap();
        let has_it = async || {
            let labels = cluster.client(leader).labels(cluster.id(majority[0])).await;
            let labels = labels.map_err(|error| format!("{error:#}"))?;
            if labels.get("round") == Some(&round.to_string()) { Ok(()) } else { Err(format!("{labels:?}")) }
        };
        cluster.wait_until("the former leader has the write of the majority", SOON, has_it).await.unwrap();
    }
    let report = load.finish(&cluster.client(0)).await.unwrap();
    eprintln!("{report}");
    report.check().unwrap();
}

#[tokio::test]
async fn disconnected_worker_is_marked_down_and_returns() {
    let hosts = netns::hosts(2);
    let cluster = TestCluster::with_options(1, hosts.options()).await.unwrap();
    for _ in 0..3 {
        let pulled = SystemClock.monotonic();
        hosts.unplug(1).unwrap();
        cluster.wait_for_node_state(1, NodeState::Down, SOON).await.unwrap();
        eprintln!("disconnected, marked down after {:?}", SystemClock.monotonic().since(pulled));
        hosts.plug(1).unwrap();
        cluster.wait_for_node_state(1, NodeState::Ready, SOON).await.unwrap();
    }
}

#[tokio::test]
async fn cluster_recovers_after_all_nodes_were_isolated() {
    let mut hosts = netns::hosts(4);
    let cluster = TestCluster::with_options(3, hosts.options()).await.unwrap();
    hosts.partition(&[]).unwrap();
    for index in 0..3 {
        let client = cluster.client(index);
        cluster
            .wait_until("an isolated manager rejects requests", SOON, async || {
                let read = client.get("/nodes").await.map_err(|error| error.to_string())?;
                if read.is_ok() { Err("it still accepts requests".into()) } else { Ok(()) }
            })
            .await
            .unwrap();
    }
    hosts.heal().unwrap();
    cluster.all_ready(SOON).await.unwrap();
}
