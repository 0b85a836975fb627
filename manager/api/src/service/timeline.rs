//! The timeline of a task: the end of its predecessor, its milestones, and its current status. Pure.

use model::engine_api::task::TaskEvent;
use model::object::id::SHORT_ID_LENGTH;
use model::object::service::RuntimeKind;
use model::object::task::TaskMilestone;
use model::object::{Task, TaskState};
use model::time::Timestamp;
use store::Tables;

/// Returns the events of a task, oldest first. They contain no output of health checks, so viewers can see them.
pub(super) fn timeline(tables: &Tables, task: &Task) -> Vec<TaskEvent> {
    let spec = tables.services.get(task.service).and_then(|service| service.spec_at(task.spec));
    let has_image = spec.is_some_and(|spec| spec.task.runtime == RuntimeKind::Container);
    let node = task.node.map(|node| tables.hostname_or_id(node)).unwrap_or_default();
    let restarts = task.restarts.as_ref().map_or(0, |restarts| restarts.count);
    let created = if restarts > 0 { format!("Created as restart {restarts}") } else { "Created".into() };
    let at = |milestone, text: &str| Some((task.reached_at(milestone)?, text.to_owned()));
    let events = [
        predecessor(tables, task).filter(|_| restarts > 0),
        Some((task.meta.created_at, created)),
        at(TaskMilestone::Assigned, &format!("Assigned to {node}")),
        at(
            TaskMilestone::Prepared,
            if has_image { "Image available, container created" } else { "Prepared" },
        ),
        at(TaskMilestone::Started, if restarts > 0 { "Started after the restart delay" } else { "Started" }),
        at(TaskMilestone::Ready, "Ready"),
        (!task.is_serving()).then(|| (task.state_since(), status(task))),
        task.start_at.filter(|_| restarts > 0).map(|at| (at, "End of the restart delay".into())),
    ];
    let mut latest = Timestamp::default();
    let event = |(time, text): (Timestamp, String)| {
        // Milestones are rounded, which must not change the order of the events.
        latest = latest.max(time);
        TaskEvent { time: latest.to_rfc3339(), text }
    };
    events.into_iter().flatten().map(event).collect()
}

/// Returns the end of the task that `task` replaces, unless the managers have already deleted the older task.
fn predecessor(tables: &Tables, task: &Task) -> Option<(Timestamp, String)> {
    let slot = tables.tasks_of_slot(task.service, task.slot);
    let older = slot.filter(|other| other.meta.created_at < task.meta.created_at);
    let previous = older.max_by_key(|other| other.meta.created_at)?;
    let id: String = previous.id.to_string().chars().take(SHORT_ID_LENGTH).collect();
    let ended_at = previous.state_since().min(task.meta.created_at);
    previous.status.state.is_final().then(|| (ended_at, format!("Previous task {id}: {}", status(previous))))
}

/// Describes the status of a task that is not ready, such as `Failed: non-zero exit (1)`.
fn status(task: &Task) -> String {
    let status = &task.status;
    let state = match status.state {
        TaskState::New | TaskState::Pending => "Waiting for a node",
        TaskState::Assigned | TaskState::Accepted | TaskState::Preparing => "Preparing",
        TaskState::Ready => "Waiting to start",
        TaskState::Starting => "Starting",
        TaskState::Running if task.should_run() => "Running",
        TaskState::Running => "Stopping",
        TaskState::Complete => "Completed",
        TaskState::Shutdown | TaskState::Remove => "Stopped",
        TaskState::Failed => "Failed",
        TaskState::Rejected => "Rejected",
        TaskState::Orphaned => "Lost with its node",
    };
    let detail = if status.error.is_empty() { &*status.message } else { &*status.error };
    if detail.is_empty() { state.into() } else { format!("{state}: {}", detail.trim_start_matches("task: ")) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::task::RestartHistory;
    use model::object::task_error::TaskError;
    use model::object::{ServiceId, TaskId, TaskSlot};

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Returns a task that was created at the first of these seconds, and has reported these states.
    fn task(id: u128, states: &[(u64, TaskState)]) -> Task {
        let mut task = Task::new(TaskId(id), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
        task.meta.created_at = Timestamp(states[0].0 * SECOND);
        for (second, state) in states {
            (task.status.state, task.status.applied_at) = (*state, Timestamp(second * SECOND));
            task.status.ready = *state == TaskState::Running;
            task.record_milestones();
        }
        task
    }

    #[test]
    fn timeline_contains_milestones_failures_and_restart_delays() {
        use TaskState::{Assigned, Failed, Pending, Ready, Rejected, Running, Starting};
        let mut failed = task(1, &[(1, Pending), (2, Assigned), (9, Starting), (12, Running), (20, Failed)]);
        failed.status.error = TaskError::unhealthy(1, "password");
        let mut tables = Tables::default();
        tables.set(failed.id, Some(Arc::new(failed.clone())));
        let restarted = |states, start_at: Option<u64>| Task {
            restarts: Some(Box::new(RestartHistory { count: 1, ..RestartHistory::default() })),
            start_at: start_at.map(|second| Timestamp(second * SECOND)),
            ..task(2, states)
        };
        let end = "Failed: non-zero exit (1): dockerexec: unhealthy container";
        let id = &failed.id.to_string()[..SHORT_ID_LENGTH];
        let restart =
            format!("20 Previous task {id}: {end}; 20 Created as restart 1; 20 Assigned to; 21 Prepared");
        #[rustfmt::skip]
        let cases = [
            (failed.clone(),                                                   format!("1 Created; 2 Assigned to; 9 Prepared; 9 Started; 12 Ready; 20 {end}")),
            (task(3, &[(1, Assigned), (4, Rejected)]),                         "1 Created; 1 Assigned to; 4 Rejected".into()),
            (restarted(&[(20, Assigned), (21, Ready)], Some(25)),              format!("{restart}; 21 Waiting to start; 25 End of the restart delay")),
            (restarted(&[(20, Assigned), (21, Ready), (26, Running)], None),   format!("{restart}; 26 Started after the restart delay; 26 Ready")),
        ];
        for (task, expected) in cases {
            let second = |event: &TaskEvent| Timestamp::from_rfc3339(&event.time).unwrap().0 / SECOND;
            let events = timeline(&tables, &task).into_iter();
            let events: Vec<_> =
                events.map(|event| format!("{} {}", second(&event), event.text.trim())).collect();
            assert_eq!(events.join("; "), expected);
        }
    }
}
