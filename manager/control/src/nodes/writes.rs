//! Updates of node objects: the description that each node sends, and its state according to `liveness`.
//!
//! Pure. Checks only the given nodes, so the cost of a pass depends on the number of changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::object::{Node, NodeDescription, NodeId, NodeStateReason};
use model::time::{Monotonic, Timestamp};
use store::{ObjectWrite, ProposedChange, Tables};

use super::NodeReason;
use super::health::{NodeMeasurements, record_description, record_measurements};
use super::liveness::{LivenessTimeouts, NodeSignals, assess_node};

/// How long the status of a node shows that a copy of the node was rejected.
const REJECTED_COPY_SHOWN: Duration = Duration::from_secs(3600);

/// Description and address that a node has sent over its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedDescription {
    pub description: NodeDescription,
    /// Address of the node in the form `ip:port`.
    pub addr: String,
}

/// A machine that used the identity of another node, and was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedCopy {
    pub addr: String,
    pub at: Monotonic,
}

/// Observations of the leader that are not in the store.
pub struct NodesView<'a> {
    pub signals: &'a dyn Fn(NodeId) -> NodeSignals,
    pub measured: &'a dyn Fn(NodeId) -> NodeMeasurements,
    /// Time at which this leader noticed that a node's session is closed or silent. Nodes with an active session have
    /// no entry.
    pub lost_since: &'a BTreeMap<NodeId, Monotonic>,
    pub described: &'a BTreeMap<NodeId, ReceivedDescription>,
    /// The last rejected copy of each node.
    pub copies: &'a BTreeMap<NodeId, RejectedCopy>,
    pub leading_since: Monotonic,
    pub patience: LivenessTimeouts,
    pub now: Monotonic,
    pub wall: Timestamp,
}

#[derive(Debug, Default)]
pub struct NodesDecision {
    /// Updated node objects. The changes are independent of each other, so they can be written separately.
    pub changes: Vec<ProposedChange>,
    /// Nodes to check again, each with the time of the check.
    pub wakes: Vec<(Monotonic, NodeId)>,
    /// Nodes that the leader must probe over their session, because they may have failed.
    pub probes: Vec<NodeId>,
    pub reasons: Vec<NodeReason>,
}

pub fn decide_nodes(snapshot: &Tables, dirty: &BTreeSet<NodeId>, view: &NodesView<'_>) -> NodesDecision {
    let mut decision = NodesDecision::default();
    for node in dirty.iter().filter_map(|id| snapshot.nodes.get(*id)) {
        let lost_since = view.lost_since.get(&node.id).copied();
        let signals = (view.signals)(node.id);
        let verdict = assess_node(node, signals, view.leading_since, lost_since, &view.patience, view.now);
        decision.wakes.extend(verdict.look_again_at.map(|at| (at, node.id)));
        decision.probes.extend(verdict.probe.then_some(node.id));
        let mut next = Node::clone(node);
        // The displayed times must never decrease, although wall clocks can jump and the clock of a new leader can be
        // behind. Use at least the newest time in the store.
        let wall = view.wall.max(snapshot.newest);
        record_measurements(&mut next.status, (view.measured)(node.id), wall);
        if let Some(described) = view.described.get(&node.id) {
            record_description(&mut next.status, node.description.as_ref(), &described.description, wall);
            next.description = Some(described.description.clone());
            (next.status.addr, next.status.port) = host_and_port(&described.addr);
        }
        if next.status.state != verdict.state {
            decision.reasons.push(NodeReason {
                node: node.id,
                text: format!("{} -> {}: {}", node.status.state, verdict.state, verdict.reason),
            });
            next.status.state = verdict.state;
            next.status.since = wall.max(node.status.since);
        }
        next.status.reason = match view.copies.get(&node.id) {
            Some(copy)
                if verdict.reason == NodeStateReason::None
                    && view.now.since(copy.at) < REJECTED_COPY_SHOWN =>
            {
                NodeStateReason::RejectedCopy(copy.addr.clone())
            }
            _ => verdict.reason,
        };
        if next != **node {
            decision.changes.push(ProposedChange::Node(ObjectWrite::update(next)));
        }
    }
    decision
}

