//! Replaces the nodes that have reached the maximum age: drains a node, calls the admin's program, and waits for the new node.
//!
//! The progress is stored in `Cluster::node_replacement`, so there is one replacement at a time, and a new leader continues
//! it. The program demotes and removes the node through the API, whose checks therefore apply.
//!
//! Not here: the leader transfers its leadership before its own node is replaced (`decide::roles`).

use std::net::IpAddr;
use std::time::Duration;

use model::object::node_replacement::{NodeReplacement, ReplacementPhase};
use model::object::{Cluster, Node, NodeAvailability, NodeId, NodeSpec, NodeState};
use store::{ObjectWrite, ProposedChange, Tables};

use super::data::check_erasable;
use super::overdue::{check_each, older_than};
use super::safety::{MaintenanceView, NodeObstacle};
use crate::problems::node_reference;

/// How long the moved tasks must run before their old machine is erased. A shorter maximum age also shortens this time.
const PROBATION_TIME: Duration = Duration::from_secs(300);
/// A drain that takes longer is undone.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(3600);
const DRAIN_RETRY_PAUSE: Duration = Duration::from_secs(3600);
const CALL_RETRY_PAUSE: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplacementStep {
    /// Drains the node.
    Begin(NodeReplacement),
    Enter(ReplacementPhase),
    /// Calls the program. Its result leads to the phase `Called` or `CallFailed`.
    Call,
    Cancel,
    Finish,
}

/// Returns the step that is due. Must not be called while the program runs.
pub fn next_step(view: &MaintenanceView<'_>) -> Option<ReplacementStep> {
    use ReplacementStep::*;
    let cluster = view.tables.cluster().filter(|_| view.tables.reboot().is_none())?;
    let labels = &cluster.spec.labels.policy().node_age;
    let age_max = labels.max.filter(|_| labels.program.is_some());
    let Some(current) = &cluster.node_replacement else { return begin(view, age_max?, None) };
    let Some(age_max) = age_max else { return Some(Cancel) };
    let node = view.tables.nodes.get(current.node);
    let overdue = node.filter(|node| view.now.since(node.meta.created_at) >= age_max);
    match &current.phase {
        ReplacementPhase::DrainFailed { at, .. } if view.now.since(*at) < DRAIN_RETRY_PAUSE => None,
        ReplacementPhase::DrainFailed { .. } => begin(view, age_max, Some(current.node)).or(Some(Cancel)),
        // A user has ended the drain.
        _ if node.is_some_and(|node| node.spec.availability != NodeAvailability::Drain) => Some(Cancel),
        ReplacementPhase::Draining => {
            overdue.map_or(Some(Cancel), |node| continue_drain(view, current, node))
        }
        _ if node.is_none() && has_successor(view.tables, current) => Some(Finish),
        ReplacementPhase::Called => None,
        // Another call would erase a machine that has tasks again.
        _ if has_joined_again(view.tables, current) => Some(Enter(ReplacementPhase::Called)),
        ReplacementPhase::Calling => node.is_none_or(|node| check_call(view, node).is_ok()).then_some(Call),
        ReplacementPhase::CallFailed { at, .. } => {
            (view.now.since(*at) >= CALL_RETRY_PAUSE).then_some(Enter(ReplacementPhase::Calling))
        }
    }
}

/// Checks whether the program may erase the machine of a drained node.
pub fn check_call(view: &MaintenanceView<'_>, node: &Node) -> Result<(), NodeObstacle> {
    check_erasable(view.tables, node)?;
    view.check_drained(node)?;
    let age_max = view.tables.cluster().and_then(|cluster| cluster.spec.labels.policy().node_age.max);
    view.check_successors(node, age_max.map_or(PROBATION_TIME, |age| age.min(PROBATION_TIME)))
}

