//! Decides whether a task may start although other tasks of this node use its data. This prevents a second writer that
//! no user has declared, whatever the managers have assigned.
//!
//! Not here: waiting for the other task (`runner::writers`).

use model::object::replica_data::writable_local_data;
use model::object::volume::local_data;
use model::object::{TaskId, TaskState, TaskStatus};
use tokio::sync::watch;

use super::order::DesiredTask;
use super::table::{TaskEntry, TaskTable};

/// A task that must end before another one may start.
pub struct OtherWriter {
    /// The channel closes when this node has removed the task.
    pub status: watch::Receiver<TaskStatus>,
    /// Explains the wait to users. Empty if the other task is already stopping, because users then have nothing to do.
    pub reason: String,
}

impl TaskTable {
    /// Permits a task to write to its data, or returns the task for which it must wait. Both happen under the lock of the
    /// table, so that only one of two tasks that start at the same time gets the data.
    pub fn claim_data(&mut self, task: TaskId) -> Option<OtherWriter> {
        let own = self.entries.get(&task)?.desired.borrow().clone();
        if local_data(&own.spec.task.container).is_empty() && !inherits_anonymous_volumes(&own) {
            return None;
        }
        let mut others = self.entries.iter().filter(|(id, other)| **id != task && !other.state().is_final());
        let writer = others.find_map(|(_, other)| {
            let reason = conflict(&own, other)?;
            Some(OtherWriter { status: other.status.subscribe(), reason })
        });
        self.entries.get_mut(&task)?.has_claimed_data |= writer.is_none();
        writer
    }
}

/// Returns `true` if the task gets the anonymous volumes of an earlier task. That task can belong to a removed service
/// with the same name.
fn inherits_anonymous_volumes(task: &DesiredTask) -> bool {
    task.assigned.data.iter().any(|data| !data.anonymous.is_empty())
}

/// Returns the reason if `own` must wait until the other task has ended.
fn conflict(own: &DesiredTask, entry: &TaskEntry) -> Option<String> {
    let other = entry.desired.borrow();
    let own_spec = &own.spec.task.container;
    let other_spec = &other.spec.task.container;
    let is_same_service = other.spec.service_name == own.spec.service_name;
    let must_end = other.is_unassigned || other.assigned.desired >= TaskState::Shutdown;
    let is_predecessor = must_end && is_same_service && other.assigned.slot == own.assigned.slot;
    if is_predecessor
        && (inherits_anonymous_volumes(own) || !local_data(other_spec).is_disjoint(&local_data(own_spec)))
    {
        return Some(String::new());
    }
    // A renamed service continues with the data of the removed one.
    let is_removed = !is_same_service && (other.is_unassigned || other.assigned.desired == TaskState::Remove);
    if is_removed && !writable_local_data(other_spec).is_disjoint(&writable_local_data(own_spec)) {
        return Some(String::new());
    }
    let is_writing = entry.has_claimed_data || entry.state() == TaskState::Running;
    if !is_same_service || !is_writing {
        return None;
    }
    let mut exclusive = own.assigned.data.iter().filter(|data| data.is_exclusive);
    let shared = exclusive.find(|own| other.assigned.data.iter().any(|other| other.data == own.data))?;
    Some(format!(
        "{}.{} writes to the {} on this node. To let replicas share it, add the label swarm.volume.writers=many",
        other.spec.service_name, other.assigned.slot, shared.data
    ))
}
