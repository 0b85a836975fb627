//! Rolling replacement: selects the slots to replace next, detects failed updates, and completes updates.
//!
//! Pure. Handles updates, rollbacks, and moves of tasks away from nodes that must not keep them, always according to
//! the update configuration of the service. The status of an update is stored in `Service::update`, and the progress of
//! the slots follows from the tasks (`roll`), so a new leader continues where the previous leader stopped.
//!
//! Not here: missing slots (`mode`), ended tasks (`restart`), node selection (`place`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::limits::MOVES_SHARE_PERCENT;
use common::object::lifecycle::{FailureAction, RestartCondition, UpdateConfig};
use common::object::service::{ServiceSpecVersion, UpdateCause, UpdateState, UpdateStatus};
use common::object::{Service, ServiceId, Task, TaskSlot};
use common::policy::rollout::RolloutPolicy;

use super::pass::{NewTask, PlanningPass, StartCondition, WakeTarget};
use super::retired_secrets::keep_rotated_secrets;
use super::roll::{Disruption, PendingMoves, ReplacementProgress, is_current, is_misplaced, slot_progress};
use super::up_to_date::{ServiceContext, SpecComparison, compare, has_same_tasks};
use super::update_order::{configured, is_rolling_back};
use super::{deployment, handover, place, rollback_obstacle, rollout, slot, slot_order};
use crate::store::Tables;
use crate::store::network_sharing::check_spec;

/// Returns the configuration that applies to the replacement of tasks.
pub(super) fn config(context: &ServiceContext) -> UpdateConfig {
    configured(&context.service).cloned().unwrap_or_else(UpdateConfig::when_absent)
}

/// Starts an update if one is pending, replaces the next slots, and completes the update if all slots are done.
pub(super) fn advance(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    roll: &mut ReplacementProgress,
    marks: &PendingMoves,
) {
    // The tasks of a replaced rollout must stop before the next update counts its slots.
    if rollout::keeps_old_tasks(context) && rollout::split(context).is_none() {
        return;
    }
    begin(pass, context, roll);
    if rollout::keeps_old_tasks(context) {
        return;
    }
    check_deadline(pass, context, roll);
    if pass.whole_services.contains(&context.service.id) {
        return; // the update was paused or rolled back: check the whole service first
    }
    replace_next(pass, context, roll, marks);
    complete(pass, context, roll);
}

fn begin(pass: &mut PlanningPass, context: &mut ServiceContext, roll: &ReplacementProgress) {
    let slots = (roll.outdated.len() + roll.in_progress.len()) as u64;
    let unknown = context.service.update.as_ref().is_some_and(|update| update.slots == 0);
    if context.is_updating() && !(unknown && slots > 0) {
        return;
    }
    if !context.is_updating() && (context.is_paused() || roll.outdated.is_empty()) {
        return;
    }
    let worked = proven_specs(pass, context, roll);
    let (now, begins) = (pass.now, !context.is_updating());
    pass.draft.edit_service(context.service.id, |service| {
        for number in worked {
            if let Some(version) = service.earlier.get_mut(&number) {
                version.worked = true;
            }
        }
        match service.update.as_mut().filter(|_| !begins) {
            // A rollback, or the rotation of a secret or config, has already started this update without knowing the
            // number of slots.
            Some(update) => update.slots = slots,
            None => service.update = Some(started(UpdateState::Updating, "update in progress", now, slots)),
        }
    });
    context.refresh(&pass.draft);
}

fn started(state: UpdateState, message: &str, now: common::time::Timestamp, slots: u64) -> UpdateStatus {
    UpdateStatus { slots, ..UpdateStatus::new(state, message, now) }
}

