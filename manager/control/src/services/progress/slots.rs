//! Progress of a rolling replacement, slot by slot: an update, a rollback, a drain or a rebalance of one service.
//!
//! Pure. The progress of a slot depends on the tasks in that slot, never on other slots. A changed task therefore
//! affects one entry only, and a new leader derives the same progress from the store. The planner drops this state when
//! the replacement is complete.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{Task, TaskId, TaskSlot, TaskState};
use model::time::Timestamp;

use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, TaskNodeState, WakeTarget};
use crate::services::spec::phase::ServicePhase;
use crate::services::spec::up_to_date::SpecComparison;
use crate::services::start::eligibility::{self, NodeEligibility};
use crate::services::start::hold::{is_blocked, is_restart};
use crate::services::start::{group, overlap};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotProgress {
    /// The task does not match the current spec and must be replaced.
    Outdated { disruption: Disruption },
    /// The task must move: its node is draining, is no longer suitable, or runs too many tasks of the service.
    Misplaced { disruption: Disruption },
    /// The newest task is not healthy yet, or an earlier task of the slot has not stopped.
    InProgress { has_predecessor: bool },
    /// The task has been serving since `since`, for at least the minimum healthy time.
    Stable { since: Timestamp },
    /// The update, drain or rebalance continues without waiting for this slot, because its task has ended or was
    /// restarted. A drain or rebalance also does not wait for a task that cannot be scheduled, but an update does. The
    /// restart policy still applies.
    Skipped { has_predecessor: bool },
}

impl SlotProgress {
    fn is_midway(self) -> bool {
        match self {
            SlotProgress::Outdated { disruption: phase } | SlotProgress::Misplaced { disruption: phase } => {
                phase == Disruption::AlreadyReplacing
            }
            SlotProgress::InProgress { .. } | SlotProgress::Stable { .. } | SlotProgress::Skipped { .. } => {
                false
            }
        }
    }
}

/// How much replacing a slot disrupts the service. Slots with the least disruption are replaced first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Disruption {
    /// A replacement is already in progress. Replacing the slot again stops no serving task, and the slot already
    /// counts towards `parallelism`.
    AlreadyReplacing,
    NotServing,
    Serving,
}

/// Tasks that must move although their node is neither down nor draining.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingMoves {
    /// Tasks whose node no longer meets their constraints, their platform or their resource reservations.
    pub unsuitable_node: BTreeSet<TaskId>,
    /// Tasks that a rebalance has selected, because other nodes run fewer tasks of the service.
    pub rebalance: BTreeSet<TaskId>,
}

