//! Membership of nodes in a cluster: join, promotion, demotion, leave and removal.

use harness::cluster::{SOON, TestCluster, options};
use harness::node::NodeOptions;
use model::engine_api::node::ManagerReachability;
use model::engine_api::swarm::InitRequest;
use model::engine_api::system::LocalNodeState;
use model::object::NodeState;

/// Waits until a node is a reachable manager, or until it is no longer one if `expected` is `false`.
async fn wait_for_role(cluster: &TestCluster, index: usize, expected: bool) {
    let what = format!(
        "{} is {}",
        cluster.nodes[index].name(),
        if expected { "a manager" } else { "not a manager" }
    );
    cluster
        .wait_until(&what, SOON, async || {
            let leader = cluster.leader(SOON).await.map_err(|error| format!("{error:#}"))?;
            let node =
                cluster.client(leader).node(cluster.id(index)).await.map_err(|error| format!("{error:#}"))?;
            let found = node
                .manager_status
                .as_ref()
                .is_some_and(|manager| manager.reachability == ManagerReachability::Reachable);
            if found == expected {
                Ok(())
            } else {
                Err(format!("{:?} {:?}", node.spec.role, node.manager_status))
            }
        })
        .await
        .unwrap();
}

#[tokio::test]
async fn nodes_are_promoted_and_demoted() {
    let cluster = TestCluster::new(1, 2).await.unwrap();
    for index in 1..3 {
        cluster.client(0).set_role(cluster.id(index), "manager").await.unwrap();
        wait_for_role(&cluster, index, true).await;
    }
    // Demote the leader, which transfers its leadership to another manager first.
    let leader = cluster.leader(SOON).await.unwrap();
    cluster.client(leader).set_role(cluster.id(leader), "worker").await.unwrap();
    wait_for_role(&cluster, leader, false).await;
    let next = cluster.leader(SOON).await.unwrap();
    assert_ne!(next, leader);

    let other = (0..3).find(|index| *index != leader && *index != next).unwrap();
    cluster.client(next).set_role(cluster.id(other), "worker").await.unwrap();
    wait_for_role(&cluster, other, false).await;

    let node = cluster.client(next).node(cluster.id(next)).await.unwrap();
    let spec = model::engine_api::node::NodeSpec { role: "worker".into(), ..node.spec };
    let refused = cluster.client(next).update_node(&node.id, node.version.index, &spec).await.unwrap();
    assert_eq!(
        (refused.status, refused.message().as_str()),
        (400, "attempting to demote the last manager of the swarm")
    );
    cluster.all_ready(SOON).await.unwrap();
}

#[tokio::test]
async fn worker_that_left_can_be_removed_and_join_with_a_new_id() {
    let mut cluster = TestCluster::new(1, 1).await.unwrap();
    let old = cluster.id(1).to_owned();
    let live = cluster.client(0).delete(&format!("/nodes/{old}")).await.unwrap();
    assert_eq!(live.status, 400, "{}", live.message());
    assert!(live.message().contains("is not down and can't be removed"), "{}", live.message());

    cluster.client(1).leave(false).await.unwrap();
    cluster.wait_for_node_state(1, NodeState::Down, SOON).await.unwrap();
    let gone = cluster.client(0).node(&old).await.unwrap().status;
    assert_eq!(gone.message, "node left the swarm", "the cluster should not wait for the node to return");
    assert_eq!(cluster.client(1).info().await.unwrap().local_node_state, Some(LocalNodeState::Inactive));
    cluster.client(0).delete(&format!("/nodes/{old}")).await.unwrap().ok().unwrap();
    assert_eq!(cluster.client(0).nodes().await.unwrap().len(), 1);

    cluster.clear_id(1);
    cluster.join(1, "worker").await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    assert_ne!(cluster.id(1), old);
}