/// Returns the numbers of the earlier specs that must now be marked as `worked`, because most slots are serving with
/// them or with an equivalent spec. Omits specs that are already marked. A rollback can return to marked specs.
fn proven_specs(pass: &PlanningPass, context: &ServiceContext, roll: &ReplacementProgress) -> Vec<u64> {
    let service = &context.service;
    let mut serving: BTreeMap<u64, usize> = BTreeMap::new();
    // The withdrawn tasks of an earlier rollout prove nothing.
    let has_rollouts = RolloutPolicy::of(service.spec()).is_some() || service.rollout.is_some();
    let counts = |task: &Task| task.is_serving() && (task.should_run() || !has_rollouts);
    for task in pass.tables().tasks_of_service(service.id).filter(|task| counts(task)) {
        *serving.entry(task.spec).or_default() += 1;
    }
    let candidates = service.earlier.values().filter(|version| {
        !version.worked && (serving.contains_key(&version.number) || service.previous == Some(version.number))
    });
    candidates
        .filter(|version| {
            let alike = serving.iter().filter(|(number, _)| {
                let spec = service.spec_at(**number);
                spec.is_some_and(|spec| compare(spec, &version.spec) != SpecComparison::Different)
            });
            alike.map(|(_, count)| count).sum::<usize>() * 2 > roll.len()
        })
        .map(|version| version.number)
        .collect()
}

/// Replaces slots whose task is outdated or on the wrong node, until the maximum number of slots is in progress.
fn replace_next(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    roll: &mut ReplacementProgress,
    marks: &PendingMoves,
) {
    let width = width(context, roll);
    let cooling = recently_replaced(pass, context, roll);
    let mut tried = BTreeSet::new();
    loop {
        let busy = roll.in_progress() + cooling;
        let next = match context.slot_order() {
            Some(order) => slot_order::next_replacement(pass, context, order, roll, busy > 0),
            None => next_slot(context, roll, busy >= width),
        };
        let Some(slot) = next.filter(|slot| tried.insert(*slot)) else { break };
        if pass.is_full() {
            pass.wake(pass.now, WakeTarget::Progress(context.service.id));
            break;
        }
        replace(pass, context, slot, marks);
        slot::reconcile(pass, context, slot);
        context.refresh(&pass.draft);
        let class = slot_progress(pass, context, slot, marks);
        roll.put(slot, class);
        if pass.whole_services.contains(&context.service.id) {
            break;
        }
    }
}

/// Returns the slot whose replacement disrupts the service least. While an update is paused, outdated slots are left
/// out. `is_full` is `true` if the maximum number of slots is in progress.
fn next_slot(context: &ServiceContext, roll: &ReplacementProgress, is_full: bool) -> Option<TaskSlot> {
    let outdated = roll.outdated.first().filter(|_| !context.is_paused());
    let (phase, slot) = outdated.into_iter().chain(roll.misplaced.first()).min_by_key(|(phase, _)| *phase)?;
    // A slot with a replacement in progress already counts towards the parallelism, so it can always be replaced again.
    (*phase == Disruption::AlreadyReplacing || !is_full).then_some(*slot)
}

/// Returns the maximum number of slots that may be in progress at a time.
fn width(context: &ServiceContext, roll: &ReplacementProgress) -> usize {
    match configured(&context.service) {
        Some(UpdateConfig { parallelism: 0, .. }) => usize::MAX,
        Some(UpdateConfig { parallelism, .. }) => usize::try_from(*parallelism).unwrap_or(usize::MAX),
        None if context.is_updating() => 1,
        // Without an update configuration, drains and rebalances move a fixed share of the slots at a time. One by one
        // would take too long for an operator who waits for the node, and all at once would interrupt the service.
        None => (roll.len() * MOVES_SHARE_PERCENT).div_ceil(100).max(1),
    }
}

/// Returns the number of slots whose replacement was completed less than the configured delay ago. They still count
/// towards the parallelism.
fn recently_replaced(pass: &mut PlanningPass, context: &ServiceContext, roll: &ReplacementProgress) -> usize {
    let config = config(context);
    let pause = config.delay.saturating_add(config.healthy_min());
    let begun = match &context.service.update {
        Some(update) if update.state.is_in_progress() => update.started_at,
        Some(_) | None => common::time::Timestamp::default(),
    };
    if config.delay == Duration::ZERO || (roll.outdated.is_empty() && roll.misplaced.is_empty()) {
        return 0;
    }
    let recent = |since: &common::time::Timestamp| *since >= begun && since.plus(pause) > pass.now;
    let cooling = roll.stable.iter().rev().take_while(|(since, _)| recent(since));
    let (count, oldest) = cooling.fold((0, None), |(count, _), (since, _)| (count + 1, Some(*since)));
    if let Some(oldest) = oldest {
        pass.wake(oldest.plus(pause), WakeTarget::Progress(context.service.id));
    }
    count
}

