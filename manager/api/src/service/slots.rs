//! The newest task of each slot of a service. Tasks that do not run are first, so that a limited list contains them.

use control::services::problems::slots::{ServiceSlot, has_failed};
use model::engine_api::service::SlotTask;
use model::object::{NodeState, Service, Task, TaskSlot, TaskState};
use model::time::Timestamp;
use store::Tables;

use super::count::{has_two_specs, matches_spec};
use super::explain::{hostname, reason};
use super::timeline::timeline;

/// Groups by which `newest_tasks` sorts the tasks of a service. Tasks that may need an action of the user are first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TaskGroup {
    /// The task has failed, or its node is down.
    Failed,
    /// The task has not started yet.
    Waiting,
    /// The task runs with the new spec of an update that has not completed.
    Updated,
    Running,
    Complete,
}

#[derive(Debug)]
pub(super) struct NewestTask<'a> {
    task: &'a Task,
    group: TaskGroup,
    updated: bool,
}

/// Returns the newest task of each slot, sorted by group. Omits slots that the service no longer has, and earlier runs
/// of a job.
pub(super) fn newest_tasks<'a>(tables: &'a Tables, service: &Service) -> Vec<NewestTask<'a>> {
    let is_shown = |task: &&Task| task.should_run() || has_failed(task) && task.desired != TaskState::Remove;
    let newest = ServiceSlot::all(tables, service).into_iter().map(|slot| slot.newest);
    let mut tasks: Vec<NewestTask<'_>> = newest
        .filter(is_shown)
        .map(|task| {
            let updated = has_two_specs(service) && matches_spec(tables, service, task);
            NewestTask { task, group: group(tables, task, updated), updated }
        })
        .collect();
    tasks.sort_by_key(|newest| newest.group); // stable, so each group is ordered by slot
    tasks
}

fn group(tables: &Tables, task: &Task, updated: bool) -> TaskGroup {
    match task.status.state {
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => TaskGroup::Failed,
        TaskState::Running if is_lost(tables, task) => TaskGroup::Failed,
        TaskState::Running if updated => TaskGroup::Updated,
        TaskState::Running => TaskGroup::Running,
        TaskState::Complete | TaskState::Shutdown | TaskState::Remove => TaskGroup::Complete,
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Accepted
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Starting => TaskGroup::Waiting,
    }
}

fn is_lost(tables: &Tables, task: &Task) -> bool {
    let node = task.node.and_then(|node| tables.nodes.get(node));
    node.is_some_and(|node| node.status.state == NodeState::Down)
}

impl NewestTask<'_> {
    pub fn to_api(&self, tables: &Tables, now: Timestamp, with_timeline: bool) -> SlotTask {
        let task = self.task;
        SlotTask {
            cause: task.status.error.cause().map(|cause| cause.name().into()).unwrap_or_default(),
            id: task.id.to_string(),
            timeline: if with_timeline { timeline(tables, task) } else { Vec::new() },
            state: task.status.state,
            since: task.state_since().to_rfc3339(),
            spec_number: task.spec,
            slot: match task.slot {
                TaskSlot::Number(number) => Some(number),
                TaskSlot::Node(_) => None,
            },
            hostname: task.node.map(|node| hostname(tables, node)).unwrap_or_default(),
            updated: self.updated,
            role: tables.role_of(task).into(),
            error: match (self.group, task.status.state) {
                (TaskGroup::Failed, TaskState::Running) => "the node is down".into(),
                (TaskGroup::Failed | TaskGroup::Waiting, _) => reason(tables, task, now),
                (TaskGroup::Updated | TaskGroup::Running | TaskGroup::Complete, _) => String::new(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::{NodeId, ServiceId, ServiceMode, ServiceSpec, TaskId};

    use super::*;

    #[test]
    fn tasks_that_do_not_run_are_first() {
        let spec = ServiceSpec { mode: ServiceMode::Replicated { replicas: 6 }, ..ServiceSpec::default() };
        let service = Service::new(ServiceId(1), spec, Timestamp(1));
        let mut tables = Tables::default();
        #[rustfmt::skip]
        let tasks = [ // slot, creation time, desired state, state
            (1, 1, TaskState::Running,  TaskState::Running),
            (2, 1, TaskState::Shutdown, TaskState::Failed),
            (2, 2, TaskState::Running,  TaskState::Running),  // replaces the failed task
            (3, 1, TaskState::Running,  TaskState::Pending),
            (4, 1, TaskState::Shutdown, TaskState::Failed),   // is not restarted
            (5, 1, TaskState::Shutdown, TaskState::Shutdown), // on a drained node
            (6, 1, TaskState::Remove,   TaskState::Failed),   // the service was scaled down
        ];
        for (id, (slot, created, desired, state)) in tasks.into_iter().enumerate() {
            let mut task = Task::new(TaskId(id as u128), ServiceId(1), TaskSlot::Number(slot), 1, desired);
            task.meta.created_at = Timestamp(created);
            task.status.state = state;
            task.node = Some(NodeId(1));
            tables.set(task.id, Some(Arc::new(task)));
        }
        let shown: Vec<(u64, TaskGroup)> = newest_tasks(&tables, &service)
            .iter()
            .map(|newest| (newest.task.slot.number(), newest.group))
            .collect();
        #[rustfmt::skip]
        assert_eq!(shown, [(4, TaskGroup::Failed), (3, TaskGroup::Waiting), (1, TaskGroup::Running), (2, TaskGroup::Running)]);
    }
}