#[tokio::test]
async fn manager_leaves_only_after_demotion_or_by_force() {
    let cluster = TestCluster::new(2, 0).await.unwrap();
    let refused = cluster.client(1).post("/swarm/leave", &()).await.unwrap();
    assert_eq!(refused.status, 503);
    assert!(
        refused.message().starts_with("You are attempting to leave the swarm on a node"),
        "{}",
        refused.message()
    );

    cluster.client(0).set_role(cluster.id(1), "worker").await.unwrap();
    cluster
        .wait_until("the node is a worker", SOON, async || match cluster.client(1).info().await {
            Ok(info) if !info.control_available => Ok(()),
            found => Err(format!("{found:?}")),
        })
        .await
        .unwrap();
    cluster.client(1).leave(false).await.unwrap();

    let last = cluster.client(0).post("/swarm/leave", &()).await.unwrap();
    assert!(
        last.message().contains("Removing the last manager erases all current state"),
        "{}",
        last.message()
    );
    cluster.client(0).leave(true).await.unwrap();
    assert_eq!(cluster.client(0).info().await.unwrap().local_node_state, Some(LocalNodeState::Inactive));
    let gone = cluster.client(0).get("/swarm").await.unwrap();
    assert_eq!(gone.status, 503);
}

#[tokio::test]
async fn daemon_stays_in_its_cluster_after_a_restart_but_not_after_leaving() {
    let mut cluster = TestCluster::new(1, 0).await.unwrap();
    let id = cluster.client(0).swarm().await.unwrap().id;
    cluster.nodes[0].restart().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    assert_eq!(cluster.client(0).swarm().await.unwrap().id, id);

    cluster.client(0).leave(true).await.unwrap();
    cluster.nodes[0].restart().await.unwrap();
    let inactive = async || match cluster.client(0).info().await {
        Ok(info) if info.local_node_state == Some(LocalNodeState::Inactive) => Ok(()),
        found => Err(format!("{found:?}")),
    };
    cluster.wait_until("the node is inactive", SOON, inactive).await.unwrap();
    cluster.init(0).await.unwrap();
    assert_ne!(cluster.client(0).swarm().await.unwrap().id, id, "the new cluster should have a new ID");
}

#[tokio::test]
async fn cluster_works_with_ipv6_addresses() {
    // IPv6 has only one loopback address, so the nodes use different ports. The ports are free now, but another program
    // could take them before the nodes start.
    let free_port =
        || std::net::UdpSocket::bind("[::1]:0").expect("this test needs IPv6").local_addr().unwrap().port();
    let at =
        |options: &NodeOptions, port: u16| options.clone().at((std::net::Ipv6Addr::LOCALHOST, port).into());
    let options = options(1, 1);
    let options = vec![at(&options[0], free_port()), at(&options[1], free_port())];
    let cluster = TestCluster::with_options(1, options).await.unwrap();
    let nodes = cluster.client(0).nodes().await.unwrap();
    assert!(nodes.iter().all(|node| node.status.addr == "::1"), "{nodes:?}");
}

#[tokio::test]
async fn init_with_an_unusable_address_fails() {
    let mut cluster = TestCluster::of_new_daemons(options(1, 0)).await.unwrap();
    for bad in ["not-an-address", "192.0.2.77:2377", "127.0.0.1:99999"] {
        let request =
            InitRequest { listen_addr: bad.into(), advertise_addr: bad.into(), ..InitRequest::default() };
        let answer = cluster.client(0).post("/swarm/init", &request).await.unwrap();
        assert!(!answer.is_ok(), "{bad}");
        assert!(!answer.message().is_empty(), "{bad}");
        assert_eq!(
            cluster.client(0).info().await.unwrap().local_node_state,
            Some(LocalNodeState::Inactive),
            "{bad}"
        );
    }
    cluster.init(0).await.unwrap();
    let again = cluster.client(0).post("/swarm/init", &InitRequest::default()).await.unwrap();
    assert_eq!(again.status, 503);
    assert!(again.message().contains("already part of a swarm"), "{}", again.message());
}