impl PendingMoves {
    pub fn forget(&mut self, task: TaskId) {
        self.unsuitable_node.remove(&task);
        self.rebalance.remove(&task);
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplacementProgress {
    classes: BTreeMap<TaskSlot, SlotProgress>,
    /// Slots to update, in the order of replacement.
    pub outdated: BTreeSet<(Disruption, TaskSlot)>,
    pub misplaced: BTreeSet<(Disruption, TaskSlot)>,
    pub in_progress: BTreeSet<TaskSlot>,
    /// Slots whose earlier task has not stopped yet. Each of them is also in `in_progress` or `skipped`.
    pub with_predecessor: BTreeSet<TaskSlot>,
    pub stable: BTreeSet<(Timestamp, TaskSlot)>,
    pub skipped: BTreeSet<TaskSlot>,
    /// Number of slots in `outdated` and `misplaced` whose newest task is itself an unfinished replacement. They must
    /// be replaced again, and are not in `in_progress`.
    replacing: usize,
}

impl ReplacementProgress {
    pub fn len(&self) -> usize {
        self.classes.len()
    }

    pub fn slots(&self) -> impl Iterator<Item = TaskSlot> {
        self.classes.keys().copied()
    }

    /// Returns `true` if no task of the service is being replaced or still has to be replaced.
    pub fn is_idle(&self) -> bool {
        self.outdated.is_empty()
            && self.misplaced.is_empty()
            && self.in_progress.is_empty()
            && self.with_predecessor.is_empty()
    }

    /// Returns the number of slots with a replacement in progress, including slots that must be replaced again.
    pub fn in_progress(&self) -> usize {
        self.in_progress.len() + self.replacing
    }

    pub fn put(&mut self, slot: TaskSlot, class: Option<SlotProgress>) {
        if let Some(before) = self.classes.remove(&slot) {
            self.replacing -= usize::from(before.is_midway());
            match before {
                SlotProgress::Outdated { disruption: phase } => self.outdated.remove(&(phase, slot)),
                SlotProgress::Misplaced { disruption: phase } => self.misplaced.remove(&(phase, slot)),
                SlotProgress::InProgress { .. } => {
                    self.in_progress.remove(&slot) | self.with_predecessor.remove(&slot)
                }
                SlotProgress::Stable { since } => self.stable.remove(&(since, slot)),
                SlotProgress::Skipped { .. } => {
                    self.skipped.remove(&slot) | self.with_predecessor.remove(&slot)
                }
            };
        }
        let Some(class) = class else { return };
        self.replacing += usize::from(class.is_midway());
        match class {
            SlotProgress::Outdated { disruption: phase } => self.outdated.insert((phase, slot)),
            SlotProgress::Misplaced { disruption: phase } => self.misplaced.insert((phase, slot)),
            SlotProgress::InProgress { has_predecessor: false } => self.in_progress.insert(slot),
            SlotProgress::InProgress { has_predecessor: true } => {
                self.in_progress.insert(slot) & self.with_predecessor.insert(slot)
            }
            SlotProgress::Stable { since } => self.stable.insert((since, slot)),
            SlotProgress::Skipped { has_predecessor: false } => self.skipped.insert(slot),
            SlotProgress::Skipped { has_predecessor: true } => {
                self.skipped.insert(slot) & self.with_predecessor.insert(slot)
            }
        };
        self.classes.insert(slot, class);
    }
}

/// Returns how far an update, drain or rebalance has progressed in one slot. Returns `None` if the slot is not part of
/// it, for example because the node must not run a task of this global service.
pub(crate) fn slot_progress(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    slot: TaskSlot,
    marks: &PendingMoves,
) -> Option<SlotProgress> {
    let TaskSlot::Node(node) = slot else { return progress_from_tasks(pass, context, slot, marks) };
    match eligibility::node_eligibility(pass, context, node) {
        NodeEligibility::Eligible => progress_from_tasks(pass, context, slot, marks),
        // A paused node gets no new tasks, but a replacement that has already started there is still in progress.
        NodeEligibility::Paused => match progress_from_tasks(pass, context, slot, marks)? {
            busy @ SlotProgress::InProgress { .. } => Some(busy),
            SlotProgress::Outdated { disruption: Disruption::AlreadyReplacing } => {
                Some(SlotProgress::InProgress { has_predecessor: true })
            }
            SlotProgress::Outdated { disruption: Disruption::NotServing } => {
                let tasks = pass.tasks_of_slot(context.service.id, slot);
                let newest = tasks.iter().find(|task| task.should_run())?;
                is_starting(newest).then_some(SlotProgress::InProgress { has_predecessor: false })
            }
            _ => None,
        },
        NodeEligibility::Ineligible | NodeEligibility::Removed => None,
    }
}

/// Derives the progress from the tasks of the slot. For global services, `slot_progress` first checks whether the node
/// may run a task.
fn progress_from_tasks(
    pass: &mut PlanningPass,
    context: &mut ServiceContext,
    slot: TaskSlot,
    marks: &PendingMoves,
) -> Option<SlotProgress> {
    let tasks = pass.tasks_of_slot(context.service.id, slot);
    let Some(newest) = tasks.iter().find(|task| task.should_run()) else {
        let last = tasks.first().filter(|task| task.desired == TaskState::Shutdown)?;
        let outdated = !is_current(pass, context, last);
        return Some(if outdated && !context.phase().is_held() {
            SlotProgress::Outdated { disruption: Disruption::NotServing }
        } else {
            SlotProgress::Skipped { has_predecessor: false }
        });
    };
    let serves = tasks.iter().any(|task| task.should_run() && task.is_serving());
    let replaces =
        tasks.iter().any(|task| task.id != newest.id && (task.should_run() || pass.is_alive(task)));
    let tried = is_given_up(pass, context, newest);
    let waits = is_blocked(newest);
    let midway = replaces && is_starting(newest);
    let phase = match serves {
        _ if midway => Disruption::AlreadyReplacing,
        true => Disruption::Serving,
        false => Disruption::NotServing,
    };
    let current = is_current(pass, context, newest);
    if !current && !context.phase().is_held() {
        return Some(SlotProgress::Outdated { disruption: phase });
    }
    if is_misplaced(pass, newest, marks, current) {
        return Some(SlotProgress::Misplaced { disruption: phase });
    }
    if newest.is_serving() || (context.is_member() && newest.status.state == TaskState::Complete) {
        let since = newest.status.applied_at;
        let healthy_at = since.plus(context.update_config().healthy_min());
        if healthy_at > pass.now {
            pass.wake(healthy_at, WakeTarget::Slot(context.service.id, slot));
            return Some(SlotProgress::InProgress { has_predecessor: replaces });
        }
        return Some(if replaces {
            SlotProgress::InProgress { has_predecessor: replaces }
        } else {
            SlotProgress::Stable { since }
        });
    }
    // A drain or rebalance does not wait for a pending task, because moving other tasks may free the resources that the
    // pending task needs. An update does wait.
    Some(if tried || (waits && !context.phase().is_updating()) {
        SlotProgress::Skipped { has_predecessor: replaces }
    } else {
        SlotProgress::InProgress { has_predecessor: replaces }
    })
}

/// Returns `true` if other slots no longer wait for this task. The update of a member does not count the failures of main
/// tasks, so it must not continue after them. When that update is paused, drains continue.
fn is_given_up(pass: &PlanningPass, context: &ServiceContext, task: &Task) -> bool {
    let member_is =
        |phase| !context.phase().is_updating() && group::is_in_update_of_member(pass.tables(), task, phase);
    member_is(|phase| phase == ServicePhase::Paused)
        || (is_ignored_restart(context, task) && !member_is(ServicePhase::is_updating))
}

/// Returns `true` if an update no longer waits for this task to become healthy, because an earlier task of the slot has
/// already ended and was restarted.
///
/// Exception: an update that a user has resumed first waits for the restarted tasks that already exist. If they still
/// fail, the update pauses again without stopping another task.
fn is_ignored_restart(context: &ServiceContext, task: &Task) -> bool {
    let is_retry = context.service.update.as_ref().is_some_and(|update| {
        update.state.is_in_progress() && update.failed == 0 && task.meta.created_at <= update.progress_at
    });
    is_restart(task) && !is_retry
}

/// Returns `true` if the task is starting normally: it is not a restart, and nothing blocks it.
fn is_starting(task: &Task) -> bool {
    task.status.state < TaskState::Running && !is_restart(task) && !is_blocked(task)
}

/// Returns `true` if a slot may need a replacement or have one in progress. This check is cheaper than building
/// `ReplacementProgress`.
pub(crate) fn may_need_replacement(
    pass: &PlanningPass,
    context: &mut ServiceContext,
    marks: &PendingMoves,
) -> bool {
    if pass.tables().member_services(context.service.name()).next().is_some() {
        return true;
    }
    let mut last_wanted = None;
    let tasks = pass.tables().tasks_of_service(context.service.id);
    tasks.into_iter().any(|task| {
        if !task.should_run() {
            // Only the newest task of a slot matters, but checking all tasks is cheaper. A false positive only causes
            // an unnecessary `ReplacementProgress`.
            return task.desired == TaskState::Shutdown
                && context.comparison(task.spec) != SpecComparison::Same;
        }
        let second = last_wanted.replace(task.slot) == Some(task.slot);
        let current =
            context.comparison(task.spec) == SpecComparison::Same || is_current(pass, context, task);
        second || !current || is_misplaced(pass, task, marks, current)
    })
}

/// Returns `true` if the task matches the current spec. If only the placement has changed, it is sufficient that the
/// task's node meets the new constraints. The main task of a group must also have the current members.
pub(crate) fn is_current(pass: &PlanningPass, context: &mut ServiceContext, task: &Task) -> bool {
    let node = task.node.and_then(|node| pass.tables().nodes.get(node));
    context.is_up_to_date(task, node.map(|node| &**node))
        && group::has_current_members(pass.tables(), &context.service, task)
}

pub(crate) fn is_misplaced(pass: &PlanningPass, task: &Task, marks: &PendingMoves, current: bool) -> bool {
    let movable = matches!(task.slot, TaskSlot::Number(_)) && task.main_task().is_none();
    // While an update is paused, the replacement of an outdated task gets the old spec again, including the old
    // placement constraints. An outdated task therefore only moves if its node is draining.
    let marked = current && (marks.unsuitable_node.contains(&task.id) || marks.rebalance.contains(&task.id));
    movable
        && (marked
            || overlap::leaves_dead_engine(pass, task)
            || pass.node_state(task) == TaskNodeState::Draining)
}
