//! Selects the node that has the entry addresses, and the nodes that the entry program publishes. This folder is pure.
//!
//! The addresses only move to a node that is better than their holder, because each move ends the open connections. The new
//! holder waits until the previous one no longer responds at the addresses (`entry` of the worker).
//!
//! - `faults`: why clients may not reach the cluster.

pub mod faults;
mod problems;
#[cfg(test)]
mod tests;
pub(crate) mod topic;

use std::time::Duration;

use model::limits::STOPPED_NODE_WAIT;
use model::object::entry::{EntryAddressState, EntryCall};
use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::ports::PortProtocol;
use model::object::{Cluster, Node, NodeAvailability, NodeId, NodeState, NodeStateReason};
use model::time::Timestamp;
use store::Tables;

/// Time in which the leader finds out whether a node still forwards connections after its daemon has stopped.
const TRAFFIC_CHECK_TIME: Duration = Duration::from_secs(1);
/// Maximum number of arguments of the program. Further nodes are omitted.
const TARGETS_MAX: usize = 16;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct EntryDecision {
    pub holder: Option<NodeId>,
    /// The arguments of the program: the target of the holder, and those of the nodes that are as good. The program is not
    /// called without any.
    pub targets: Vec<String>,
    pub wake_at: Option<Timestamp>,
}

/// Rank of a node as the entry. Lower is better, and the first field that differs decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EntryRank {
    unusable_addresses: usize,
    has_blocked_port: bool,
    lacks_target: bool,
    is_drained: bool,
}

/// Avoids the `leader` as a new holder: after its failure, the move would have to wait for an election.
pub fn decide(tables: &Tables, leader: Option<NodeId>, now: Timestamp) -> EntryDecision {
    let Some(cluster) = tables.cluster().filter(|cluster| cluster.entry.is_configured()) else {
        return EntryDecision::default();
    };
    let is_ready = |node: &Node| node.status.state == NodeState::Ready;
    let is_holder = |node: &Node| Some(node.id) == cluster.entry.holder;
    let awaited = |node: &Node| awaited_until(node).filter(|until| *until > now);
    let alive = || tables.nodes.iter().filter(|node| is_ready(node) || awaited(node).is_some());
    let best = alive()
        .filter(|node| is_ready(node) || is_holder(node))
        .min_by_key(|node| (rank(cluster, node), !is_holder(node), Some(node.id) == leader, node.id));
    let wake_at = alive().filter_map(|node| awaited(node)).min();
    let Some(best) = best else { return EntryDecision { wake_at, ..EntryDecision::default() } };
    let equals = alive().filter(|node| node.id != best.id && rank(cluster, node) == rank(cluster, best));
    let targets = [best].into_iter().chain(equals).filter(|_| cluster.entry.program.is_some());
    let targets = targets.filter_map(|node| node.spec.labels.policy().entry_target.clone());
    EntryDecision { holder: Some(best.id), targets: targets.take(TARGETS_MAX).collect(), wake_at }
}

/// Returns `true` if no move of the addresses and no call of the program is outstanding.
pub fn is_settled(tables: &Tables, now: Timestamp) -> bool {
    let Some(entry) = tables.cluster().map(|cluster| &cluster.entry) else { return true };
    let EntryDecision { holder, targets, .. } = decide(tables, None, now);
    let has_arrived = |node: &Node| {
        use EntryAddressState::*;
        entry.addresses.iter().all(|address| match state_on(node, address) {
            None | Some(Standby | InUse) => false,
            Some(Held | Configured | NoSubnet | Failed(_)) => true,
        })
    };
    holder == entry.holder
        && holder.and_then(|id| tables.nodes.get(id)).is_none_or(|node| has_arrived(node))
        && (targets.is_empty() || entry.call == EntryCall::Published(targets))
}

/// Returns until when a node without a session counts as alive, so that a restart of its daemon moves nothing.
fn awaited_until(node: &Node) -> Option<Timestamp> {
    let time = match node.status.state {
        NodeState::Ready | NodeState::Down => return None,
        // Moving the address stops no task, so it does not wait while the leader suspects itself.
        NodeState::Unknown if node.status.reason == NodeStateReason::MostAreSilent => return None,
        NodeState::Disconnected if node.status.reason != NodeStateReason::NoDaemon => TRAFFIC_CHECK_TIME,
        NodeState::Disconnected | NodeState::Unknown => STOPPED_NODE_WAIT,
    };
    node.description.as_ref().map(|_| node.status.since.plus(time))
}

fn rank(cluster: &Cluster, node: &Node) -> EntryRank {
    use EntryAddressState::*;
    let entry = &cluster.entry;
    let unusable = entry.addresses.iter().filter(|address| match state_on(node, address) {
        // An address that a node has not checked yet counts as unusable, except on the current holder,
        // which keeps its rank.
        None => Some(node.id) != entry.holder,
        Some(Standby | Held | InUse) => false,
        Some(Configured | NoSubnet | Failed(_)) => true,
    });
    EntryRank {
        unusable_addresses: unusable.count(),
        has_blocked_port: blocked_port(cluster, node).is_some(),
        lacks_target: entry.program.is_some() && node.spec.labels.policy().entry_target.is_none(),
        is_drained: node.spec.availability == NodeAvailability::Drain,
    }
}

fn state_on<'a>(node: &'a Node, address: &std::net::IpAddr) -> Option<&'a EntryAddressState> {
    node.description.as_ref()?.entry.get(address)
}

/// Returns the problem that prevents the node from serving the ports for HTTP and HTTPS.
fn blocked_port<'a>(cluster: &Cluster, node: &'a Node) -> Option<&'a NodeProblem> {
    let blocks = |kind: NodeProblemKind, port: u16| {
        use NodeProblemKind::{ClosedPort, Port, Traffic};
        [Port(PortProtocol::Tcp, port), ClosedPort(PortProtocol::Tcp, port), Traffic].contains(&kind)
    };
    let mut problems = node.description.as_ref()?.problems.iter();
    problems.find(|problem| cluster.http.settings.ports().into_iter().any(|port| blocks(problem.kind, port)))
}
