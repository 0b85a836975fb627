//! Nodes that are removed or stopped. All other nodes reject a removed node, and it deletes its cluster data. A node
//! announces that it stops.

use std::sync::Arc;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster};
use harness::run;
use model::engine_api::system::LocalNodeState;
use model::identity::NodeIdentity;
use model::object::NodeState;
use model::time::Clock;
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use transport::quic::{QuicSettings, QuicTransport};
use transport::{Peer, StreamKind, Transport, TransportError};

/// Status message of a node that announced that it was stopping.
const STOPPED: &str = "node was stopped, waiting for it to return";

/// Attacker who connects with a copy of the identity of a node.
struct StolenIdentity {
    transport: Arc<QuicTransport>,
    tasks: BackgroundTasks,
}

impl StolenIdentity {
    fn of(identity: NodeIdentity) -> StolenIdentity {
        let tasks = BackgroundTasks::new();
        let settings = QuicSettings::new(run::address());
        let (transport, _arrivals) =
            QuicTransport::start(settings, identity, &tasks, Arc::new(SystemClock)).unwrap();
        StolenIdentity { transport, tasks }
    }

    async fn connect(&self, cluster: &TestCluster, index: usize) -> Result<(), TransportError> {
        let peer = Peer { node: cluster.id(index).parse().unwrap(), addr: cluster.nodes[index].addr() };
        self.transport.open(peer, StreamKind::Mesh).await.map(drop) // workers also accept mesh streams
    }

    /// Waits until a node rejects connections with this identity, because the node that it belongs to was removed.
    async fn wait_until_rejected(&self, cluster: &TestCluster, index: usize) {
        let what = format!("{} rejects the removed node", cluster.nodes[index].name());
        cluster
            .wait_until(&what, SOON, async || match self.connect(cluster, index).await {
                Err(TransportError::Removed { .. }) => Ok(()),
                // The transport returns `Removed` only if a manager reports the removal. From a worker, it returns a
                // general error.
                Err(TransportError::Refused { reason, .. }) if reason.contains("was removed") => Ok(()),
                other => Err(format!("{other:?}")),
            })
            .await
            .unwrap();
    }

    async fn end(self) {
        self.transport.stop().await;
        self.tasks.stop().await;
    }
}

fn identity_of(cluster: &TestCluster, index: usize) -> NodeIdentity {
    cluster.nodes[index].identity().unwrap()
}

async fn remove(cluster: &TestCluster, index: usize, force: bool) {
    let path = format!("/nodes/{}?force={force}", cluster.id(index));
    cluster.client(0).delete(&path).await.unwrap().ok().unwrap();
}

/// Waits until a node is inactive and has deleted all data of the cluster from its disk.
async fn wait_until_data_deleted(cluster: &TestCluster, index: usize) {
    let what = format!("{} has deleted its cluster data", cluster.nodes[index].name());
    cluster
        .wait_until(&what, SOON, async || {
            let info = cluster.client(index).info().await.map_err(|error| format!("{error:#}"))?;
            let folder = cluster.nodes[index].state_folder();
            let left: Vec<_> = ["node.json", "identity.pem", "raft"]
                .into_iter()
                .filter(|name| folder.join(name).exists())
                .collect();
            match (info.local_node_state, left.is_empty()) {
                (Some(LocalNodeState::Inactive), true) => Ok(()),
                (state, _) => Err(format!("{state:?}, remaining files: {left:?}")),
            }
        })
        .await
        .unwrap();
}

/// Joins a removed node to the cluster again, as a worker, and checks that it gets a new ID.
async fn join_with_new_id(cluster: &mut TestCluster, index: usize, members: usize) {
    let before = cluster.id(index).to_owned();
    cluster.clear_id(index);
    cluster.join(index, "worker").await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    assert_ne!(cluster.id(index), before);
    let nodes = cluster.client(0).nodes().await.unwrap();
    assert!(nodes.len() == members && nodes.iter().all(|node| node.id != before), "{nodes:?}");
}

#[tokio::test]
async fn node_removed_while_down_deletes_its_data_when_it_returns() {
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    cluster.nodes[3].kill();
    cluster.wait_for_node_state(3, NodeState::Down, SOON).await.unwrap();
    remove(&cluster, 3, false).await;
    let before = SystemClock.monotonic();
    cluster.nodes[3].launch().await.unwrap();
    wait_until_data_deleted(&cluster, 3).await;
    eprintln!("removed while down, data deleted after {:?}", SystemClock.monotonic().since(before));
    assert_eq!(cluster.client(0).nodes().await.unwrap().len(), 3);
    join_with_new_id(&mut cluster, 3, 4).await;
}

