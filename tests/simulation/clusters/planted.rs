//! Wrong decisions that are planted between the leader and the log, to prove that each invariant detects its violation.

use std::sync::Arc;

use model::object::{Task, TaskId, TaskState};
use store::{ObjectWrite, ProposedChange, Tables};

/// Creates every new task twice.
pub fn tasks_come_twice(_: &Tables, changes: Vec<ProposedChange>) -> Vec<ProposedChange> {
    let doubles: Vec<ProposedChange> =
        changes.iter().filter_map(created).map(|task| copy_to_slot(task, task)).collect();
    changes.into_iter().chain(doubles).collect()
}

/// Replaces all serving tasks of a service at once if the leader replaces one of them.
pub fn all_at_once(tables: &Tables, mut changes: Vec<ProposedChange>) -> Vec<ProposedChange> {
    let stopped = changes.iter().filter_map(updated).find(|task| task.desired == TaskState::Shutdown);
    let Some(service) = stopped.map(|task| task.service) else { return changes };
    let Some(model) = changes.iter().filter_map(created).find(|task| task.service == service).cloned() else {
        return changes;
    };
    let touched: Vec<TaskId> = changes.iter().filter_map(updated).map(|task| task.id).collect();
    let others =
        tables.tasks_of_service(service).filter(|task| task.should_run() && !touched.contains(&task.id));
    for other in others {
        let stop = Task { desired: TaskState::Shutdown, ..Task::clone(other) };
        changes.push(ProposedChange::Task(ObjectWrite::update(stop)));
        changes.push(copy_to_slot(&model, other));
    }
    changes
}

/// Assigns all tasks to the same node.
pub fn all_on_one_node(tables: &Tables, mut changes: Vec<ProposedChange>) -> Vec<ProposedChange> {
    let first = tables.nodes.iter().next().map(|node| node.id);
    for change in &mut changes {
        if let ProposedChange::Task(ObjectWrite::Create(task) | ObjectWrite::Update { value: task, .. }) =
            change
            && tables.tasks.get(task.id).is_none_or(|before| before.status.state < TaskState::Assigned)
            && task.node.is_some()
        {
            Arc::make_mut(task).node = first;
        }
    }
    changes
}

/// Changes the state of running tasks back to `preparing`.
pub fn tasks_go_back(tables: &Tables, mut changes: Vec<ProposedChange>) -> Vec<ProposedChange> {
    for change in &mut changes {
        if let ProposedChange::Task(ObjectWrite::Update { value: task, .. }) = change
            && tables.tasks.get(task.id).is_some_and(|before| before.status.state == TaskState::Running)
        {
            Arc::make_mut(task).status.state = TaskState::Preparing;
        }
    }
    changes
}

/// Drops the replacements of ended tasks, although the leader is informed that they were written.
pub fn no_successors(_: &Tables, changes: Vec<ProposedChange>) -> Vec<ProposedChange> {
    let is_successor = |change: &ProposedChange| created(change).is_some_and(|task| task.restarts.is_some());
    changes.into_iter().filter(|change| !is_successor(change)).collect()
}

fn created(change: &ProposedChange) -> Option<&Task> {
    if let ProposedChange::Task(ObjectWrite::Create(task)) = change { Some(task) } else { None }
}

fn updated(change: &ProposedChange) -> Option<&Task> {
    if let ProposedChange::Task(ObjectWrite::Update { value, .. }) = change { Some(value) } else { None }
}

/// Creates a copy of `task` with a new ID, in the slot of the task `place`.
fn copy_to_slot(task: &Task, place: &Task) -> ProposedChange {
    let id = TaskId(place.id.0 ^ 1 << 64);
    ProposedChange::Task(ObjectWrite::create(Task { id, slot: place.slot, ..task.clone() }))
}
