//! Ranks the tasks of a slot by how much clients would miss them.

use std::cmp::Reverse;
use std::sync::Arc;

use model::object::{Task, TaskState};

/// How well a running task serves clients. A greater value is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskUsefulness {
    pub is_ready: bool,
    pub open_ports: u16,
}

impl TaskUsefulness {
    pub fn of(task: &Task) -> Self {
        Self { is_ready: task.status.ready, open_ports: task.status.open_ports }
    }
}

/// Returns the running task that serves clients best, and the first one among equals. A successor that runs but does not
/// work must never displace the task before it.
pub(crate) fn most_useful<'a>(tasks: impl IntoIterator<Item = &'a Arc<Task>>) -> Option<&'a Arc<Task>> {
    let running =
        tasks.into_iter().filter(|task| task.should_run() && task.status.state == TaskState::Running);
    running.min_by_key(|task| Reverse(TaskUsefulness::of(task)))
}
