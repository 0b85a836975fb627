//! Service modes. Each mode defines which slots a service has, in which order they get tasks, and which task replaces
//! which.
//!
//! Pure. The planner and the steps that all modes share (`slot`, `restart`, `update`) use a mode only through
//! `ModeRules`. A new mode is a file in this folder and a line in `rules`.

mod global;
mod global_job;
mod member;
mod replicated;
mod replicated_job;
mod scheduled_job;

use std::collections::BTreeSet;

use model::object::{Service, ServiceMode, TaskSlot, TaskState};

use super::pass::PlanningPass;
use super::pass::context::ServiceContext;
use super::replace::slot;
pub use global::may_run_global_task;
pub(crate) use global::{NodeEligibility, node_eligibility};
pub(crate) use scheduled_job::follow_policy;

/// Rules of one service mode.
pub(crate) trait ModeRules: Sync {
    /// Returns `true` for jobs, whose tasks run to completion. Jobs have no rolling updates, and their tasks leave a
    /// draining node immediately.
    fn runs_to_completion(&self) -> bool {
        false
    }

    /// Returns `true` if the service has one slot per node. The slot of a node is then checked whenever the node
    /// changes.
    fn has_slot_per_node(&self) -> bool {
        false
    }

    /// Returns `true` if running tasks can move to other nodes gradually, for a drain or a rebalance.
    fn moves_tasks(&self) -> bool {
        false
    }

    /// Checks all slots of a service. If the mode starts its tasks step by step, returns the progress object with which
    /// the planner starts the next tasks later.
    fn reconcile(
        &self,
        pass: &mut PlanningPass,
        context: &mut ServiceContext,
    ) -> Option<Box<dyn ModeProgress>> {
        for slot in slots(pass, context) {
            slot::reconcile(pass, context, slot);
        }
        None
    }

    /// Creates, replaces or stops tasks of one slot if necessary. Each implementation calls `slot::advance` for the
    /// steps that all modes share.
    fn reconcile_slot(&self, pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot);

    /// Returns the desired state of tasks that may run: `Running`, or `Complete` for jobs.
    fn desired_state(&self) -> TaskState {
        if self.runs_to_completion() { TaskState::Complete } else { TaskState::Running }
    }
}

/// Progress of one service in a mode that starts its tasks step by step. It is derived from the tasks, so a new leader
/// continues where the previous leader stopped.
pub(crate) trait ModeProgress: Send + Sync {
    /// Updates the progress after the tasks of a slot have changed.
    fn sync(&mut self, pass: &PlanningPass, context: &ServiceContext, slot: TaskSlot);

    /// Starts the next tasks of the service, up to the number that may run at the same time.
    fn advance(&mut self, pass: &mut PlanningPass, context: &ServiceContext);
}

pub(crate) fn rules(service: &Service) -> &'static dyn ModeRules {
    match service.spec().mode {
        _ if service.spec().policy().group.is_member() => &member::Member,
        _ if service.schedule.is_some() => &scheduled_job::ScheduledJob,
        ServiceMode::Replicated { .. } => &replicated::Replicated,
        ServiceMode::Global => &global::Global,
        ServiceMode::ReplicatedJob { .. } => &replicated_job::ReplicatedJob,
        ServiceMode::GlobalJob => &global_job::GlobalJob,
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
