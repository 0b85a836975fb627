//! Decides when the old task of a slot stops in favour of its successor. The old task stops as late as possible, so that it
//! keeps running if the successor cannot start.
//!
//! Pure. If the successor starts first, the old task runs until the successor has passed its `proof`. Otherwise, it runs until
//! the successor is prepared: the node then has its image, its secrets and its files.
//!
//! Not here: which order a service has (`update_order`), and which slots are replaced (`update`).

use model::object::lifecycle::UpdateOrder;
use model::object::{Task, TaskSlot, TaskState};

use super::canary;
use crate::placement;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, TaskNodeState, WakeTarget, mark_assigned};
use crate::services::progress::slots::is_current;
use crate::services::progress::usefulness::most_useful;
use crate::services::progress::{proof, slot_order};
use crate::services::spec::halted::keeps_old_tasks;
use crate::services::spec::update_order::OrderReason;
use crate::services::start::group;
use crate::services::start::hold::is_blocked;
use crate::services::start::overlap::{starts_first, waits_for_stop};

/// Stops the older tasks of a slot, except for one running task whose successor cannot take over yet.
pub(crate) fn advance(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
    if context.phase().is_canary() {
        return;
    }
    canary::stop_restarted_old_task(pass, context, slot);
    let mut wanted =
        pass.tasks_of_slot(context.service.id, slot).into_iter().filter(|task| task.should_run());
    let (Some(new), others) = (wanted.next(), wanted.collect::<Vec<_>>()) else { return };
    let old = most_useful(&others);
    if old.is_some_and(|old| {
        keeps_old_tasks(pass.tables(), &context.service)
            && proof::is_other_version(&context.service, &new, old)
    }) {
        pass.stop(new.id);
        return advance(pass, context, slot);
    }
    let stays = old.filter(|old| !takes_over(pass, context, &new, old)).map(|old| old.id);
    for other in others.iter().filter(|other| Some(other.id) != stays) {
        pass.stop(other.id);
    }
    if new.is_being_replaced {
        pass.draft.edit_task(new.id, |task| task.is_being_replaced = false);
    }
    // A task that already gets traffic, such as a promoted canary, keeps it.
    let is_unproven = stays.is_some()
        && (new.is_unproven || !new.is_serving())
        && old.is_some_and(|old| proof::is_other_version(&context.service, &new, old));
    if is_unproven != new.is_unproven {
        pass.draft.edit_task(new.id, |task| task.is_unproven = is_unproven);
    }
    if let Some(stays) = stays {
        // With a limit of replicas per node, the old and the new task both count towards it if they run
        // at the same time.
        let has_limit = context.service.spec().task.placement.replicas_max_per_node > 0;
        let is_being_replaced = !has_limit || waits_for_stop(pass.tables(), &context.service, &new);
        pass.draft.edit_task(stays, |task| task.is_being_replaced = is_being_replaced);
    } else if old.is_some() {
        // The time for which a task waits for its predecessor begins now.
        let now = pass.now;
        pass.draft.edit_task(new.id, |task| task.start_at = task.start_at.map(|at| at.max(now)));
    }
}

fn takes_over(pass: &mut PlanningPass, context: &mut ServiceContext, new: &Task, old: &Task) -> bool {
    if is_blocked(new) {
        return make_room(pass, context, new, old);
    }
    let due = if waits_for_stop(pass.tables(), &context.service, new) {
        let is_prepared = new.status.state == TaskState::Ready
            && group::are_members_prepared(pass.tables(), new)
            && slot_order::may_stop(pass, context, old);
        is_prepared.then(|| new.start_at.unwrap_or_default())
    } else {
        proof::proven_at(pass.tables(), context, new, old)
    };
    if let Some(due) = due.filter(|due| *due > pass.now) {
        pass.wake(due, WakeTarget::Slot(new.service, new.slot));
    }
    due.is_some_and(|due| due <= pass.now)
}

/// Returns `true` if the old task must stop at once, because its successor gets no node or no address while it runs. If
/// the successor would fit on the old task's node, assigns it there instead, so that this node can prepare it first.
fn make_room(pass: &mut PlanningPass, context: &mut ServiceContext, new: &Task, old: &Task) -> bool {
    let is_explicit =
        OrderReason::of(pass.tables(), &context.service) == OrderReason::Configured(UpdateOrder::StartFirst);
    if is_explicit || (old.status.is_impaired && pass.node_state(old) != TaskNodeState::Draining) {
        return false;
    }
    if !context.phase().is_held() && !is_current(pass, context, new) {
        return false; // a rollback or a further update replaces the successor
    }
    if new.status.state == TaskState::New {
        // The new task is waiting for the address of the old task, unless its service is waiting for another service.
        return context.service.waiting.is_none();
    }
    if is_current(pass, context, old) {
        return true; // the old task must leave its node
    }
    if pass.node_state(old) == TaskNodeState::Draining {
        // With start-first order, the old task stays on the draining node until the spec is corrected, because the new
        // spec may be why no node fits.
        return !starts_first(pass, context);
    }
    if let Some(placement) = placement::in_place_of(pass.tables(), &context.service, new, old) {
        let now = pass.now;
        pass.draft.edit_task(new.id, |task| {
            // No node has received the task yet, so its desired state can still go back.
            (task.desired, task.start_at) = (TaskState::Ready, task.start_at.or(Some(now)));
            task.takes_place_of_predecessor = true;
            mark_assigned(task, placement, now);
        });
    }
    false
}
