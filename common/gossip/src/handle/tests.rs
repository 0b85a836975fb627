//! Gossip tasks over the in-memory transport. The handle shows when other nodes start, lead, fail and leave.

use std::time::Duration;

use model::member_state::MemberState;
use model::object::cluster::LivenessPreset;
use model::object::{ClusterId, NodeRole};
use system::clock::SystemClock;
use tokio::time::timeout;
use transport::PeerIdentity;
use transport::memory::MemoryNetwork;

use super::*;
use crate::GossipIdentity;
use crate::presets::GossipPreset;

/// Maximum time to wait for a state. The clock of these tests is virtual, so waiting takes no real time.
const PATIENCE: Duration = Duration::from_secs(30);

struct GossipTestNode {
    gossip: GossipHandle,
    peer: Peer,
    tasks: BackgroundTasks,
}

fn peer(node: u128, host: u8) -> Peer {
    Peer { node: NodeId(node), addr: SocketAddr::from(([10, 0, 0, host], 2377)) }
}

fn start(network: &MemoryNetwork, node: u128, generation: u64) -> GossipTestNode {
    start_at(network, peer(node, node as u8), generation, vec![peer(1, 1)])
}

fn start_at(network: &MemoryNetwork, peer: Peer, generation: u64, contacts: Vec<Peer>) -> GossipTestNode {
    let node = peer.node.0;
    let tasks = BackgroundTasks::new();
    let identity = PeerIdentity { node: NodeId(node), role: NodeRole::Manager, cluster: ClusterId(1) };
    let (transport, arrivals) = network.join(identity, peer.addr, &tasks);
    let start = GossipOptions {
        me: GossipIdentity::new(NodeId(node), peer.addr, generation, node == 1),
        preset: LivenessPreset::Lan,
        contacts,
        seed: node as u64,
    };
    let gossip = GossipHandle::start(start, transport, arrivals.datagrams, Arc::new(SystemClock), &tasks);
    GossipTestNode { gossip, peer, tasks }
}

/// Waits until `observer` sees the node in this state.
async fn sees(observer: &GossipTestNode, node: NodeId, state: MemberState) -> GossipNode {
    let mut changes = observer.gossip.subscribe();
    let seen = async {
        loop {
            match observer.gossip.member(node) {
                Some(member) if member.state == state => return member,
                _ => changes.next().await.expect("gossip runs"),
            };
        }
    };
    timeout(PATIENCE, seen).await.unwrap_or_else(|_| panic!("{node:?} did not reach the state {state:?}"))
}

async fn three(network: &MemoryNetwork) -> [GossipTestNode; 3] {
    let nodes = [start(network, 1, 10), start(network, 2, 20), start(network, 3, 30)];
    for observer in &nodes {
        for other in nodes.iter().filter(|other| other.peer != observer.peer) {
            let member = sees(observer, other.peer.node, MemberState::Alive).await;
            assert_eq!(member.id.peer(), other.peer);
            assert_eq!(member.id.manager, other.peer.node == NodeId(1));
        }
    }
    nodes
}

#[tokio::test(start_paused = true)]
async fn isolated_node_is_down_until_it_reconnects() {
    let network = MemoryNetwork::new(1);
    let [a, b, c] = three(&network).await;
    network.isolate(c.peer.node, true);
    sees(&a, c.peer.node, MemberState::Down).await;
    sees(&b, c.peer.node, MemberState::Down).await;
    let mut generation = c.gossip.generation();
    network.isolate(c.peer.node, false);
    let back = sees(&a, c.peer.node, MemberState::Alive).await;
    assert!(back.id.generation > 30);
    generation.wait_for(|generation| *generation == back.id.generation).await.expect("gossip runs");
}

#[tokio::test(start_paused = true)]
async fn a_new_preset_applies_to_nodes_that_run() {
    for (preset, longest) in [(LivenessPreset::Lan, 2), (LivenessPreset::Wan, 8)] {
        let network = MemoryNetwork::new(5);
        let [a, b, c] = three(&network).await;
        for node in [&a, &b, &c] {
            node.gossip.set_preset(preset).await.expect("gossip runs");
        }
        let silent_since = SystemClock.monotonic();
        network.isolate(c.peer.node, true);
        sees(&a, c.peer.node, MemberState::Down).await;
        let took = SystemClock.monotonic().since(silent_since);
        let suspicion = GossipPreset::of(preset).suspicion;
        assert!((suspicion..Duration::from_secs(longest)).contains(&took), "{preset:?}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_can_start_again_after_it_has_left() {
    let network = MemoryNetwork::new(2);
    let [a, b, c] = three(&network).await;
    let mut changes = a.gossip.subscribe();
    c.gossip.leave().await;
    c.tasks.stop().await;
    network.kill(c.peer.node);
    sees(&a, c.peer.node, MemberState::Left).await;
    sees(&b, c.peer.node, MemberState::Left).await;
    assert!(
        matches!(changes.next().await, Some(GossipUpdate::Event(GossipEvent::Left(member))) if member.id.peer() == c.peer)
    );
    let _again = start(&network, 3, 31);
    assert_eq!(sees(&a, c.peer.node, MemberState::Alive).await.id.generation, 31);
}

#[tokio::test(start_paused = true)]
async fn leader_and_role_changes_reach_all_nodes() {
    let network = MemoryNetwork::new(3);
    let [a, b, c] = three(&network).await;
    a.gossip.announce_leader(7).await.expect("gossip runs");
    let hint = LeaderHint { term: 7, node: a.peer.node, addr: a.peer.addr };
    for node in [&a, &b, &c] {
        let mut leader = node.gossip.leader();
        let received = leader.wait_for(|leader| *leader == Some(hint));
        timeout(PATIENCE, received).await.expect("all nodes receive the leader hint").expect("gossip runs");
    }
    let mut changes = a.gossip.subscribe();
    c.gossip.set_manager(true).await.expect("gossip runs");
    let promoted = async {
        loop {
            if let Some(GossipUpdate::Event(GossipEvent::Changed { member, before })) = changes.next().await {
                return (member.id.manager, before.manager);
            }
        }
    };
    assert_eq!(timeout(PATIENCE, promoted).await.expect("the role change was reported"), (true, false));
}

#[tokio::test(start_paused = true)]
async fn moved_nodes_find_each_other_through_one_that_has_not_moved() {
    let network = MemoryNetwork::new(6);
    let before = || [1, 2, 3].map(|node| peer(node, node as u8)).to_vec();
    let worker = start_at(&network, peer(4, 4), 40, before());
    let moved = [1, 2, 3].map(|node| start_at(&network, peer(node, 100 + node as u8), 50, before()));
    for node in &moved {
        // Node 5 no longer exists.
        node.gossip.meet(vec![worker.peer, peer(5, 5)]).await.expect("gossip runs");
    }
    for observer in moved.iter().chain([&worker]) {
        for other in moved.iter().filter(|other| other.peer != observer.peer) {
            assert_eq!(sees(observer, other.peer.node, MemberState::Alive).await.id.peer(), other.peer);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn calls_fail_after_gossip_has_stopped() {
    let network = MemoryNetwork::new(4);
    let node = start(&network, 1, 1);
    let mut changes = node.gossip.subscribe();
    node.gossip.stop().await;
    assert_eq!(node.gossip.announce_leader(1).await, Err(GossipClosed));
    node.gossip.leave().await;
    drop(node);
    assert_eq!(changes.next().await, None);
}