/// Splits `ip:port` into its parts, because Docker shows only the host.
fn host_and_port(addr: &str) -> (String, u16) {
    match addr.parse::<std::net::SocketAddr>() {
        Ok(addr) => (addr.ip().to_string(), addr.port()),
        Err(_) => (addr.to_string(), 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::liveness::{GossipState, SessionActivity};
    use model::object::node::NodeStatus;
    use model::object::{LivenessPreset, NodeAvailability, NodeRole, NodeState};
    use std::time::Duration;
    use store::{ClusterStore, Proposal};

    const PATIENCE: LivenessTimeouts = LivenessTimeouts::of(LivenessPreset::Lan);

    fn node() -> Node {
        Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active)
    }

    #[test]
    fn state_change_time_never_decreases() {
        let second = |seconds: u64| Timestamp(seconds * 1_000_000_000);
        #[rustfmt::skip]
        let cases = [
            // newest time in the store, time of the stored state, leader's clock, expected time of the new state
            (100, 100, 101, 101),
            (100, 100,  40, 100), // the clock jumped back, or the previous leader's clock was ahead
            (100,  90,  95, 100),
            (100, 120, 110, 120), // the clock jumped between a decision and its write
        ];
        for (newest, before, wall, after) in cases {
            let mut node = node();
            node.status =
                NodeStatus { state: NodeState::Ready, since: second(before), ..NodeStatus::default() };
            let store = ClusterStore::new();
            let create = vec![ProposedChange::Node(ObjectWrite::create(node))];
            store.apply(1, Proposal { id: 1, at: second(newest), changes: create }).unwrap();
            let signals =
                |_| NodeSignals { session: None, gossip: GossipState::Dead, ..NodeSignals::default() };
            let view = NodesView {
                signals: &signals,
                measured: &|_| NodeMeasurements::default(),
                lost_since: &BTreeMap::new(),
                described: &BTreeMap::new(),
                copies: &BTreeMap::new(),
                leading_since: Monotonic::default(),
                patience: PATIENCE,
                now: Monotonic(Duration::from_secs(60)),
                wall: second(wall),
            };
            let decision = decide_nodes(&store.snapshot(), &BTreeSet::from([NodeId(1)]), &view);
            let [ProposedChange::Node(ObjectWrite::Update { value, .. })] = decision.changes.as_slice()
            else {
                panic!("{decision:?}")
            };
            assert_eq!(value.status.state, NodeState::Down);
            assert_eq!(value.status.since, second(after), "{newest} {before} {wall}");
        }
    }

    #[test]
    fn rejected_copy_is_shown_for_a_limited_time() {
        let store = ClusterStore::new();
        let mut stored = node();
        stored.status.state = NodeState::Ready;
        let create = vec![ProposedChange::Node(ObjectWrite::create(stored))];
        store.apply(1, Proposal { id: 1, at: Timestamp(1), changes: create }).unwrap();
        let at = Monotonic(Duration::from_secs(60));
        let copies = BTreeMap::from([(NodeId(1), RejectedCopy { addr: "10.0.0.2:2377".into(), at })]);
        let expected = "rejected a copy of this node at 10.0.0.2:2377";
        for (version, now, message) in [(2, at, expected), (3, at.plus(REJECTED_COPY_SHOWN), "")] {
            let session = Some(SessionActivity::active_at(now));
            let view = NodesView {
                signals: &|_| NodeSignals { session, gossip: GossipState::Alive, ..NodeSignals::default() },
                measured: &|_| NodeMeasurements::default(),
                lost_since: &BTreeMap::new(),
                described: &BTreeMap::new(),
                copies: &copies,
                leading_since: Monotonic::default(),
                patience: PATIENCE,
                now,
                wall: Timestamp(5),
            };
            let changes = decide_nodes(&store.snapshot(), &BTreeSet::from([NodeId(1)]), &view).changes;
            store.apply(version, Proposal { id: version, at: Timestamp(2), changes }).unwrap();
            assert_eq!(store.snapshot().nodes.get(NodeId(1)).unwrap().status.reason.to_string(), message);
        }
    }

    #[test]
    fn an_unchanged_node_costs_no_write() {
        let store = ClusterStore::new();
        let create = vec![ProposedChange::Node(ObjectWrite::create(node()))];
        store.apply(1, Proposal { id: 1, at: Timestamp(1), changes: create }).unwrap();
        let now = Monotonic(Duration::from_secs(60));
        let session = Some(SessionActivity::active_at(now));
        let signals = |_| NodeSignals { session, gossip: GossipState::Alive, ..NodeSignals::default() };
        let addr = "[fd00::7]:2377".to_string();
        let described = BTreeMap::from([(
            NodeId(1),
            ReceivedDescription { description: NodeDescription::default(), addr },
        )]);
        let view = NodesView {
            signals: &signals,
            measured: &|_| NodeMeasurements::default(),
            lost_since: &BTreeMap::new(),
            described: &described,
            copies: &BTreeMap::new(),
            leading_since: Monotonic::default(),
            patience: PATIENCE,
            now,
            wall: Timestamp(5),
        };
        let dirty = BTreeSet::from([NodeId(1), NodeId(404)]);
        let first = decide_nodes(&store.snapshot(), &dirty, &view);
        assert_eq!(first.changes.len(), 1);
        store.apply(2, Proposal { id: 2, at: Timestamp(2), changes: first.changes }).unwrap();
        let stored = store.snapshot().nodes.get(NodeId(1)).unwrap().clone();
        let status = &stored.status;
        assert_eq!((status.state, status.addr.as_str(), status.port), (NodeState::Ready, "fd00::7", 2377));
        let second = decide_nodes(&store.snapshot(), &dirty, &view);
        assert!(second.changes.is_empty(), "{:?}", second.changes);
        assert_eq!(
            (second.wakes, second.probes),
            (vec![(now.plus(PATIENCE.probe_after), NodeId(1))], vec![])
        );
    }
}
