//! Order of the tasks of a service with the label `swarm.order=slots`: they start from the lowest slot to the highest,
//! and are replaced from the highest to the lowest.
//!
//! Pure. Such tasks are usually the members of a quorum, which leads to these rules:
//! - A task waits for the previous slot only for a limited time, because a single member cannot become ready.
//! - A task that waits already has its node and its addresses, so the other members can resolve its name.
//! - A ready task is only replaced while all other slots are ready.
//! - The primary task is replaced last, so that its role only moves once.
//! - Tasks that are not ready are replaced even if other slots are not ready, so that an update can repair the service.
//!
//! Not here: the wait for the previous slot (`hold`), restarts, which never wait for other slots (`restart`), and the order of services (`start_order`).

use std::collections::BTreeSet;

use model::object::{NodeState, Task, TaskSlot, TaskState};
use model::policy::slot_order::SlotOrder;
use model::time::Timestamp;

use super::slots::{Disruption, ReplacementProgress};
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, WakeTarget};
use crate::services::spec::phase::ServicePhase;
use crate::services::start::hold::is_restart;

/// State of the task in one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberState {
    Ready,
    /// The task is running, but its readiness check fails.
    NotReady,
    /// The task has never been healthy, or has ended.
    NotRunning,
    /// The node of the task is unreachable or has just returned. The task may or may not be part of the quorum.
    Unknown,
}

/// Returns the outdated or misplaced slot to replace next, or `None` if all of them must wait. `is_busy` is `true` if
/// an earlier replacement or its delay has not ended.
pub(crate) fn next_replacement(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    order: SlotOrder,
    replacement: &ReplacementProgress,
    is_busy: bool,
) -> Option<TaskSlot> {
    let outdated = replacement.outdated.iter().filter(|_| !context.phase().is_held());
    let candidates: BTreeSet<TaskSlot> =
        outdated.chain(&replacement.misplaced).map(|(_, slot)| *slot).collect();
    let members = replacement.slots().map(|slot| (slot, member_state(pass, context, order, slot)));
    let not_ready: Vec<_> = members.filter(|(_, state)| *state != MemberState::Ready).collect();
    let mut repairable = not_ready.iter().rev().filter(|(slot, _)| candidates.contains(slot));
    let repair = repairable.find(|(_, state)| match state {
        MemberState::NotRunning => true,
        // Members of a quorum are briefly not ready while they elect a leader. Replacing them would end the quorum.
        MemberState::NotReady => {
            not_ready.len() == 1 || !waits_until(pass, context, last_change(pass, context).plus(order.wait))
        }
        MemberState::Ready | MemberState::Unknown => false,
    });
    let primary = pass.tables().primary_task(context.service.id).map(|task| task.slot);
    let next = match not_ready.is_empty() {
        true if !is_busy => candidates.iter().copied().max_by_key(|slot| (Some(*slot) != primary, *slot)),
        // A slot that is already being replaced need not wait, because replacing its task again stops no further task.
        true => replacement
            .outdated
            .first()
            .filter(|(disruption, slot)| {
                *disruption == Disruption::AlreadyReplacing && candidates.contains(slot)
            })
            .map(|(_, slot)| *slot),
        false => repair.map(|(slot, _)| *slot),
    };
    let awaited =
        not_ready.first().map(|(slot, _)| *slot).filter(|_| next.is_none() && !candidates.is_empty());
    show_awaited_slot(pass, context, awaited);
    next
}

/// Returns `false` if the task is ready and another slot is not. That slot can have failed while the successor of the task
/// was prepared.
pub(crate) fn may_stop(pass: &mut PlanningPass, context: &ServiceContext, task: &Task) -> bool {
    let Some(order) = context.slot_order().filter(|_| task.is_serving()) else { return true };
    let tasks = pass.tables().tasks_of_service(task.service).filter(|other| other.should_run());
    let others: BTreeSet<_> = tasks.map(|other| other.slot).filter(|slot| *slot != task.slot).collect();
    others.into_iter().all(|slot| member_state(pass, context, order, slot) == MemberState::Ready)
}

/// Writes the reason why an update does not continue into its status.
fn show_awaited_slot(pass: &mut PlanningPass, context: &mut ServiceContext, slot: Option<TaskSlot>) {
    // The message of an automatic rollback contains its cause, which is more important.
    if context.phase() != ServicePhase::Rolling {
        return;
    }
    let message = match slot {
        Some(slot) => format!("update in progress: waiting for slot {slot} to be ready"),
        None => "update in progress".into(),
    };
    context.edit(pass, |service| {
        if let Some(update) = &mut service.update {
            update.message = message;
        }
    });
}

/// Returns the time at which the last update began or a task last made progress. Restarts do not count, because they
/// can repeat forever.
fn last_change(pass: &PlanningPass, context: &ServiceContext) -> Timestamp {
    let tasks = pass.tables().tasks_of_service(context.service.id);
    let times = tasks.filter(|task| task.should_run() && !is_restart(task)).map(|task| {
        // Use the creation time of a task whose group members have restarted, because each restart
        // updates the task's status.
        let has_restarts = pass.tables().member_tasks(task).any(|member| is_restart(member));
        if has_restarts { task.meta.created_at } else { task.status.applied_at }
    });
    times.chain(context.service.update.as_ref().map(|update| update.started_at)).max().unwrap_or_default()
}

/// Returns `true` if `end` is in the future, and checks the service again at this time.
fn waits_until(pass: &mut PlanningPass, context: &ServiceContext, end: Timestamp) -> bool {
    if pass.now < end {
        pass.wake(end, WakeTarget::Service(context.service.id));
    }
    pass.now < end
}

fn member_state(
    pass: &mut PlanningPass,
    context: &ServiceContext,
    order: SlotOrder,
    slot: TaskSlot,
) -> MemberState {
    let mut tasks = pass.tasks_of_slot(context.service.id, slot).into_iter();
    let task = tasks.find(|task| task.should_run() && task.status.state == TaskState::Running);
    let Some(task) = task else { return MemberState::NotRunning };
    let node = task.node.and_then(|node| pass.tables().nodes.get(node));
    let ready_since = node.filter(|node| node.status.state == NodeState::Ready).map(|node| node.status.since);
    match ready_since {
        None => MemberState::Unknown,
        // A node is ready again before it reports the tasks that have ended in its absence.
        Some(since)
            if task.status.applied_at < since && waits_until(pass, context, since.plus(order.wait)) =>
        {
            MemberState::Unknown
        }
        Some(_) if pass.tables().is_former_primary(&task) => MemberState::NotReady,
        Some(_) if task.status.ready => MemberState::Ready,
        Some(_) => MemberState::NotReady,
    }
}
