//! Canary and blue-green rollouts: starts new tasks next to the old tasks of their slots, and decides which of them stay.
//!
//! Pure. Until the phase `Finishing`, a slot can have one old and one new task. Each is restarted with its own spec, and
//! the rolling update waits. Every change of a task causes a check of the whole service.
//!
//! Not here: the gates that depend on traffic, and the end of steps (`crate::rollout`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::object::rollout::{RolloutPhase, RolloutStatus, TrafficSplit};
use model::object::service::{UpdateCause, UpdateState, UpdateStatus};
use model::object::{Task, TaskId, TaskSlot, TaskState};
use model::policy::rollout::{RolloutGate, RolloutPolicy};
use store::Tables;

use super::restart_policy;
use crate::placement::FreeResources;
use crate::rollouts::phase;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, TaskNodeState, WakeTarget};
use crate::services::progress::proof::lacks_listener;
use crate::services::progress::slots;
use crate::services::rollback::failure;
use crate::services::spec::up_to_date::SpecComparison;
use crate::services::start::hold::{self, is_blocked};
use crate::services::start::new_task::{self, NewTask, StartCondition};
use crate::services::start::overlap;

/// Time in which new tasks must become ready, unless the service has a progress deadline.
const START_TIME_MAX: Duration = Duration::from_secs(600);

/// The tasks of a slot that should run.
#[derive(Default)]
struct SlotPair {
    old: Option<Arc<Task>>,
    new: Option<Arc<Task>>,
}

/// Returns the spec for the first task of an additional slot, if the current spec has not passed its steps.
pub(crate) fn old_spec(context: &mut ServiceContext) -> Option<u64> {
    let is_replaced = context.split().is_none();
    let service = &context.service;
    let number = match service.rollout.as_ref().filter(|status| status.keeps_old_tasks())? {
        _ if service.update.as_ref().is_some_and(|update| update.state.is_rollback()) => return None,
        status if status.split.percent < 100 => status.old_version,
        status => is_replaced.then_some(status.split.new_version)?,
    };
    service.spec_at(number).map(|_| number)
}

/// Ends a rollout that is complete or whose spec was replaced, and begins a rollout for a new spec.
pub(crate) fn prepare(pass: &mut PlanningPass, context: &mut ServiceContext) {
    let now = pass.now;
    if let Some(status) = context.service.rollout.clone() {
        let is_replaced = context.comparison(status.split.new_version) == SpecComparison::Different;
        if is_replaced && status.keeps_old_tasks() && !keep_one_task_per_slot(pass, context, &status) {
            return;
        }
        let state = context.service.update.as_ref().map(|update| update.state);
        if is_replaced || state.is_some_and(|state| state.is_rollback() || state == UpdateState::Completed) {
            context.edit(pass, |service| service.rollout = None);
        }
    }
    if context.service.rollout.is_none() {
        begin(pass, context);
    }
    let service = &context.service;
    if let Some(status) =
        service.rollout.as_ref().filter(|_| service.update.is_none() && service.waiting.is_none())
    {
        let update = UpdateStatus::new(UpdateState::Updating, status.message.clone(), now);
        context.edit(pass, |service| service.update = Some(update));
    }
}

/// Begins a rollout if the service has tasks with an old spec, and none with the current one. If no task serves, there is
/// nothing to protect or to compare with.
fn begin(pass: &mut PlanningPass, context: &mut ServiceContext) {
    let Some(policy) = RolloutPolicy::of(context.service.spec()) else { return };
    let has_begun = |update: &UpdateStatus| update.slots > 0 || update.completed_at.is_some();
    if context.service.update.as_ref().is_some_and(|update| update.state.is_rollback() || has_begun(update)) {
        return;
    }
    let mut tasks: BTreeMap<u64, usize> = BTreeMap::new();
    let mut serves = false;
    for task in pass.tables().tasks_of_service(context.service.id).filter(|task| task.should_run()) {
        *tasks.entry(task.spec).or_default() += 1;
        serves |= task.is_serving();
    }
    let Some(old_version) = tasks.iter().max_by_key(|(_, count)| **count).map(|(number, _)| *number) else {
        return;
    };
    if !serves || tasks.keys().any(|number| context.comparison(*number) != SpecComparison::Different) {
        return;
    }
    let now = pass.now;
    context.edit(pass, |service| {
        // A rollback must return to the running tasks, even if this spec has replaced the spec of another rollout.
        let previous = service.previous.and_then(|number| service.spec_at(number));
        let specs = previous.zip(service.spec_at(old_version));
        if specs
            .is_some_and(|(previous, old)| !crate::services::spec::up_to_date::has_same_tasks(old, previous))
        {
            service.previous = Some(old_version);
        }
        let split = TrafficSplit { new_version: service.current.number, percent: 0 };
        service.rollout = Some(Box::new(RolloutStatus::new(old_version, split, RolloutPhase::Planned, now)));
        phase::enter(service, &policy, RolloutPhase::Planned, "", now);
    });
}

