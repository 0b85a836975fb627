//! Reboots machines one after the other, and stops at the first problem.
//!
//! Tasks that cannot leave their node run until all others have moved, and start again on the same node. In contrast to a
//! replacement, the managers may lose their quorum: the only manager of a cluster needs new kernels, too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::object::maintenance::{BootReport, Maintenance, MaintenancePhase};
use model::object::node::NodeProblemKind;
use model::object::{Node, NodeAvailability, NodeId, NodeState, ServiceId, TaskSlot};

use super::procedure::MaintenanceDelay::{self, Fatal};
use super::procedure::{NodeAction, NodeTurn};
use super::safety::{MaintenanceView, NodeObstacle};
use crate::placement::{bound_data, could_run, stranded_by_drain};

/// A reboot fails if one of its phases takes longer.
const PHASE_TIME_MAX: Duration = Duration::from_secs(15 * 60);

pub(super) struct RebootAction<'a> {
    pub old_boots: &'a BTreeMap<NodeId, String>,
}

impl NodeAction for RebootAction<'_> {
    fn detour(&self, turn: &NodeTurn<'_>) -> Result<Option<MaintenancePhase>, MaintenanceDelay> {
        let is_unnecessary =
            turn.maintenance.phase == MaintenancePhase::Checking && self.has_rebooted(turn.node()?);
        Ok(is_unnecessary.then_some(MaintenancePhase::Finished))
    }

    fn check_before_drain(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay> {
        check_health(turn.view, turn.node()?)
    }

    fn pausing_services(&self, turn: &NodeTurn<'_>) -> Result<BTreeSet<ServiceId>, MaintenanceDelay> {
        pausing_services(turn.view, turn.node()?).map_err(Fatal)
    }

    fn check_after_drain(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay> {
        check_health(turn.view, turn.node()?)
    }

    fn check_action_ended(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay> {
        let node = turn.node()?;
        if self.has_rebooted(node) && node.status.state == NodeState::Ready {
            return Ok(());
        }
        let failure = boot_report(node).and_then(|report| report.failure.clone());
        Err(failure.map_or(NodeObstacle::NotBack.into(), |text| Fatal(NodeObstacle::Reported(text))))
    }

    fn check_recovered(&self, turn: &NodeTurn<'_>) -> Result<(), MaintenanceDelay> {
        use NodeProblemKind::{Engine, Manager, Traffic};
        let node = turn.node()?;
        // A node without tasks can be broken although all services work.
        let mut problems = node.description.iter().flat_map(|description| &description.problems);
        match problems.find(|problem| matches!(problem.kind, Engine | Manager | Traffic)) {
            Some(problem) => Err(NodeObstacle::Reported(problem.text.clone()).into()),
            None if node.status.state != NodeState::Ready => Err(NodeObstacle::NotBack.into()),
            // A failing service is not fatal here: it may depend on a service that was paused.
            None => Ok(turn.view.check_cluster()?),
        }
    }

    fn exceeded_limit(&self, turn: &NodeTurn<'_>) -> Option<Duration> {
        (turn.waited >= PHASE_TIME_MAX).then_some(PHASE_TIME_MAX)
    }
}

impl RebootAction<'_> {
    fn has_rebooted(&self, node: &Node) -> bool {
        boot_report(node).is_some_and(|report| Some(&report.id) != self.old_boots.get(&node.id))
    }
}

/// A machine that has its order can go down at any time. The cluster therefore still waits for it, and starts no other reboot.
pub fn cancel(mut reboot: Maintenance) -> Maintenance {
    match reboot.phase {
        MaintenancePhase::Acting => reboot.nodes.truncate(reboot.done + 1),
        _ => reboot.phase = MaintenancePhase::Cancelled,
    }
    reboot
}

/// Waits for an update or a restarting daemon, but not for a failing service or a node that is down.
fn check_health(view: &MaintenanceView<'_>, node: &Node) -> Result<(), MaintenanceDelay> {
    view.check_no_service_fails().map_err(Fatal)?;
    let is_needed = |other: &Node| other.id == node.id || !super::safety::may_be_off(other);
    let mut nodes = view.tables.nodes.iter();
    if let Some(down) = nodes.find(|other| other.status.state == NodeState::Down && is_needed(other)) {
        return Err(Fatal(NodeObstacle::NodeNotReady(down.hostname_or_id())));
    }
    Ok(view.check_cluster()?)
}

/// Returns the services whose tasks cannot leave the node. A service must not stop completely only because the other nodes
/// are full.
fn pausing_services(view: &MaintenanceView<'_>, node: &Node) -> Result<BTreeSet<ServiceId>, NodeObstacle> {
    let tables = view.tables;
    let stranded = stranded_by_drain(tables, node, view.now);
    let others = || {
        tables
            .nodes
            .iter()
            .filter(|other| other.id != node.id && other.spec.availability == NodeAvailability::Active)
    };
    let mut pausing = BTreeSet::new();
    for task in tables.tasks_on_node(node.id).filter(|task| task.is_on_node() && task.main_task().is_none()) {
        let Some(service) = tables.services.get(task.service) else { continue };
        let pauses = match task.slot {
            TaskSlot::Node(_) => !view.serves_elsewhere(task),
            TaskSlot::Number(_) if bound_data(tables, task).is_some() => true,
            TaskSlot::Number(_) if !stranded.contains(&service.id) => false,
            TaskSlot::Number(_)
                if !view.serves_elsewhere(task) && others().any(|other| could_run(other, service.spec())) =>
            {
                return Err(NodeObstacle::NoRoom(service.name().into()));
            }
            TaskSlot::Number(_) => true,
        };
        pausing.extend(pauses.then_some(service.id));
    }
    Ok(pausing)
}

fn boot_report(node: &Node) -> Option<&BootReport> {
    node.description.as_ref()?.boot.as_ref()
}
