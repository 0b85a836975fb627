//! Replaces the nodes that have reached the maximum age: calls the admin's program for a drained node, and waits for a new node.
//!
//! The program demotes and removes the node through the API, whose checks therefore apply.
//!
//! Not here: the leader transfers its leadership before its own node is replaced (`roles`).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use model::object::maintenance::{Maintenance, MaintenanceAction, MaintenancePhase, NodeReplacement};
use model::object::{MaintenanceId, Node, NodeAvailability, NodeState, ServiceId};
use model::random::Random;
use store::Tables;

use super::data::check_erasable;
use super::overdue::{check_each, older_than};
use super::procedure::MaintenanceDelay::{self, Fatal};
use super::procedure::{NodeAction, NodeTurn};
use super::safety::{MaintenanceView, NodeObstacle};
use crate::problems::node_reference;

/// How long the moved tasks must run before their old machine is erased. A shorter maximum age also shortens this time.
const PROBATION_TIME: Duration = Duration::from_secs(300);
/// A drain that takes longer is undone.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(3600);
const DRAIN_RETRY_PAUSE: Duration = Duration::from_secs(3600);
const CALL_RETRY_PAUSE: Duration = Duration::from_secs(600);

impl NodeAction for NodeReplacement {
    fn detour(&self, turn: &NodeTurn<'_>) -> Result<Option<MaintenancePhase>, MaintenanceDelay> {
        use MaintenancePhase::*;
        let MaintenanceView { tables, now, .. } = *turn.view;
        let Some(age_max) = age_max(tables) else { return Ok(Some(Cancelled)) };
        let node = tables.nodes.get(turn.id);
        let is_overdue = node.is_some_and(|node| now.since(node.meta.created_at) >= age_max);
        Ok(match turn.maintenance.phase {
            Checking | Draining | Stopping if !is_overdue => Some(Cancelled),
            // The next selection can find another node.
            Checking => self.check_before_drain(turn).is_err().then_some(Cancelled),
            // A user has ended the drain.
            _ if node.is_some_and(|node| node.spec.availability != NodeAvailability::Drain) => {
                Some(Cancelled)
            }
            phase @ (Draining | Stopping) => {
                if let Err(obstacle @ NodeObstacle::Data(_)) = check_erasable(tables, turn.node()?) {
                    return Err(Fatal(obstacle));
                }
                // The next phase cannot be undone, and a change of the leader can have delayed it.
                if phase == Stopping {
                    turn.view.check_no_service_fails().map_err(Fatal)?;
                    check_call_of(turn)?;
                }
                None
            }
            // The new machine can have tasks already, so the admin's program must not run again and erase it.
            Acting | ActionFailed { .. }
                if self.check_recovered(turn).is_ok() || has_joined_again(tables, self) =>
            {
                Some(Recovering)
            }
            ActionFailed { at } => (now.since(at) >= CALL_RETRY_PAUSE).then_some(Acting),
            Acting | Recovering | Finished | Cancelled | Failed { .. } => None,
        })
    }

    fn check_before_drain(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay> {
        Ok(check_each(turn.view, vec![turn.node()?]).try_for_each(|(_, result)| result)?)
    }

    fn pausing_services(&self, _: &NodeTurn<'_>) -> Result<BTreeSet<ServiceId>, MaintenanceDelay> {
        Ok(BTreeSet::new())
    }

    fn check_after_drain(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay> {
        Ok(check_call(turn.view, turn.node()?)?)
    }

    fn check_action_ended(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay> {
        // Only the result of the program ends this phase, and `topic` stores this result.
        check_call_of(turn)?;
        Err(NodeObstacle::ProgramRunning.into())
    }

    fn check_recovered(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay> {
        if turn.node().is_ok() {
            return Err(NodeObstacle::NotRemoved.into());
        }
        if has_successor(turn.view.tables, self) {
            Ok(())
        } else {
            Err(NodeObstacle::NoSuccessor(self.role).into())
        }
    }

    fn exceeded_limit(&self, turn: &NodeTurn<'_>) -> Option<Duration> {
        use MaintenancePhase::*;
        let can_be_undone = matches!(turn.maintenance.phase, Checking | Draining | Stopping);
        (can_be_undone && turn.view.now.since(self.started_at) >= DRAIN_TIME_MAX).then_some(DRAIN_TIME_MAX)
    }
}

/// Selects the oldest node without an obstacle. After a failed drain, the search waits, and then begins after the node of
/// this drain, so that one node does not block all others.
pub(super) fn select(view: &MaintenanceView<'_>, random: &mut dyn Random) -> Option<Maintenance> {
    let mut nodes = older_than(view, age_max(view.tables)?);
    if let Some(last @ Maintenance { phase: MaintenancePhase::Failed { .. }, .. }) =
        view.tables.last_replacement()
    {
        if !has_expired_failure(view, last) {
            return None;
        }
        if let Some(index) = nodes.iter().position(|node| last.nodes.contains(&node.id)) {
            nodes.rotate_left(index + 1);
        }
    }
    let (node, _) = check_each(view, nodes).find(|(_, result)| result.is_ok())?;
    let action = MaintenanceAction::Replace(NodeReplacement {
        name: node_reference(view.tables, node),
        // The node can report any text, and the program may pass it to a shell.
        address: node.status.addr.parse::<IpAddr>().map(|address| address.to_string()).unwrap_or_default(),
        role: node.spec.role,
        started_at: view.now,
    });
    Some(Maintenance::new(MaintenanceId::generate(random), action, vec![node.id]))
}

/// Returns `true` if a replacement has failed, but no longer delays the next one.
pub(super) fn has_expired_failure(view: &MaintenanceView<'_>, last: &Maintenance) -> bool {
    let MaintenancePhase::Failed { at } = last.phase else { return false };
    view.now.since(at) >= DRAIN_RETRY_PAUSE || age_max(view.tables).is_none()
}

/// Repeats the checks before each call of the program. An earlier call may have removed the node already.
pub(super) fn check_call_of(turn: &NodeTurn<'_>) -> Result<(), NodeObstacle> {
    turn.node().map_or(Ok(()), |node| check_call(turn.view, node))
}

/// Returns the maximum age of nodes, if a program for their replacement is set.
fn age_max(tables: &Tables) -> Option<Duration> {
    let labels = &tables.cluster()?.spec.labels.policy().node_age;
    labels.max.filter(|_| labels.program.is_some())
}

/// Checks whether the program may erase the machine of a drained node.
fn check_call(view: &MaintenanceView<'_>, node: &Node) -> Result<(), NodeObstacle> {
    check_erasable(view.tables, node)?;
    view.check_drained(node)?;
    if view.holds_entry(node) {
        return Err(NodeObstacle::LastEntry);
    }
    let age_max = view.tables.cluster().and_then(|cluster| cluster.spec.labels.policy().node_age.max);
    view.check_successors(node, age_max.map_or(PROBATION_TIME, |age| age.min(PROBATION_TIME)))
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