#[tokio::test]
async fn running_node_removed_by_force_deletes_its_data() {
    let mut cluster = TestCluster::new(1, 2).await.unwrap();
    let refused = cluster.client(0).delete(&format!("/nodes/{}", cluster.id(2))).await.unwrap();
    assert_eq!(refused.status, 400, "{}", refused.message());
    let before = SystemClock.monotonic();
    remove(&cluster, 2, true).await;
    wait_until_data_deleted(&cluster, 2).await;
    eprintln!("removed while running, data deleted after {:?}", SystemClock.monotonic().since(before));
    join_with_new_id(&mut cluster, 2, 3).await;
}

#[tokio::test]
async fn certificate_of_a_removed_node_is_rejected_permanently() {
    let mut cluster = TestCluster::new(3, 2).await.unwrap();
    let identity = identity_of(&cluster, 4);
    cluster.nodes[4].kill();
    cluster.wait_for_node_state(4, NodeState::Down, SOON).await.unwrap();
    let ghost = StolenIdentity::of(identity.clone());
    for index in 0..4 {
        ghost.connect(&cluster, index).await.unwrap(); // the certificate is valid until the node is removed
    }
    remove(&cluster, 4, false).await;
    let removed = SystemClock.monotonic();
    for index in 0..4 {
        ghost.wait_until_rejected(&cluster, index).await;
    }
    eprintln!("removed, rejected by all nodes after {:?}", SystemClock.monotonic().since(removed));
    ghost.end().await;

    // After a restart, all nodes still reject the removed node, and so does a node that joins later.
    for node in &mut cluster.nodes[..4] {
        node.kill();
    }
    for node in &mut cluster.nodes[..4] {
        node.launch().await.unwrap();
    }
    cluster.clear_id(4);
    cluster.all_ready(SOON).await.unwrap();
    let added = cluster.add(harness::node::NodeOptions::named("w3")).await.unwrap();
    cluster.join(added, "worker").await.unwrap();
    let ghost = StolenIdentity::of(identity);
    for index in (0..4).chain([added]) {
        ghost.wait_until_rejected(&cluster, index).await;
    }
    ghost.end().await;
}

/// Waits until the leader shows a node as disconnected, because the node announced that it was stopping.
async fn wait_until_disconnected(cluster: &TestCluster, index: usize) {
    let id = cluster.id(index);
    let what = format!("{} is disconnected after its announcement", cluster.nodes[index].name());
    cluster
        .wait_until(&what, SOON, async || {
            let leader = cluster.leader(SOON).await.map_err(|error| error.to_string())?;
            let node = cluster.client(leader).node(id).await.map_err(|error| format!("{error:#}"))?;
            let status = node.status;
            assert_ne!(status.message, "heartbeat failure", "the node should announce that it stops");
            if (status.state, status.message.as_str()) == (NodeState::Disconnected, STOPPED) {
                Ok(())
            } else {
                Err(format!("{}: {}", status.state, status.message))
            }
        })
        .await
        .unwrap();
}

#[tokio::test]
async fn stopped_node_is_disconnected_and_returns_with_the_same_id() {
    let mut cluster = TestCluster::new(3, 1).await.unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    for index in [3, (leader + 1) % 3, leader] {
        let term = cluster.client((index + 1) % 3).raft().await.unwrap().term;
        let status = cluster.nodes[index].stop().await.unwrap();
        assert!(status.success(), "{status}\n{}", cluster.nodes[index].log_tail());
        let gone = SystemClock.monotonic();
        wait_until_disconnected(&cluster, index).await;
        let took = SystemClock.monotonic().since(gone);
        eprintln!("{} stopped, disconnected after {took:?}", cluster.nodes[index].name());
        let other = (0..3).find(|other| *other != index).unwrap();
        let after = cluster.client(other).raft().await.unwrap().term;
        let handed_over = u64::from(index == leader);
        assert_eq!(after, term + handed_over, "only a leadership transfer should start a new term");
        cluster.nodes[index].launch().await.unwrap();
        cluster.all_ready(SOON).await.unwrap();
    }
    assert!(cluster.client(0).within(Duration::from_secs(10)).nodes().await.unwrap().len() == 4);
}
