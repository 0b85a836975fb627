//! Tasks on a silent node may still work. Their replacements start at once, but they only stop when a replacement works (G16).
//!
//! Pure. For all other decisions, a suspected task has stopped. Only its node does not receive this order, so that the
//! planner can take it back when the node returns.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use model::object::data_stamp::DataRequirement;
use model::object::{Task, TaskSlot, TaskState};
use store::Tables;

use crate::placement;
use crate::services::data::locations;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, TaskNodeState, WakeTarget};
use crate::services::progress::proof::lacks_listener;
use crate::services::progress::usefulness::TaskUsefulness;

/// Time in which a returning node reports the tasks that have ended during its absence, for example in a reboot.
const REPORT_WAIT: Duration = Duration::from_secs(3);
/// Age from which a replacement is expensive to repeat. It is then only dropped after `REPORT_WAIT`.
const COSTLY_START: Duration = Duration::from_secs(10);

/// Stops a task. If the task has started and its node is down, the stop is provisional.
pub(crate) fn stop_or_suspect(pass: &mut PlanningPass, task: &Task) {
    pass.stop(task.id);
    if pass.node_state(task) == TaskNodeState::Down && can_continue(pass.tables(), task) {
        pass.draft.edit_task(task.id, |task| task.is_suspected = true);
    }
}

/// Lets the suspected tasks of a slot continue if their node has returned, and stops them for good if they are replaced.
pub(crate) fn resolve(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
    let in_slot = pass.tables().tasks_of_slot(context.service.id, slot);
    let mut suspected: Vec<_> = in_slot.filter(|task| task.is_suspected).cloned().collect();
    suspected.sort_by_key(|task| Reverse((TaskUsefulness::of(task), task.meta.created_at)));
    for task in suspected {
        let replacements = replacements(pass, context, &task);
        let works = |new: &Arc<Task>| {
            let serves = new.is_serving() && !lacks_listener(pass.tables(), &context.service, new, &task);
            serves || new.status.state == TaskState::Complete
        };
        // A job's task without a replacement is no longer needed, because the run of the job may have ended.
        let is_job = context.mode().runs_to_completion();
        let is_run_over = is_job && replacements.is_empty();
        let is_useful =
            can_continue(pass.tables(), &task) || is_job && task.status.state == TaskState::Complete;
        let is_needed = is_useful && !replacements.iter().any(works) && !is_run_over;
        match pass.node_state(&task) {
            TaskNodeState::Down if is_needed => {}
            TaskNodeState::Available if is_needed && awaits_report(pass, &task, &replacements) => {}
            TaskNodeState::Available if is_needed => reinstate(pass, context, &task, &replacements),
            _ => pass.stop(task.id),
        }
    }
}

/// Drops the replacement of a task that has survived the silence of its engine, unless this replacement already works.
pub(crate) fn engine_returned(pass: &mut PlanningPass, task: &Task) {
    for other in pass.tasks_of_slot(task.service, task.slot) {
        let is_replacement = (other.spec, other.job_iteration) == (task.spec, task.job_iteration)
            && other.meta.created_at > task.meta.created_at
            && other.main_task().is_none();
        if is_replacement && task.should_run() && other.should_run() && !other.is_serving() {
            pass.stop_and_delete(other.id);
        }
    }
}

/// Returns `false` if the task does not run, or if a user has released its data or recovered it on another node.
fn can_continue(tables: &Tables, task: &Task) -> bool {
    let lacks_data = |task: &Task| {
        placement::assigned_data(tables, task)
            .iter()
            .any(|data| data.requirement == DataRequirement::Elsewhere)
    };
    matches!(task.status.state, TaskState::Starting | TaskState::Running)
        && !lacks_data(task)
        && !tables.member_tasks(task).any(|member| lacks_data(member))
}

fn awaits_report(pass: &mut PlanningPass, task: &Task, replacements: &[Arc<Task>]) -> bool {
    let Some(returned_at) = task.node.and_then(|node| Some(pass.tables().nodes.get(node)?.status.since))
    else {
        return false;
    };
    let is_costly = |new: &Arc<Task>| {
        new.is_on_node() && new.node != task.node && returned_at.since(new.meta.created_at) >= COSTLY_START
    };
    let until = returned_at.plus(REPORT_WAIT);
    let waits = pass.now < until && replacements.iter().any(is_costly);
    if waits {
        pass.wake(until, WakeTarget::Slot(task.service, task.slot));
    }
    waits
}

/// During a rollout, the old and the new task of a slot do not replace each other. Neither do different runs of a job.
fn replacements(pass: &PlanningPass, context: &mut ServiceContext, task: &Task) -> Vec<Arc<Task>> {
    let split = context.split();
    let side = |task: &Task| (task.job_iteration, split.map(|split| split.is_new(task.spec)));
    let in_slot = pass.tables().tasks_of_slot(task.service, task.slot);
    in_slot.filter(|other| other.should_run() && side(other) == side(task)).cloned().collect()
}

fn reinstate(pass: &mut PlanningPass, context: &ServiceContext, task: &Task, replacements: &[Arc<Task>]) {
    pass.because(task.service, Some(task.id), "task continues, because its node has returned");
    for replacement in replacements {
        pass.stop_and_delete(replacement.id);
    }
    let task = Task {
        desired: context.mode().desired_state(),
        is_suspected: false,
        is_being_replaced: false,
        ..task.clone()
    };
    pass.draft.set_task(task.clone());

    // Record the volumes of the reinstated task and its group again. A replacement may have started with empty
    // anonymous volumes, which then became the current copies.
    let members: Vec<_> =
        pass.tables().member_tasks(&task).filter(|member| member.should_run()).cloned().collect();
    for task in members.iter().map(|member| &**member).chain([&task]) {
        locations::record_task(pass, task);
    }
    // Check the node and the service again, because node labels and the spec can have changed while the
    // task counted as lost.
    if let Some(node) = task.node {
        pass.wake(pass.now, WakeTarget::Node(node));
    }
    pass.whole_services.insert(task.service);
}
