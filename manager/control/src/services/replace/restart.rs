//! Restart policy: whether to replace a task that has ended or whose node is lost, and when.
//!
//! Pure. The restart history is stored in `Task::restarts` and `Task::start_at` of the new task, so a new leader
//! continues to count.
//!
//! The delay doubles with each consecutive failure soon after the start, up to the policy's maximum: a task that cannot
//! run must not keep its node and the image registry busy forever. A success, a run of at least `RESTART_DELAY_RESET`,
//! and a new spec reset the delay. A lost node does not count as a failure of the task: the replacement starts
//! immediately.

use model::object::lifecycle::RestartCondition;
use model::object::{Task, TaskId};

use super::{canary, suspicion};
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::replace::restart_policy::{RestartCause, successor};
use crate::services::rollback::failure;
use crate::services::spec::phase::ServicePhase;
use crate::services::start::new_task::{self, NewTask, StartCondition};

/// Replaces a task that has ended or whose node is lost, if the restart policy allows it.
pub(crate) fn restart(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    task: &Task,
    cause: RestartCause,
) {
    // Record the failure first: it can pause the update or roll it back, which changes the spec of the replacement.
    if cause == RestartCause::Ended {
        match context.phase() {
            ServicePhase::Canary { .. } => canary::note_end(pass, context, task),
            ServicePhase::Rolling | ServicePhase::RollingBack => failure::note_failure(pass, context, task),
            ServicePhase::Waiting | ServicePhase::Steady | ServicePhase::Paused | ServicePhase::Removed => {}
        }
    }
    suspicion::stop_or_suspect(pass, task);
    let node = task.node.and_then(|node| pass.tables().nodes.get(node)).cloned();
    let up_to_date = context.is_up_to_date(task, node.as_deref());
    // During a rollout, the old and the new task of a slot do not replace each other.
    let split = context.split();
    let replaced = pass.tasks_of_slot(task.service, task.slot).into_iter().any(|other| {
        let stands = other.id != task.id && other.should_run() && !other.status.state.is_final();
        let newer = other.meta.created_at >= task.meta.created_at;
        let is_same_side = split.is_none_or(|split| split.is_new(other.spec) == split.is_new(task.spec));
        stands && is_same_side && (newer || !up_to_date) && !pass.node_state(&other).is_lost()
    });
    if replaced || context.service.is_halted && context.mode().runs_to_completion() {
        return;
    }
    let policy = context.service.spec().task.restart.clone().unwrap_or_default();
    let beginning = if !up_to_date && !context.phase().is_held() && split.is_none() {
        // The task is outdated, so the update would have replaced it anyway. Its replacement uses the current spec and
        // has no restart history. Exception: if the node is lost and the policy forbids all restarts, there is no
        // replacement.
        if cause == RestartCause::Lost && policy.condition() == RestartCondition::None {
            return;
        }
        NewTask::current(context, true)
    } else {
        let life = pass.run_time(task);
        let Some(next) = successor(&policy, context.mode().runs_to_completion(), task, cause, life, pass.now)
        else {
            pass.because(task.service, Some(task.id), "task has ended and will not be restarted");
            return;
        };
        let number = if up_to_date { context.service.current.number } else { task.spec };
        let mut restarts = next.restarts;
        // A new spec, for example after scaling, permits new attempts. The program is the same, so its failures still count.
        if let Some(restarts) = restarts.as_mut().filter(|_| number != task.spec) {
            restarts.count = 0;
            restarts.times.clear();
        }
        NewTask { spec: number, start: StartCondition::NotBefore(next.start_at), restarts }
    };
    new_task::create(pass, context, task.slot, beginning);
}

/// Stops a task in favour of one with a higher priority. Like a drain, this does not count as a failure.
pub(crate) fn preempt(pass: &mut PlanningPass, victim: TaskId, reason: String) {
    let Some(task) = pass.tables().tasks.get(victim).cloned() else { return };
    let Some(service) = pass.tables().services.get(task.service).cloned() else { return };
    pass.because(task.service, Some(victim), &reason);
    pass.draft.edit_task(victim, |task| task.stop_reason = reason.into());
    restart(pass, &mut ServiceContext::new(service), &task, RestartCause::Lost);
}