/// Stops the new tasks after a rollback. After another update, stops the tasks that have had less traffic. Returns
/// `true` when the store contains all of these changes, because they can need several proposals.
fn keep_one_task_per_slot(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    status: &RolloutStatus,
) -> bool {
    let id = context.service.id;
    let mut is_done = true;
    for pair in pairs(pass.draft.before(), context, status.split).into_values() {
        let is_restored = pair.old.as_ref().is_some_and(|old| slots::is_current(pass, context, old));
        if let Some(task) = pair.surplus(status.phase == RolloutPhase::Keeping && !is_restored) {
            is_done = false;
            if !pass.is_full() {
                pass.stop(task);
            }
        }
    }
    if !is_done {
        pass.wake(pass.now, WakeTarget::Service(id));
    }
    is_done
}

/// Starts the new tasks of the current phase, and ends the phases that do not depend on traffic.
pub(crate) fn advance(pass: &mut PlanningPass, context: &mut ServiceContext) {
    let Some(status) = context.service.rollout.clone() else { return };
    let id = context.service.id;
    let now = pass.now;
    if context.split().is_none() {
        return pass.wake(now, WakeTarget::Service(id)); // `prepare` ends the rollout
    }
    // A rollout without replicas has nothing to compare and skips its steps, unless it has failed or is paused.
    let is_stopped = context.phase().is_held() || matches!(status.phase, RolloutPhase::Failed(_));
    let Some(policy) =
        RolloutPolicy::of(context.service.spec()).filter(|policy| policy.replicas > 0 || is_stopped)
    else {
        context.edit(pass, |service| {
            if let Some(status) = &mut service.rollout {
                status.phase = RolloutPhase::Finishing;
            }
            if let Some(update) =
                service.update.as_mut().filter(|update| update.state == UpdateState::Updating)
            {
                update.message = "update in progress".into();
            }
        });
        return;
    };
    stop_replaced_tasks(pass, context, status.split);
    move_from_drained_nodes(pass, context, status.split);
    let next = match &status.phase {
        RolloutPhase::Failed(cause) => return fail(pass, context, cause.clone()),
        _ if context.phase().is_held() => None,
        RolloutPhase::Planned => has_capacity(pass, context, &policy).then_some(RolloutPhase::Starting),
        RolloutPhase::Starting => {
            start(pass, context, &status, policy.canaries).then_some(RolloutPhase::Step(0))
        }
        RolloutPhase::Expanding => {
            start(pass, context, &status, policy.replicas).then_some(RolloutPhase::Keeping)
        }
        RolloutPhase::Step(_) => {
            add_new_tasks(pass, context, status.split, policy.canaries);
            None
        }
        RolloutPhase::Keeping => {
            add_new_tasks(pass, context, status.split, policy.replicas);
            let end = status.since.plus(policy.keep);
            pass.wake(end, WakeTarget::Service(id));
            (now >= end).then_some(RolloutPhase::Finishing)
        }
        RolloutPhase::Finishing => None,
    };
    if let Some(next) = next {
        context.edit(pass, |service| phase::enter(service, &policy, next, "", now));
        pass.whole_services.insert(id);
    }
}

/// Returns `true` if all new tasks fit next to the old tasks. Pauses the update if they do not fit.
fn has_capacity(pass: &mut PlanningPass, context: &mut ServiceContext, policy: &RolloutPolicy) -> bool {
    let tables = pass.tables();
    let service = &context.service;
    let now = pass.now;
    let Some(shortage) =
        FreeResources::default().forecast_additional(tables, service, policy.additional_tasks())
    else {
        return true;
    };
    // Tasks of an earlier rollout release their resources when they have stopped.
    if !tables.tasks_of_service(service.id).any(|task| !task.should_run() && pass.is_alive(task)) {
        let command = format!("swarm rollout resume {}", service.name());
        let cause =
            format!("missing capacity next to the old tasks: {shortage}. Add capacity and run `{command}`");
        context.edit(pass, |service| phase::pause(service, cause, now));
    }
    false
}

