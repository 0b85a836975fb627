//! Nodes form a cluster, notice the loss of a node, and replace their leader.

use harness::cluster::{SOON, TestCluster};
use harness::services::TestRuntime;
use model::engine_api::node::Node;
use model::engine_api::system::{GossipMember, LocalNodeState};
use model::member_state::MemberState;
use model::object::NodeState;

pub async fn all_managers_show_the_same_nodes_after_init_and_join() {
    let cluster = TestCluster::new(3, 2).await.unwrap();
    let mut views = Vec::new();
    for index in 0..3 {
        let nodes = cluster.client(index).nodes().await.unwrap();
        assert_eq!(nodes.len(), 5);
        assert!(nodes.iter().all(|node| node.status.state == NodeState::Ready), "{nodes:?}");
        assert_eq!(nodes.iter().filter(|node| node.manager_status.is_some()).count(), 3);
        let addresses: Vec<String> =
            (0..5).map(|index| cluster.nodes[index].addr().ip().to_string()).collect();
        assert!(nodes.iter().all(|node| addresses.contains(&node.status.addr)), "{nodes:?}");
        views.push(leaders(&nodes).into_iter().map(str::to_owned).collect::<Vec<_>>());
    }
    assert_eq!(views[0].len(), 1, "one leader: {views:?}");
    assert!(views.iter().all(|leaders| *leaders == views[0]), "{views:?}");

    for index in 3..5 {
        let refused = cluster.client(index).get("/nodes").await.unwrap();
        assert_eq!(refused.status, 503);
        assert!(refused.message().contains("Worker nodes can't be used"), "{}", refused.message());
        let info = cluster.client(index).info().await.unwrap();
        assert_eq!((info.local_node_state, info.control_available), (Some(LocalNodeState::Active), false));
    }
}

pub async fn lost_leader_and_its_tasks_are_replaced() {
    let mut cluster = TestCluster::new(3, 0).await.unwrap();
    let lost = cluster.leader(SOON).await.unwrap();
    cluster.client(lost).create_service(&TestRuntime::Process.service("web", 3)).await.unwrap();
    cluster.wait_for_running("web", 3, SOON).await.unwrap();

    cluster.client(lost).scale("web", 4).await.unwrap();
    cluster.nodes[lost].kill();
    let replaced = cluster.tasks_until("the other nodes run all tasks", "web", SOON, |tasks| {
        tasks.iter().filter(|task| task.runs() && task.node != cluster.id(lost)).count() == 4
    });
    replaced.await.unwrap();

    cluster.nodes[lost].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
}

pub async fn gossip_reports_the_loss_and_the_return_of_a_node() {
    const WORKER: usize = 3;
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    wait_for_gossip(&cluster, WORKER, MemberState::Alive).await;
    cluster.nodes[WORKER].kill();
    wait_for_gossip(&cluster, WORKER, MemberState::Down).await;
    cluster.nodes[WORKER].launch().await.unwrap();
    wait_for_gossip(&cluster, WORKER, MemberState::Alive).await;
}

/// Waits until the gossip of each manager has this state for a node.
async fn wait_for_gossip(cluster: &TestCluster, node: usize, state: MemberState) {
    for manager in (0..cluster.nodes.len()).filter(|index| cluster.is_manager(*index)) {
        let has_state = async || {
            let response =
                cluster.client(manager).get("/swarm/x/gossip").await.map_err(|error| error.to_string())?;
            let members: Vec<GossipMember> = response.json().map_err(|error| error.to_string())?;
            let found =
                members.iter().any(|member| member.node_id == cluster.id(node) && member.state == state);
            if found { Ok(()) } else { Err(format!("{members:?}")) }
        };
        cluster.wait_until(&format!("the node is {state}"), SOON, has_state).await.unwrap();
    }
}

fn leaders(nodes: &[Node]) -> Vec<&str> {
    let leads = |node: &&Node| node.manager_status.as_ref().is_some_and(|manager| manager.leader);
    nodes.iter().filter(leads).map(|node| node.id.as_str()).collect()
}
