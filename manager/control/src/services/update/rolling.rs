//! Rolling replacement: selects the slots to replace next, and completes updates.
//!
//! Pure. Handles updates, rollbacks, and moves of tasks away from nodes that must not keep them, always according to
//! the update configuration of the service. The status of an update is stored in `Service::update`, and the progress of
//! the slots follows from the tasks (`progress::slots`), so a new leader continues where the previous leader stopped.
//!
//! Not here: failed updates (`failure`), missing slots (`modes`), ended tasks (`restart`), node selection (`placement`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::limits::MOVES_SHARE_PERCENT;
use model::object::lifecycle::UpdateConfig;
use model::object::service::{UpdateState, UpdateStatus};
use model::object::{Task, TaskSlot};
use model::policy::rollout::RolloutPolicy;

use crate::placement;
use crate::services::modes;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, WakeTarget};
use crate::services::progress::slots::{
    Disruption, PendingMoves, ReplacementProgress, is_current, is_misplaced, slot_progress,
};
use crate::services::progress::{slot_order, usefulness};
use crate::services::rollback::{deployment, failure};
use crate::services::spec::phase::ServicePhase;
use crate::services::spec::up_to_date::{SpecComparison, compare};
use crate::services::spec::update_order::{configured, is_rolling_back};
use crate::services::start::new_task::{self, NewTask, StartCondition};
use crate::services::start::overlap;

/// Starts an update if one is pending, replaces the next slots, and completes the update if all slots are done.
pub(crate) fn advance(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    replacement: &mut ReplacementProgress,
    marks: &PendingMoves,
) {
    match context.phase() {
        // The tasks of a replaced rollout must stop before the next update counts its slots.
        ServicePhase::Canary { .. } if context.split().is_none() => return,
        ServicePhase::Canary { is_held: false } => return count_slots(pass, context, replacement),
        ServicePhase::Canary { is_held: true } | ServicePhase::Removed => return,
        ServicePhase::Steady if has_outdated_spec(pass, context, replacement) => {
            begin(pass, context, replacement)
        }
        ServicePhase::Rolling | ServicePhase::RollingBack => count_slots(pass, context, replacement),
        // There is no update to begin or count: tasks are only replaced to move them, or to change the
        // members of their group.
        ServicePhase::Steady | ServicePhase::Waiting | ServicePhase::Paused => {}
    }
    failure::check_deadline(pass, context, replacement);
    if pass.whole_services.contains(&context.service.id) {
        return; // the update was paused or rolled back: check the whole service first
    }
    if !context.is_member() {
        replace_next(pass, context, replacement, marks);
    }
    complete(pass, context, replacement);
}

/// Returns `true` if a slot is outdated because of the service's own spec, and not only because of its members.
fn has_outdated_spec(
    pass: &PlanningPass,
    context: &mut ServiceContext,
    replacement: &ReplacementProgress,
) -> bool {
    replacement.outdated.iter().any(|(_, slot)| {
        let tasks = pass.tasks_of_slot(context.service.id, *slot);
        tasks.iter().find(|task| task.should_run()).or(tasks.first()).is_some_and(|task| {
            let node = task.node.and_then(|node| pass.tables().nodes.get(node));
            !context.is_up_to_date(task, node.map(|node| &**node))
        })
    })
}

fn begin(pass: &mut PlanningPass, context: &mut ServiceContext, replacement: &ReplacementProgress) {
    let update = UpdateStatus::new(UpdateState::Updating, "update in progress", pass.now);
    context.edit(pass, |service| service.update = Some(update));
    count_slots(pass, context, replacement);
}

/// Stores how many slots the update replaces, and which specs have worked until now. A rollback, a rollout and the
/// rotation of a secret or config start their update without this number.
fn count_slots(pass: &mut PlanningPass, context: &mut ServiceContext, replacement: &ReplacementProgress) {
    let slots = (replacement.outdated.len() + replacement.in_progress.len()) as u64;
    if slots == 0 || context.service.update.as_ref().is_none_or(|update| update.slots > 0) {
        return;
    }
    let worked = proven_specs(pass, context, replacement);
    context.edit(pass, |service| {
        for number in worked {
            if let Some(version) = service.earlier.get_mut(&number) {
                version.worked = true;
            }
        }
        if let Some(update) = &mut service.update {
            update.slots = slots;
        }
    });
}

