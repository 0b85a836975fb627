//! Service modes. Each mode defines which slots a service has, in which order they get tasks, and which task replaces
//! which.
//!
//! Pure. A new mode is a file in this folder, and a variant of `SlotMode`.

mod global;
mod global_job;
mod member;
mod replicated;
mod replicated_job;
mod scheduled_job;

use std::collections::BTreeSet;

use model::object::TaskSlot;

use super::pass::PlanningPass;
use super::pass::context::ServiceContext;
use super::replace::slot;
use super::spec::mode::SlotMode;
use crate::services::progress::proof;
use crate::services::replace::{reap, suspicion};
pub(crate) use scheduled_job::follow_policy;

/// Rules of one service mode.
pub(crate) trait ModeRules: Sync {
    /// Checks all slots of a service. If the mode starts its tasks step by step, returns the progress object with which
    /// the planner starts the next tasks later.
    fn reconcile(
        &self,
        pass: &mut PlanningPass,
        context: &mut ServiceContext,
    ) -> Option<Box<dyn ModeProgress>> {
        for slot in slots(pass, context) {
            check_slot(pass, context, slot);
        }
        None
    }

    /// Creates, replaces or stops tasks of one slot if necessary. Each implementation calls `slot::advance` for the
    /// steps that all modes share.
    fn reconcile_slot(&self, pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot);
}

/// Progress of one service in a mode that starts its tasks step by step. It is derived from the tasks, so a new leader
/// continues where the previous leader stopped.
pub(crate) trait ModeProgress: Send + Sync {
    /// Updates the progress after the tasks of a slot have changed.
    fn sync(&mut self, pass: &PlanningPass, context: &ServiceContext, slot: TaskSlot);

    /// Starts the next tasks of the service, up to the number that may run at the same time.
    fn advance(&mut self, pass: &mut PlanningPass, context: &ServiceContext);
}

pub(crate) fn rules(mode: SlotMode) -> &'static dyn ModeRules {
    match mode {
        SlotMode::Replicated => &replicated::Replicated,
        SlotMode::Global => &global::Global,
        SlotMode::ReplicatedJob => &replicated_job::ReplicatedJob,
        SlotMode::GlobalJob => &global_job::GlobalJob,
        SlotMode::ScheduledJob => &scheduled_job::ScheduledJob,
        SlotMode::Member => &member::Member,
    }
}

/// Returns all slots of a service that have tasks. If the mode has one slot per node, also returns the slots of nodes
/// without a task.
pub(crate) fn slots(pass: &PlanningPass, context: &ServiceContext) -> BTreeSet<TaskSlot> {
    let tables = pass.tables();
    let mut slots: BTreeSet<_> = tables.tasks_of_service(context.service.id).map(|task| task.slot).collect();
    if context.mode().has_slot_per_node() {
        slots.extend(tables.nodes.iter().map(|node| TaskSlot::Node(node.id)));
    }
    slots
}

/// Starts, restarts, stops and deletes tasks of one slot as necessary. A second call without new events changes
/// nothing.
pub(crate) fn check_slot(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
    slot::end_tasks_on_removed_nodes(pass, context, slot);
    if context.service.removed {
        for task in pass.tasks_of_slot(context.service.id, slot) {
            pass.stop_and_delete(task.id);
        }
        reap::slot(pass, context, slot);
        return;
    }
    suspicion::resolve(pass, context, slot);
    rules(context.mode()).reconcile_slot(pass, context, slot);
    proof::adopt_exposed_port(pass, context, slot);
}