/// Returns `true` if `wanted` new tasks are ready. Fails the rollout if this takes too long.
fn start(pass: &mut PlanningPass, context: &mut ServiceContext, status: &RolloutStatus, wanted: u64) -> bool {
    add_new_tasks(pass, context, status.split, wanted);
    let id = context.service.id;
    let config = context.update_config();
    let pairs = pairs(pass.tables(), context, status.split);
    let serving = pairs.values().filter_map(|pair| pair.new.as_ref()).filter(|task| task.is_serving());
    let mut ready_at: Vec<_> =
        serving.map(|task| task.status.applied_at.plus(config.healthy_min())).collect();
    ready_at.sort();
    // A slot whose tasks have ended for good gets its new task from the rolling update.
    let wanted = usize::try_from(wanted).unwrap_or(usize::MAX).min(pairs.len());
    let all_ready_at = wanted.checked_sub(1).map_or(Some(pass.now), |last| ready_at.get(last).copied());
    if let Some(at) = all_ready_at {
        pass.wake(at, WakeTarget::Service(id));
        return at <= pass.now;
    }
    let limit = config.progress_deadline.unwrap_or(START_TIME_MAX);
    let resumed_at = context.service.update.as_ref().map(|update| update.progress_at).unwrap_or_default();
    let deadline = status.since.max(resumed_at).plus(limit);
    pass.wake(deadline, WakeTarget::Service(id));
    if pass.now >= deadline {
        fail(pass, context, format!("new tasks that were not ready after {} s", limit.as_secs()));
    }
    false
}

fn add_new_tasks(pass: &mut PlanningPass, context: &ServiceContext, split: TrafficSplit, wanted: u64) {
    let pairs = pairs(pass.tables(), context, split);
    let present = pairs.values().filter(|pair| pair.new.is_some()).count();
    let missing = usize::try_from(wanted).unwrap_or(usize::MAX).saturating_sub(present);
    for (slot, _) in pairs.iter().filter(|(_, pair)| pair.new.is_none()).take(missing) {
        if pass.defer_if_full(context.service.id) {
            return;
        }
        new_task::create(pass, context, *slot, NewTask::current(context, false));
    }
}

/// Leaves one old and one new task in each slot. A slot has more if the rollout has begun while an earlier update was replacing
/// it, and while a task leaves a drained node.
fn stop_replaced_tasks(pass: &mut PlanningPass, context: &ServiceContext, split: TrafficSplit) {
    let side = |task: &Arc<Task>| (task.slot, split.is_new(task.spec));
    let mut wanted: Vec<_> = pass
        .tables()
        .tasks_of_service(context.service.id)
        .filter(|task| task.should_run())
        .cloned()
        .collect();
    wanted.sort_by_key(side);
    for tasks in wanted.chunk_by(|one, other| side(one) == side(other)) {
        let stays = |task: &&Arc<Task>| pass.node_state(task) != TaskNodeState::Draining;
        let Some(best) =
            tasks.iter().max_by_key(|task| (stays(task), task.is_serving() && !task.is_unproven, task.spec))
        else {
            continue;
        };
        for task in tasks.iter().filter(|task| task.id != best.id) {
            let is_better = task.is_serving()
                && (!best.is_serving() || lacks_listener(pass.tables(), &context.service, best, task));
            if !is_better || is_blocked(best) {
                pass.stop(task.id);
            }
        }
    }
}

/// Moves one task at a time, with its own spec, because a rollout can wait for a user for days.
fn move_from_drained_nodes(pass: &mut PlanningPass, context: &ServiceContext, split: TrafficSplit) {
    let wanted = || pass.tables().tasks_of_service(context.service.id).filter(|task| task.should_run());
    let is_drained = |task: &Task| pass.node_state(task) == TaskNodeState::Draining;
    let is_starting =
        |task: &Task| !task.is_serving() && task.status.error.is_empty() && !hold::is_restart(task);
    let is_busy = wanted().any(|task| is_starting(task) && !is_drained(task));
    let has_successor = |task: &Task| {
        let mut others =
            pass.tables().tasks_of_slot(task.service, task.slot).filter(|other| other.id != task.id);
        others.any(|other| other.should_run() && split.is_new(other.spec) == split.is_new(task.spec))
    };
    let Some(task) = wanted().find(|task| !is_busy && is_drained(task) && !has_successor(task)).cloned()
    else {
        return;
    };
    let restarts = !context.service.spec().never_restarts();
    if !restarts || !overlap::starts_first(pass, context) {
        pass.stop(task.id);
    }
    if restarts {
        let start = StartCondition::AfterPredecessor;
        new_task::create(pass, context, task.slot, NewTask { spec: task.spec, start, restarts: None });
    }
}