/// Creates the successor of the outdated or misplaced tasks of a slot. `handover` stops the running one later. Creates no
/// task if the slot already has a suitable one, or if only its node is wrong and the restart policy is `none`.
fn replace(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot, marks: &PendingMoves) {
    let tasks = pass.tasks_of_slot(context.service.id, slot);
    let wanted: Vec<_> = tasks.iter().filter(|task| task.should_run()).collect();
    // After a rollback, the task from before the update may still run. Keep this task instead of creating a new one.
    let good = wanted.iter().find(|task| {
        let current = is_current(pass, context, task);
        let stands = !task.status.state.is_final() && !pass.node_state(task).is_lost();
        stands && current && !is_misplaced(pass, task, marks, current)
    });
    if let Some(good) = good {
        let good = good.id;
        wanted.iter().filter(|task| task.id != good).for_each(|task| pass.stop(task.id));
        return;
    }
    let policy = context.service.spec().task.restart.clone().unwrap_or_default();
    let moves = wanted.first().is_some_and(|task| is_current(pass, context, task) || context.is_paused());
    if moves && policy.condition() == RestartCondition::None {
        wanted.iter().for_each(|task| pass.stop(task.id));
        return;
    }
    let running = handover::most_useful(&tasks).map(|task| task.id);
    // A new task with data can only start on the node of the old task, which must be free before a drain ends.
    let kept = running.filter(|_| !(moves && place::has_data(pass.tables(), &context.service)));
    wanted.iter().filter(|task| Some(task.id) != kept).for_each(|task| pass.stop(task.id));
    let alive = tasks.iter().any(|task| pass.is_alive(task));
    let starts_first = kept.is_some() && handover::starts_first(pass, context);
    // If a task has data, its successor waits for it, even if its node cannot stop it.
    let alive =
        alive || kept.is_some() && !wanted.iter().any(|task| handover::leaves_dead_engine(pass, task));
    let hold =
        if alive && !starts_first { StartCondition::AfterPredecessor } else { StartCondition::Immediately };
    let old = wanted.first().filter(|_| context.is_paused()).map(|task| task.spec);
    let spec = old.unwrap_or(context.service.current.number);
    pass.create(context, slot, NewTask { spec, start: hold, restarts: None });
}

/// Counts an ended task with the new spec as a failure of the update in progress, unless the task had run longer than
/// the monitoring period. Too many failures trigger the failure action.
pub(super) fn note_failure(pass: &mut PlanningPass, context: &mut ServiceContext, task: &Task) {
    if rollout::keeps_old_tasks(context) {
        return rollout::note_end(pass, context, task);
    }
    if !context.is_updating()
        || !is_current(pass, context, task)
        || pass.run_time(task) > config(context).monitor()
    {
        return;
    }
    let now = pass.now;
    pass.draft.edit_service(context.service.id, |service| {
        if let Some(update) = &mut service.update {
            update.failed += 1;
            update.progress_at = update.progress_at.max(now);
        }
    });
    context.refresh(&pass.draft);
    let Some(update) = &context.service.update else { return };
    if config(context).failure_ratio_max.is_exceeded_by(update.failed, update.slots) {
        let cause = UpdateCause::FailedTask { task: task.id, error: task.status.error.clone() };
        apply_failure_action(pass, context, cause);
    }
}

/// Triggers the failure action if no slot was completed and no task has failed for the duration of the progress
/// deadline.
fn check_deadline(pass: &mut PlanningPass, context: &mut ServiceContext, roll: &ReplacementProgress) {
    let config = config(context);
    let (Some(deadline), Some(update)) = (config.progress_deadline, &context.service.update) else { return };
    let is_waiting = !roll.outdated.is_empty() || !roll.in_progress.is_empty();
    if !context.is_updating() || !is_waiting || failure_action(context) == FailureAction::Continue {
        return;
    }
    let last_done = roll.stable.last().map(|(since, _)| since.plus(config.healthy_min()));
    let progress = update.progress_at.max(last_done.unwrap_or_default());
    let due = progress.plus(config.delay).plus(deadline);
    if pass.now < due {
        pass.wake(due, WakeTarget::Progress(context.service.id));
    } else {
        apply_failure_action(pass, context, UpdateCause::NoProgress { seconds: deadline.as_secs() });
    }
}

