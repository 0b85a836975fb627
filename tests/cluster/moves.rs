//! Nodes whose IP address changes while their daemon is down. The other nodes find them again without any
//! configuration.

use std::net::{Ipv4Addr, SocketAddr};

use harness::cluster::{SOON, TestCluster};
use harness::netns::{self, NetworkHosts};
use harness::node::NodeOptions;
use model::engine_api::node::ManagerReachability;

/// Starts a cluster whose daemons choose their own addresses.
async fn cluster_on_hosts(hosts: &NetworkHosts, managers: usize) -> TestCluster {
    let options = hosts.options().into_iter().map(NodeOptions::choosing_its_address).collect();
    TestCluster::with_options(managers, options).await.unwrap()
}

/// Changes the IP address of a host, whose daemon must not be running, and returns the new address.
fn move_host(cluster: &mut TestCluster, hosts: &NetworkHosts, index: usize) -> SocketAddr {
    assert!(!cluster.nodes[index].is_running());
    let addr =
        hosts.change_address(index, Ipv4Addr::new(10, 77, 0, 101 + u8::try_from(index).unwrap())).unwrap();
    cluster.nodes[index].set_addr(addr);
    addr
}

/// Waits until all nodes are ready, and every manager shows their current addresses. The Raft group must also have the
/// current addresses of the managers.
async fn wait_until_all_found(cluster: &TestCluster, managers: usize) {
    cluster.all_ready(SOON).await.unwrap();
    for reader in 0..managers {
        let what = format!("{} shows the current addresses of all nodes", cluster.nodes[reader].name());
        cluster
            .wait_until(&what, SOON, async || {
                let client = cluster.client(reader);
                let raft = client.raft().await.map_err(|error| format!("{error:#}"))?;
                for node in client.nodes().await.map_err(|error| format!("{error:#}"))? {
                    let index =
                        cluster.index_of(&node.id).ok_or(format!("{} is not a node of the test", node.id))?;
                    let addr = cluster.nodes[index].addr();
                    let name = cluster.nodes[index].name();
                    if node.status.addr != addr.ip().to_string() {
                        return Err(format!("{name} at {}", node.status.addr));
                    }
                    if index >= managers {
                        continue;
                    }
                    let manager = node.manager_status.unwrap_or_default();
                    if manager.addr != addr.to_string()
                        || manager.reachability != ManagerReachability::Reachable
                    {
                        return Err(format!("manager {name}: {manager:?}"));
                    }
                    let member = raft.members.iter().find(|member| member.node_id == node.id);
                    if member.is_none_or(|member| member.addr != addr.to_string() || !member.voter) {
                        return Err(format!("raft has {name} as {member:?}"));
                    }
                }
                Ok(())
            })
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn nodes_are_found_after_each_of_them_gets_a_new_address() {
    let hosts = netns::hosts(4);
    let mut cluster = cluster_on_hosts(&hosts, 3).await;
    let leader = cluster.leader(SOON).await.unwrap();
    // Change the address of the worker first. The leader comes before the last manager, so that a follower changes its
    // address afterwards.
    for index in [3, (leader + 1) % 3, leader, (leader + 2) % 3] {
        cluster.nodes[index].kill();
        let addr = move_host(&mut cluster, &hosts, index);
        cluster.nodes[index].launch().await.unwrap();
        wait_until_all_found(&cluster, 3).await;
        assert_eq!(cluster.client(index).info().await.unwrap().node_addr, addr.ip().to_string());
    }
    // Restart all nodes at once, to check that none of them needs an old address.
    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &mut cluster.nodes {
        node.launch().await.unwrap();
    }
    wait_until_all_found(&cluster, 3).await;
}

#[tokio::test]
async fn node_waits_for_its_address_instead_of_moving_to_another_network() {
    let hosts = netns::hosts(2);
    let ip = |line: &str| assert!(hosts.command(1, "ip").args(line.split(' ')).status().unwrap().success());
    ip("address add 192.0.2.2/24 dev eth0");
    let mut cluster = TestCluster::with_options(1, hosts.options()).await.unwrap();
    let own = hosts.addr(1).ip();
    let restart_without_address = async |cluster: &mut TestCluster| {
        cluster.nodes[1].kill();
        hosts.change_address(1, Ipv4Addr::new(192, 0, 2, 2)).unwrap();
        cluster.nodes[1].launch().await.unwrap();
        let waits = async || {
            let error = cluster.client(1).info().await.map_err(|error| format!("{error:#}"))?.error;
            if error.contains(&format!("waiting for the address {own} on eth0")) {
                Ok(())
            } else {
                Err(error)
            }
        };
        cluster.wait_until("the worker waits for its address", SOON, waits).await.unwrap();
    };
    restart_without_address(&mut cluster).await;
    ip(&format!("address add {own}/24 dev eth0"));
    let started = async || match cluster.client(1).info().await {
        Ok(info) if info.node_addr == own.to_string() => Ok(()),
        Ok(info) => Err(info.error),
        Err(error) => Err(format!("{error:#}")),
    };
    cluster.wait_until("the worker uses its address", SOON, started).await.unwrap();
    wait_until_all_found(&cluster, 1).await;

    restart_without_address(&mut cluster).await;
    assert!(cluster.nodes[1].stop().await.unwrap().success());
    restart_without_address(&mut cluster).await;
    cluster.client(1).post("/swarm/leave?force=true", &serde_json::json!({})).await.unwrap().ok().unwrap();
    assert_eq!(cluster.client(1).info().await.unwrap().error, "");
}

#[tokio::test]
async fn worker_finds_the_managers_if_one_address_is_unchanged() {
    let hosts = netns::hosts(4);
    let mut cluster = cluster_on_hosts(&hosts, 3).await;
    cluster.nodes[3].kill();
    for index in 0..2 {
        cluster.nodes[index].kill();
        move_host(&mut cluster, &hosts, index);
        cluster.nodes[index].launch().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
    move_host(&mut cluster, &hosts, 3);
    cluster.nodes[3].launch().await.unwrap();
    wait_until_all_found(&cluster, 3).await;
}

#[tokio::test]
async fn worker_learns_the_new_address_of_the_only_manager() {
    let hosts = netns::hosts(2);
    let mut cluster = cluster_on_hosts(&hosts, 1).await;
    cluster.nodes[0].kill();
    move_host(&mut cluster, &hosts, 0);
    cluster.nodes[0].launch().await.unwrap();
    // The address of the worker has not changed. The manager contacts the worker there, so that the worker learns the
    // new address.
    wait_until_all_found(&cluster, 1).await;
}

#[tokio::test]
async fn managers_with_new_addresses_find_each_other_through_a_worker() {
    let hosts = netns::hosts(4);
    let mut cluster = cluster_on_hosts(&hosts, 3).await;
    for node in &mut cluster.nodes[..3] {
        node.stop().await.unwrap();
    }
    for index in 0..3 {
        move_host(&mut cluster, &hosts, index);
        cluster.nodes[index].launch().await.unwrap();
    }
    wait_until_all_found(&cluster, 3).await;
}
