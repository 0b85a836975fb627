//! Predicts whether the tasks of a node fit on the other nodes.
//!
//! Runs the real placement on a copy of the tables, so that groups, affinity rules and all other filters apply.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::group::GroupRole;
use model::object::{Node, NodeAvailability, ServiceId, Task, TaskId, TaskSlot, TaskState};
use model::time::Timestamp;
use store::Tables;

use super::{PlacementState, place};

/// Returns the services with a task that would get no other node in a drain, or only by stopping tasks with a lower priority.
/// The cost depends on the number of tasks in the whole cluster.
pub fn stranded_by_drain(tables: &Tables, node: &Node, now: Timestamp) -> Vec<ServiceId> {
    let mut drained = node.clone();
    drained.spec.availability = NodeAvailability::Drain;
    let mut trial = tables.clone();
    trial.set(node.id, Some(Arc::new(drained)));
    let unused_ids = (0..).map(TaskId).filter(|id| tables.tasks.get(*id).is_none());
    let mut waiting = BTreeMap::new();
    for (old, id) in tables.tasks_on_node(node.id).filter(|task| needs_successor(task)).zip(unused_ids) {
        let Some(service) = tables.services.get(old.service) else { continue };
        let mut new = Task::new(id, service.id, old.slot, service.current.number, TaskState::Running);
        new.status.state = TaskState::Pending;
        new.group = GroupRole::of_main(tables.current_members(service));
        trial.set(id, Some(Arc::new(new)));
        trial.set(old.id, Some(Arc::new(Task { is_being_replaced: true, ..Task::clone(old) })));
        waiting.insert(id, service.id);
    }
    for placed in place(&trial, &mut PlacementState::new(&trial), now).assigned {
        waiting.remove(&placed.task);
    }
    waiting.into_values().collect()
}

/// Members follow their main task, and the tasks of global services do not move.
fn needs_successor(task: &Task) -> bool {
    task.is_on_node()
        && task.should_run()
        && task.main_task().is_none()
        && matches!(task.slot, TaskSlot::Number(_))
}