/// Returns what to do if the update fails. An update that rotates a secret or config always rolls back, because the
/// previous value is known to work. So does a rollout whose old tasks still run.
fn failure_action(context: &ServiceContext) -> FailureAction {
    let update = context.service.update.as_ref();
    let is_rotation =
        update.is_some_and(|update| update.started_by_rotation && update.state == UpdateState::Updating);
    match is_rotation || rollout::keeps_old_tasks(context) {
        true => FailureAction::Rollback,
        false => config(context).failure_action(),
    }
}

/// Applies the failure action to a failed update: continues it, pauses it or rolls it back. Pauses it instead of
/// rolling it back if the update already is a rollback, if there is no spec to return to, or if the rollback has an
/// obstacle.
pub(super) fn apply_failure_action(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    cause: UpdateCause,
) {
    let rolling_back = is_rolling_back(&context.service);
    let action = failure_action(context);
    let target = rollback_target(pass.tables(), &context.service);
    let text = match (action, rolling_back, target) {
        (FailureAction::Continue, _, _) => return,
        (FailureAction::Pause | FailureAction::Rollback, true, _) => {
            let text = format!("rollback paused due to {cause}");
            pause_update(pass, context, UpdateState::RollbackPaused, &text, cause);
            text
        }
        (FailureAction::Pause, false, _) | (FailureAction::Rollback, false, None) => {
            let text = format!("update paused due to {cause}");
            pause_update(pass, context, UpdateState::Paused, &text, cause);
            text
        }
        (FailureAction::Rollback, false, Some(number)) => {
            if let Some(obstacle) = rollback_obstacle::find(pass.tables(), &context.service, number) {
                let text = format!("update paused due to {cause}");
                pause_update(pass, context, UpdateState::Paused, &text, cause);
                pass.draft.edit_service(context.service.id, |service| {
                    if let Some(update) = &mut service.update {
                        update.rollback_obstacle = Some(obstacle);
                    }
                });
                text
            } else {
                deployment::recheck_members(pass, &context.service);
                roll_back(pass, context.service.id, number, cause)
            }
        }
    };
    context.refresh(&pass.draft);
    pass.because(context.service.id, None, text);
    pass.whole_services.insert(context.service.id);
}

/// Starts an automatic rollback to the spec `number`, and returns its message.
pub(super) fn roll_back(
    pass: &mut PlanningPass,
    service: ServiceId,
    number: u64,
    cause: UpdateCause,
) -> String {
    let (now, text) = (pass.now, format!("update rolled back due to {cause}"));
    pass.draft.edit_service(service, |service| {
        service.restore_spec(number, now);
        // `restore_spec` has made the failed spec the previous one. A later rollback must not return to it.
        service.previous = None;
        let update = started(UpdateState::RollbackStarted, &text, now, 0);
        service.update = Some(UpdateStatus { cause: Some(cause), ..update });
    });
    text
}

fn pause_update(
    pass: &mut PlanningPass,
    context: &ServiceContext,
    state: UpdateState,
    message: &str,
    cause: UpdateCause,
) {
    pass.draft.edit_service(context.service.id, |service| {
        if let Some(update) = &mut service.update {
            update.state = state;
            update.message = message.into();
            update.cause = Some(cause);
        }
    });
}