/// Returns the numbers of the earlier specs that must now be marked as `worked`, because most slots are serving with
/// them or with an equivalent spec. Omits specs that are already marked. A rollback can return to marked specs.
fn proven_specs(
    pass: &PlanningPass,
    context: &ServiceContext,
    replacement: &ReplacementProgress,
) -> Vec<u64> {
    let service = &context.service;
    let mut serving: BTreeMap<u64, usize> = BTreeMap::new();
    // With rollouts, ignore tasks that are stopping, because withdrawn tasks do not prove that their spec works.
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
            alike.map(|(_, count)| count).sum::<usize>() * 2 > replacement.len()
        })
        .map(|version| version.number)
        .collect()
}

/// Replaces slots whose task is outdated or on the wrong node, until the maximum number of slots is in progress.
fn replace_next(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    replacement: &mut ReplacementProgress,
    marks: &PendingMoves,
) {
    let width = width(context, replacement);
    let cooling = recently_replaced(pass, context, replacement);
    let mut tried = BTreeSet::new();
    loop {
        let busy = replacement.in_progress() + cooling;
        let next = match context.slot_order() {
            Some(order) => slot_order::next_replacement(pass, context, order, replacement, busy > 0),
            None => next_slot(context, replacement, busy >= width),
        };
        let Some(slot) = next.filter(|slot| tried.insert(*slot)) else { break };
        if pass.is_full() {
            pass.wake(pass.now, WakeTarget::Progress(context.service.id));
            break;
        }
        replace(pass, context, slot, marks);
        modes::check_slot(pass, context, slot);
        let class = slot_progress(pass, context, slot, marks);
        replacement.put(slot, class);
        if pass.whole_services.contains(&context.service.id) {
            break;
        }
    }
}

/// Returns the slot whose replacement disrupts the service least. While an update is paused, outdated slots are left
/// out. `is_full` is `true` if the maximum number of slots is in progress.
fn next_slot(context: &ServiceContext, replacement: &ReplacementProgress, is_full: bool) -> Option<TaskSlot> {
    let outdated = replacement.outdated.first().filter(|_| !context.phase().is_held());
    let (phase, slot) =
        outdated.into_iter().chain(replacement.misplaced.first()).min_by_key(|(phase, _)| *phase)?;
    // A slot with a replacement in progress already counts towards the parallelism, so it can always be replaced again.
    (*phase == Disruption::AlreadyReplacing || !is_full).then_some(*slot)
}

/// Returns the maximum number of slots that may be in progress at a time.
fn width(context: &ServiceContext, replacement: &ReplacementProgress) -> usize {
    match configured(&context.service) {
        Some(UpdateConfig { parallelism: 0, .. }) => usize::MAX,
        Some(UpdateConfig { parallelism, .. }) => usize::try_from(*parallelism).unwrap_or(usize::MAX),
        None if context.phase().is_updating() || !replacement.outdated.is_empty() => 1,
        // Without an update configuration, drains and rebalances move a fixed share of the slots at a time. One by one
        // would take too long for an operator who waits for the node, and all at once would interrupt the service.
        None => (replacement.len() * MOVES_SHARE_PERCENT).div_ceil(100).max(1),
    }
}