/// Counts a task that has ended. Fails the rollout if too many new tasks have ended, and at more than twice the rate of
/// the old tasks, or if the restart policy does not replace a new task.
pub(crate) fn note_end(pass: &mut PlanningPass, context: &mut ServiceContext, task: &Task) {
    let (Some(split), Some(policy)) = (context.split(), RolloutPolicy::of(context.service.spec())) else {
        return;
    };
    let is_new = split.is_new(task.spec);
    context.edit(pass, |service| {
        let Some(status) = &mut service.rollout else { return };
        status.ended_new += u64::from(is_new);
        status.ended_old += u64::from(!is_new);
    });
    let Some(status) = context.service.rollout.as_ref().filter(|_| is_new) else { return };
    let new = status.ended_new;
    let old = status.ended_old;
    let limit = policy.restarts_max();
    let new_tasks =
        pairs(pass.tables(), context, split).values().filter(|pair| pair.new.is_some()).count() as u64;
    let is_worse = new > limit && new.saturating_mul(policy.replicas) > old.saturating_mul(2 * new_tasks);
    if is_worse || restart_policy::is_over(context, task, pass.now) {
        let ended = UpdateCause::FailedTask { task: task.id, error: task.status.error.clone() };
        let gate = RolloutGate::Restarts(limit);
        fail(pass, context, format!("the gate {gate} failed (new: {new}, old: {old}) after the {ended}"));
    }
}

/// Rolls the service back. If this is not possible, the update pauses, and the new tasks receive no traffic until a
/// user resumes it.
fn fail(pass: &mut PlanningPass, context: &mut ServiceContext, cause: String) {
    let (Some(policy), now) = (RolloutPolicy::of(context.service.spec()), pass.now) else { return };
    context.edit(pass, |service| {
        phase::enter(service, &policy, RolloutPhase::Failed(cause.clone()), "", now);
        if let Some(status) = &mut service.rollout {
            status.phase = RolloutPhase::Starting;
            status.ended_old = 0;
            status.ended_new = 0;
        }
    });
    failure::apply_failure_action(pass, context, UpdateCause::Rollout(cause));
}

/// In the phase `Finishing`, stops one task of a slot whose old task was restarted after the start of its new task. The
/// rolling update would take the old task for the replacement.
pub(crate) fn stop_restarted_old_task(pass: &mut PlanningPass, context: &ServiceContext, slot: TaskSlot) {
    let Some(status) = &context.service.rollout else { return };
    let mut wanted =
        pass.tasks_of_slot(context.service.id, slot).into_iter().filter(|task| task.should_run());
    let old = wanted.next().filter(|task| !status.split.is_new(task.spec));
    let new = wanted.find(|task| status.split.is_new(task.spec));
    if let Some(task) = (SlotPair { old, new }).surplus(true) {
        pass.stop(task);
    }
}

fn pairs(tables: &Tables, context: &ServiceContext, split: TrafficSplit) -> BTreeMap<TaskSlot, SlotPair> {
    let mut pairs: BTreeMap<TaskSlot, SlotPair> = BTreeMap::new();
    for task in tables.tasks_of_service(context.service.id).filter(|task| task.should_run()) {
        let pair = pairs.entry(task.slot).or_default();
        let side = if split.is_new(task.spec) { &mut pair.new } else { &mut pair.old };
        *side = Some(task.clone());
    }
    pairs
}

impl SlotPair {
    /// Returns the task to stop if the slot has both. The preferred task stays, unless only the other one is running.
    fn surplus(&self, prefers_new: bool) -> Option<TaskId> {
        let (old, new) = self.old.as_ref().zip(self.new.as_ref())?;
        let (preferred, other) = if prefers_new { (new, old) } else { (old, new) };
        let runs = |task: &Task| task.status.state == TaskState::Running;
        Some(if runs(other) && !runs(preferred) { preferred.id } else { other.id })
    }
}