/// Returns the number of the spec for an automatic rollback: the last spec that worked before the deployment, or else the
/// previous one. Skips specs with `rollback_forbidden`, and specs that may no longer use one of their networks. Only a failed
/// rotation returns to the old value of a secret.
pub(super) fn rollback_target(tables: &Tables, service: &Service) -> Option<u64> {
    let is_rotation = service.update.as_ref().is_some_and(|update| update.started_by_rotation);
    let has_retired_secret = |version: &ServiceSpecVersion| {
        !keep_rotated_secrets(tables, &mut version.spec.task.clone(), Some(&service.spec().task)).is_empty()
    };
    let is_allowed = |version: &ServiceSpecVersion| {
        !version.rollback_forbidden
            && (is_rotation || !has_retired_secret(version))
            && check_spec(tables, Some(service), service, version).is_ok()
    };
    let before_deployment = deployment::first_undone_spec(tables, service).and_then(|first| {
        let is_candidate = |version: &ServiceSpecVersion| version.number < first && is_allowed(version);
        let working = service.last_working_version_if(is_candidate);
        // A spec that has replaced no task had no update that could mark it as working.
        let is_alike = |version: &ServiceSpecVersion| {
            working.is_none_or(|working| has_same_tasks(&version.spec, &working.spec))
        };
        let candidates =
            service.earlier.values().filter(|version| is_candidate(version) && is_alike(version));
        candidates.max_by_key(|version| version.at)
    });
    let previous = || service.earlier.get(&service.previous?).filter(|version| is_allowed(version));
    let working = before_deployment.or_else(|| service.last_working_version_if(is_allowed));
    working.or_else(previous).map(|version| version.number)
}

/// Completes the update when no slot is outdated or in progress and the newest task has run for the monitoring period.
fn complete(pass: &mut PlanningPass, context: &mut ServiceContext, roll: &ReplacementProgress) {
    let Some(update) = context.service.update.as_ref().filter(|update| update.state.is_in_progress()) else {
        return;
    };
    if !roll.outdated.is_empty()
        || !roll.in_progress.is_empty()
        || pass.whole_services.contains(&context.service.id)
    {
        return;
    }
    let last = roll.stable.last().map(|(since, _)| *since).filter(|since| *since >= update.started_at);
    let due = last.map_or(pass.now, |since| since.plus(config(context).monitor()));
    if pass.now < due {
        pass.wake(due, WakeTarget::Progress(context.service.id));
        return;
    }
    let (now, worked) = (pass.now, roll.skipped.is_empty());
    let (state, message) = match is_rolling_back(&context.service) {
        true => (UpdateState::RollbackCompleted, "rollback completed"),
        false => (UpdateState::Completed, "update completed"),
    };
    pass.draft.edit_service(context.service.id, |service| {
        service.current.worked |= worked;
        if let Some(update) = &mut service.update {
            update.state = state;
            update.message = message.into();
            update.completed_at = Some(now);
            update.progress_at = update.progress_at.max(last.unwrap_or_default());
        }
    });
    context.refresh(&pass.draft);
    super::reap::specs(pass, context);
    pass.because(context.service.id, None, message);
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::object::ServiceSpec;
    use common::time::Timestamp;

    #[test]
    fn a_rollback_restores_the_last_allowed_spec_that_worked_or_else_the_previous_one() {
        let mut service = Service::new(ServiceId(1), ServiceSpec::default(), Timestamp(1));
        for number in 2..=4 {
            service.replace_spec(ServiceSpec::default().into(), Timestamp(number));
        }
        let cases: [(&[u64], &[u64], Option<u64>); 6] = [
            // Numbers of the specs that worked, of the specs that a rollback must skip, and of the expected target.
            // Spec 4 failed.
            (&[1, 2], &[], Some(2)),
            (&[1, 2], &[2], Some(1)),
            (&[1], &[1], Some(3)),
            (&[], &[], Some(3)),
            (&[], &[3], None),
            (&[1, 2], &[1, 2, 3], None),
        ];
        for (worked, forbidden, target) in cases {
            for version in service.earlier.values_mut() {
                version.worked = worked.contains(&version.number);
                version.rollback_forbidden = forbidden.contains(&version.number);
            }
            assert_eq!(rollback_target(&Tables::default(), &service), target, "{worked:?} {forbidden:?}");
        }
        // A user has returned from spec 4 to spec 1, and the next update fails.
        service.earlier.values_mut().for_each(|version| version.rollback_forbidden = false);
        service.current.worked = true;
        assert!(service.restore_spec(1, Timestamp(5)));
        service.replace_spec(ServiceSpec::default().into(), Timestamp(6));
        assert_eq!(rollback_target(&Tables::default(), &service), Some(1));
    }
}
