//! Handles the tasks on a node that has changed: the node may be down, draining, or no longer suitable for them.
//!
//! Pure. The cost depends on the number of tasks on the node. Tasks on a node that is down are replaced immediately.
//! Tasks on a draining or unsuitable node are moved by `update`, gradually and according to the update configuration of
//! their service.

use std::collections::BTreeSet;

use model::limits::NODE_ORPHANED_AFTER;
use model::object::{NodeAvailability, NodeId, NodeState, ServiceId, Task, TaskSlot, TaskState};

use crate::placement;
use crate::services::pass::{PlanningPass, WakeTarget, mark_ended};
use crate::services::progress::slots::PendingMoves;
use crate::services::spec::mode::SlotMode;

/// Slots and services that must be checked because a node has changed.
#[derive(Debug, Default)]
pub(crate) struct AffectedByNode {
    pub slots: BTreeSet<(ServiceId, TaskSlot)>,
    /// Services whose tasks must leave the changed node, or can move back to it after it has returned. Only some tasks
    /// of a service may move at the same time, so the service must be checked as a whole.
    pub services: BTreeSet<ServiceId>,
}

/// Checks the tasks on one node, and returns the affected slots and services. `returned` is `true` if the node was down
/// and has become ready again.
pub(crate) fn node(
    pass: &mut PlanningPass,
    id: NodeId,
    returned: bool,
    marks: &mut PendingMoves,
) -> AffectedByNode {
    let mut concerned = AffectedByNode::default();
    let tasks: Vec<_> = pass.tables().tasks_on_node(id).cloned().collect();
    for task in &tasks {
        marks.unsuitable_node.remove(&task.id);
    }
    let Some(node) = pass.tables().nodes.get(id).cloned() else {
        concerned.slots.extend(tasks.iter().map(|task| (task.service, task.slot)));
        return concerned;
    };
    let wanted = || tasks.iter().filter(|task| task.should_run());
    if node.status.state == NodeState::Down {
        concerned.slots.extend(wanted().map(|task| (task.service, task.slot)));
        mark_orphaned(pass, id, node.status.since.plus(NODE_ORPHANED_AFTER), &mut concerned);
        return concerned;
    }
    concerned
        .slots
        .extend(tasks.iter().filter(|task| task.is_suspected).map(|task| (task.service, task.slot)));
    match node.spec.availability {
        NodeAvailability::Active => {
            for (task, refusal) in placement::unsuitable_tasks(pass.tables(), &node) {
                let Some(task) = pass.tables().tasks.get(task).cloned() else { continue };
                pass.because(task.service, Some(task.id), format!("task must leave its node: {}", refusal));
                marks.unsuitable_node.insert(task.id);
                move_away(pass, &task, &mut concerned);
            }
        }
        NodeAvailability::Pause => {}
        NodeAvailability::Drain => wanted().for_each(|task| move_away(pass, task, &mut concerned)),
    }
    if returned {
        // The service of a task that continues has not left the node, whatever its history shows.
        let staying: BTreeSet<_> =
            tasks.iter().filter(|task| task.is_suspected).map(|task| task.service).collect();
        let left = tasks
            .iter()
            .filter(|task| task.desired == TaskState::Shutdown && !staying.contains(&task.service));
        concerned.services.extend(left.filter(|task| can_move(pass, task)).map(|task| task.service));
    }
    concerned
}

fn move_away(pass: &PlanningPass, task: &Task, concerned: &mut AffectedByNode) {
    if can_move(pass, task) {
        concerned.services.insert(task.service);
    } else {
        concerned.slots.insert((task.service, task.slot));
    }
}

fn can_move(pass: &PlanningPass, task: &Task) -> bool {
    let service = pass.tables().services.get(task.service);
    service.is_some_and(|service| SlotMode::of(service).moves_tasks())
}

/// Marks the tasks of a node as orphaned if the node has been down for `NODE_ORPHANED_AFTER`. From then on, nothing
/// waits for these tasks to end.
fn mark_orphaned(
    pass: &mut PlanningPass,
    node: NodeId,
    at: model::time::Timestamp,
    concerned: &mut AffectedByNode,
) {
    let alive = |task: &&std::sync::Arc<Task>| task.is_on_node();
    let alive: Vec<_> = pass.tables().tasks_on_node(node).filter(alive).cloned().collect();
    if alive.is_empty() {
        return;
    }
    if pass.now < at {
        pass.wake(at, WakeTarget::Node(node));
        return;
    }
    let now = pass.now;
    for task in alive {
        pass.draft.edit_task(task.id, |task| mark_ended(task, TaskState::Orphaned, now));
        concerned.slots.insert((task.service, task.slot));
    }
}