impl ReplacementStep {
    /// Returns the proposal that stores the step.
    pub fn changes(&self, tables: &Tables, cluster: &Cluster) -> Vec<ProposedChange> {
        let current = cluster.node_replacement.as_ref();
        let next = match self {
            Self::Begin(next) => Some(next.clone()),
            Self::Enter(phase) => {
                current.map(|current| NodeReplacement { phase: phase.clone(), ..current.clone() })
            }
            Self::Cancel | Self::Finish => None,
            Self::Call => return Vec::new(),
        };
        let node = match self {
            Self::Begin(next) => change_availability(tables, next.node, NodeAvailability::Drain),
            // Once the program may have changed the machine, only a user activates the node.
            Self::Cancel | Self::Enter(ReplacementPhase::DrainFailed { .. }) => current
                .filter(|current| current.phase == ReplacementPhase::Draining)
                .and_then(|current| change_availability(tables, current.node, NodeAvailability::Active)),
            Self::Enter(_) | Self::Call | Self::Finish => None,
        };
        let cluster = Cluster { node_replacement: next, ..cluster.clone() };
        node.into_iter().chain([ProposedChange::Cluster(ObjectWrite::update(cluster))]).collect()
    }
}

/// Selects the oldest node without an obstacle. The search begins after a node whose drain has `failed`, so that this node
/// does not block the others.
fn begin(view: &MaintenanceView<'_>, age_max: Duration, failed: Option<NodeId>) -> Option<ReplacementStep> {
    let mut nodes = older_than(view, age_max);
    if let Some(index) = nodes.iter().position(|node| Some(node.id) == failed) {
        nodes.rotate_left(index + 1);
    }
    let (node, _) = check_each(view, nodes).find(|(_, result)| result.is_ok())?;
    Some(ReplacementStep::Begin(NodeReplacement {
        node: node.id,
        name: node_reference(view.tables, node),
        // The node can report any text, and the program may pass it to a shell.
        address: node.status.addr.parse::<IpAddr>().map(|address| address.to_string()).unwrap_or_default(),
        role: node.spec.role,
        started_at: view.now,
        phase: ReplacementPhase::Draining,
    }))
}

fn continue_drain(
    view: &MaintenanceView<'_>,
    current: &NodeReplacement,
    node: &Node,
) -> Option<ReplacementStep> {
    let obstacle = match check_call(view, node) {
        Ok(()) => return Some(ReplacementStep::Enter(ReplacementPhase::Calling)),
        Err(obstacle @ NodeObstacle::Data(_)) => obstacle,
        Err(obstacle) if view.now.since(current.started_at) >= DRAIN_TIME_MAX => obstacle,
        Err(_) => view.check_no_service_fails().err()?,
    };
    Some(ReplacementStep::Enter(ReplacementPhase::DrainFailed { at: view.now, reason: obstacle.to_string() }))
}

/// Without this condition, a program that only removes nodes would shrink the cluster.
fn has_successor(tables: &Tables, current: &NodeReplacement) -> bool {
    new_nodes(tables, current).any(|node| node.role == current.role && node.status.state == NodeState::Ready)
}

fn has_joined_again(tables: &Tables, current: &NodeReplacement) -> bool {
    new_nodes(tables, current)
        .any(|node| node.hostname() == current.name || node.status.addr == current.address)
}

fn new_nodes<'a>(tables: &'a Tables, current: &NodeReplacement) -> impl Iterator<Item = &'a Node> {
    tables.nodes.iter().map(|node| &**node).filter(|node| node.meta.created_at > current.started_at)
}

/// Keeps a node paused if a user has paused it.
fn change_availability(
    tables: &Tables,
    id: NodeId,
    availability: NodeAvailability,
) -> Option<ProposedChange> {
    let mut node =
        Node::clone(tables.nodes.get(id).filter(|node| node.spec.availability != NodeAvailability::Pause)?);
    node.set_spec(NodeSpec { availability, ..node.spec.clone() });
    Some(ProposedChange::Node(ObjectWrite::update(node)))
}
