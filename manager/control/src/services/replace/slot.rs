//! Next steps for one slot of a service, in any service mode: starts and restarts its tasks, stops tasks as soon as
//! their replacement is serving, and deletes old tasks.
//!
//! Pure. The cost depends only on the number of tasks in the slot. If the slot alone is not sufficient for a decision,
//! the whole service is checked.
//!
//! Not here: which slots a service should have (`modes`), and replacing tasks that still run (`update`).

use std::sync::Arc;
use std::time::Duration;

use model::object::{Task, TaskSlot, TaskState};

use super::restart_policy::{self, RestartCause};
use super::{handover, reap, restart};
use crate::placement;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, TaskNodeState, WakeTarget, mark_ended};
use crate::services::start::hold::TaskHold;

/// How long the node of a job can be down before a task that cannot be replaced counts as lost.
const JOB_NODE_WAIT: Duration = Duration::from_secs(30);

/// Takes the steps for one slot that are the same in all service modes: restarts ended tasks, stops replaced tasks,
/// starts tasks that were waiting, and deletes old tasks.
pub(crate) fn advance(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
    restart_ended(pass, context, slot);
    handover::advance(pass, context, slot);
    release(pass, context, slot);
    reap::slot(pass, context, slot);
}

/// Returns `true` if the tasks of a slot need no action. This is the usual case, so the check is cheap.
pub(crate) fn is_quiet(pass: &PlanningPass, context: &ServiceContext, tasks: &[Arc<Task>]) -> bool {
    let [task] = tasks else { return false };
    !context.service.removed
        && task.desired == context.mode().desired_state()
        && !task.status.state.is_final()
        && task.job_iteration == context.service.job.map(|job| job.iteration)
        && match pass.node_state(task) {
            TaskNodeState::Available => true,
            TaskNodeState::Unassigned => matches!(task.slot, TaskSlot::Number(_)),
            TaskNodeState::Removed | TaskNodeState::Down | TaskNodeState::Draining => false,
        }
}

/// Returns `true` if the slot counts as a replica: one of its tasks should run, or its last task has ended and will not
/// be restarted.
pub(crate) fn fills(pass: &PlanningPass, context: &mut ServiceContext, slot: TaskSlot) -> bool {
    let tasks = pass.tasks_of_slot(context.service.id, slot);
    counts(pass, context, &tasks)
}

/// Returns `true` if a slot with these tasks counts as a replica. The tasks must be sorted, newest first.
pub(crate) fn counts(pass: &PlanningPass, context: &mut ServiceContext, tasks: &[Arc<Task>]) -> bool {
    if tasks.iter().any(|task| task.should_run()) {
        return true;
    }
    let Some(newest) = tasks.first().filter(|task| task.desired == TaskState::Shutdown) else { return false };
    // A rollback also restarts slots in which a task of the failed spec has ended for good, so these slots do not count
    // as replicas.
    let rolling_back = context.service.update.as_ref().is_some_and(|update| update.state.is_rollback())
        && context.phase().is_updating()
        && !context.is_up_to_date(newest, None);
    !rolling_back && restart_policy::is_over(context, newest, pass.now)
}

/// Marks tasks as ended if their node was removed from the cluster, because no worker will report their end.
pub(crate) fn end_tasks_on_removed_nodes(pass: &mut PlanningPass, context: &ServiceContext, slot: TaskSlot) {
    let now = pass.now;
    for task in pass.tasks_of_slot(context.service.id, slot) {
        if pass.node_state(&task) == TaskNodeState::Removed && !task.status.state.is_final() {
            let state = if task.status.state < TaskState::Assigned {
                TaskState::Shutdown
            } else {
                TaskState::Orphaned
            };
            pass.draft.edit_task(task.id, |task| mark_ended(task, state, now));
        }
    }
}

fn restart_ended(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
    let is_job = context.mode().runs_to_completion();
    for task in pass.tasks_of_slot(context.service.id, slot) {
        if !task.should_run() {
            continue;
        }
        let seat = pass.node_state(&task);
        match task.status.state {
            TaskState::Complete if is_job => {}
            TaskState::Orphaned => restart::restart(pass, context, &task, RestartCause::Lost),
            // The node rejected the task before the task's start time. Wait until the start time, because the next task
            // could otherwise be rejected immediately, too.
            state if state.is_final() && task.start_at > Some(pass.now) => {
                pass.wake(task.start_at.unwrap_or_default(), WakeTarget::Slot(task.service, slot));
            }
            state if state.is_final() => {
                restart::restart(pass, context, &task, RestartCause::of_ended(&task))
            }
            // Only the lost node has the task's data. The task may still run there, and continues when the node returns.
            _ if seat == TaskNodeState::Down && placement::bound_data(pass.tables(), &task).is_some() => {}
            _ if awaits_anonymous_data(pass, &task) => {}
            _ if is_job && job_awaits_node(pass, context, &task) => {}
            _ if seat.is_lost() => restart::restart(pass, context, &task, RestartCause::Lost),
            // Jobs have no update configuration for gradual moves, so their tasks restart on another node immediately.
            _ if is_job && seat == TaskNodeState::Draining => {
                restart::restart(pass, context, &task, RestartCause::Lost)
            }
            _ => {}
        }
    }
}

fn awaits_anonymous_data(pass: &mut PlanningPass, task: &Task) -> bool {
    let Some(until) =
        placement::anonymous_data_deadline(pass.tables(), task).filter(|until| pass.now < *until)
    else {
        return false;
    };
    pass.wake(until, WakeTarget::Slot(task.service, task.slot));
    true
}

/// Returns `true` if the task of a job keeps running on a node that is down, because nothing could replace it. The time is
/// limited, because the task can block later runs.
pub(crate) fn job_awaits_node(pass: &mut PlanningPass, context: &ServiceContext, task: &Task) -> bool {
    let is_irreplaceable = context.service.spec().never_restarts()
        || context.service.schedule.is_some()
        || matches!(task.slot, TaskSlot::Node(_));
    let node = task.node.and_then(|node| pass.tables().nodes.get(node));
    let until = node.map(|node| node.status.since.plus(JOB_NODE_WAIT)).unwrap_or_default();
    let waits = is_irreplaceable
        && task.is_on_node()
        && pass.node_state(task) == TaskNodeState::Down
        && pass.now < until;
    if waits {
        pass.wake(until, WakeTarget::Service(task.service));
    }
    waits
}

/// Starts the tasks of a slot that nothing holds back any more.
pub(crate) fn release(pass: &mut PlanningPass, context: &ServiceContext, slot: TaskSlot) {
    let service = context.service.id;
    let goal = context.mode().desired_state();
    let tasks = pass.tasks_of_slot(service, slot);
    for task in tasks.iter().filter(|task| task.desired < goal && !task.status.state.is_final()) {
        match TaskHold::before_start(pass.tables(), &context.service, task, pass.now) {
            None => pass.draft.edit_task(task.id, |task| {
                task.desired = goal;
                task.start_at = None;
            }),
            Some(TaskHold::RestartDelay { until } | TaskHold::Predecessor { until: Some(until) }) => {
                pass.wake(until, WakeTarget::Slot(service, slot));
            }
            Some(TaskHold::PreviousSlot { until: Some(until) }) => {
                pass.wake(until, WakeTarget::Service(service))
            }
            Some(_) => {} // the report about a task causes the next check
        }
    }
}