/// Returns the number of slots whose replacement was completed less than the configured delay ago. They still count
/// towards the parallelism.
fn recently_replaced(
    pass: &mut PlanningPass,
    context: &ServiceContext,
    replacement: &ReplacementProgress,
) -> usize {
    let config = context.update_config();
    let pause = config.delay.saturating_add(config.healthy_min());
    let begun = match &context.service.update {
        Some(update) if update.state.is_in_progress() => update.started_at,
        Some(_) | None => model::time::Timestamp::default(),
    };
    if config.delay == Duration::ZERO || (replacement.outdated.is_empty() && replacement.misplaced.is_empty())
    {
        return 0;
    }
    let recent = |since: &model::time::Timestamp| *since >= begun && since.plus(pause) > pass.now;
    let cooling = replacement.stable.iter().rev().take_while(|(since, _)| recent(since));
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

    let moves =
        wanted.first().is_some_and(|task| is_current(pass, context, task) || context.phase().is_held());
    if moves && context.service.spec().never_restarts() {
        wanted.iter().for_each(|task| pass.stop(task.id));
        return;
    }
    let running = usefulness::most_useful(&tasks).map(|task| task.id);
    // A new task with data can only start on the node of the old task, which must be free before a drain ends.
    let kept = running.filter(|_| !(moves && placement::has_data(pass.tables(), &context.service)));
    wanted.iter().filter(|task| Some(task.id) != kept).for_each(|task| pass.stop(task.id));
    let alive = tasks.iter().any(|task| pass.is_alive(task));
    // No command demands the stop of a task that only moves back to a node that has returned (G16).
    let moves_back = moves
        && kept.is_some_and(|task| marks.rebalance.contains(&task))
        && context.service.rebalance_requests == context.service.rebalance_completed;
    let starts_first = kept.is_some() && overlap::starts_first(pass, context)
        || moves_back && overlap::can_overlap(pass, context);
    // If a task has data, its successor waits for it, even if its node cannot stop it.
    let alive = alive || kept.is_some() && !wanted.iter().any(|task| overlap::leaves_dead_engine(pass, task));
    let hold =
        if alive && !starts_first { StartCondition::AfterPredecessor } else { StartCondition::Immediately };
    let old = wanted.first().filter(|_| context.phase().is_held()).map(|task| task.spec);
    let spec = old.unwrap_or(context.service.current.number);
    new_task::create(pass, context, slot, NewTask { spec, start: hold, restarts: None });
}

/// Completes the update when no slot is outdated or in progress and the newest task has run for the monitoring period.
fn complete(pass: &mut PlanningPass, context: &mut ServiceContext, replacement: &ReplacementProgress) {
    let Some(update) = context.service.update.as_ref().filter(|update| update.state.is_in_progress()) else {
        return;
    };
    if !replacement.outdated.is_empty()
        || !replacement.in_progress.is_empty()
        || pass.whole_services.contains(&context.service.id)
    {
        return;
    }
    let last = replacement.stable.last().map(|(since, _)| *since).filter(|since| *since >= update.started_at);
    let due = last.map_or(pass.now, |since| since.plus(final_monitoring_time(pass, context)));
    if pass.now < due {
        pass.wake(due, WakeTarget::Progress(context.service.id));
        return;
    }
    let now = pass.now;
    let worked = replacement.skipped.is_empty();
    let (state, message) = if is_rolling_back(&context.service) {
        (UpdateState::RollbackCompleted, "rollback completed")
    } else {
        (UpdateState::Completed, "update completed")
    };
    context.edit(pass, |service| {
        service.current.worked |= worked;
        if let Some(update) = &mut service.update {
            update.state = state;
            update.message = message.into();
            update.completed_at = Some(now);
            update.progress_at = update.progress_at.max(last.unwrap_or_default());
        }
    });
    crate::services::replace::reap::specs(pass, context);
    pass.because(context.service.id, None, message);
}

/// In the deployment of a stack, a passed check is sufficient, as for new services and for `docker compose up --wait`.
fn final_monitoring_time(pass: &PlanningPass, context: &ServiceContext) -> Duration {
    let spec = context.service.spec();
    let config = context.update_config();
    let is_checked = config.monitor.is_none() && spec.task.has_check(&spec.labels);
    if is_checked && deployment::is_awaited(pass.tables(), &context.service) {
        Duration::ZERO
    } else {
        config.monitor()
    }
}
