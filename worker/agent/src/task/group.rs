//! The groups of containers on this node: whether a group is ready, and in which order its tasks start and stop.
//!
//! The main task starts first, because it owns the namespaces. A group stops in three steps: the main task waits for its
//! connections, then the members stop, and then the main task stops.
//!
//! Not here: waiting for these conditions (`runner::group`).

use std::time::Duration;

use model::limits::STOP_GRACE_DEFAULT;
use model::object::group::{GroupMember, is_member_ready};
use model::object::task_error::{TaskCause, TaskError};
use model::object::{TaskId, TaskState, TaskStatus};

use super::table::{TaskEntry, TaskTable};

impl TaskEntry {
    pub fn main_task(&self) -> Option<TaskId> {
        self.desired.borrow().assigned.group.as_ref()?.main_task()
    }

    fn must_end(&self) -> bool {
        self.desired.borrow().must_end()
    }

    /// Returns `true` if the container runs, even if its health check has not passed. This check may need a member.
    fn has_process(&self) -> bool {
        let status = self.status.borrow();
        status.container.as_ref().is_some_and(|container| container.exit_code.is_none())
            && matches!(status.state, TaskState::Starting | TaskState::Running)
    }
}

impl TaskTable {
    /// Returns the status for the managers and the mesh, in which a main task is only ready if all of its members are.
    pub fn visible_status(&self, entry: &TaskEntry) -> TaskStatus {
        let mut status = entry.status.borrow().clone();
        let order = entry.desired.borrow().clone();
        let Some(group) = order.assigned.group.filter(|_| status.ready) else { return status };
        let tasks_of = |member: GroupMember| {
            self.members_of(order.assigned.id)
                .filter(move |task| task.desired.borrow().assigned.service == member.service)
        };
        let is_ready = |task: &TaskEntry| !task.must_end() && is_member_ready(&task.status.borrow());
        if let Some(member) = group.members().iter().find(|member| !tasks_of(**member).any(is_ready)) {
            let name = tasks_of(*member).next().map(|task| task.desired.borrow().spec.service_name.clone());
            let text = format!("waiting for {} in its group", name.as_deref().unwrap_or("a member"));
            status.ready = false;
            status.error = TaskError::new(TaskCause::WaitingForMember, text);
            status.at = tasks_of(*member).map(|task| task.status.borrow().at).fold(status.at, Ord::max);
        }
        status
    }

    pub fn has_container(&self, main: TaskId) -> bool {
        self.entries
            .get(&main)
            .is_some_and(|main| (TaskState::Ready..=TaskState::Running).contains(&main.state()))
    }

    pub fn has_namespaces(&self, main: TaskId) -> bool {
        self.entries.get(&main).is_some_and(TaskEntry::has_process)
    }

    /// Returns `true` if no other task of the group has to act before this task gets its stop signal.
    pub fn is_next_to_stop(&self, task: TaskId) -> bool {
        match self.entries.get(&task).and_then(TaskEntry::main_task) {
            Some(main) => self
                .entries
                .get(&main)
                .is_none_or(|main| main.is_drained || !main.must_end() || !main.has_process()),
            None => !self.members_of(task).any(TaskEntry::has_process),
        }
    }

    pub fn longest_grace_period_in_group(&self, main: TaskId) -> Duration {
        let grace = |task: &TaskEntry| task.desired.borrow().spec.task.container.stop_grace_period;
        let tasks = self.members_of(main).chain(self.entries.get(&main));
        tasks.map(|task| grace(task).unwrap_or(STOP_GRACE_DEFAULT)).max().unwrap_or_default()
    }

    fn members_of(&self, main: TaskId) -> impl Iterator<Item = &TaskEntry> {
        self.entries.values().filter(move |entry| entry.main_task() == Some(main))
    }
}
