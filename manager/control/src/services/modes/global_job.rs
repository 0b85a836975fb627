//! Global jobs: runs one task to completion on each eligible node. A node that joins gets its own task.
//!
//! Pure. As with replicated jobs, only tasks of the current run count.

use std::sync::Arc;

use model::object::{NodeId, Task, TaskSlot, TaskState};

use super::ModeRules;
use super::replicated_job::{of_current_run, stop_earlier_runs};
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::replace::{restart_policy, slot};
use crate::services::start::eligibility::{NodeEligibility, node_eligibility};
use crate::services::start::new_task::{self, NewTask};

pub(super) struct GlobalJob;

impl ModeRules for GlobalJob {
    fn reconcile_slot(&self, pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
        if let TaskSlot::Node(node) = slot {
            reconcile_node(pass, context, node);
        }
        slot::advance(pass, context, slot);
    }
}

/// Creates or stops the task of a global job on one node, depending on the node's eligibility.
fn reconcile_node(pass: &mut PlanningPass, context: &mut ServiceContext, node: NodeId) {
    let slot = TaskSlot::Node(node);
    stop_earlier_runs(pass, context, slot);
    let tasks = pass.tasks_of_slot(context.service.id, slot);
    let alive = tasks.iter().any(|task| pass.is_alive(task));
    let ready = pass.tables().is_ready(node);
    match node_eligibility(pass, context, node) {
        NodeEligibility::Removed => tasks.iter().for_each(|task| pass.stop_and_delete(task.id)),
        NodeEligibility::Ineligible => {
            for task in tasks.iter().filter(|task| task.should_run() && !task.status.state.is_final()) {
                if !slot::job_awaits_node(pass, context, task) {
                    pass.stop(task.id);
                }
            }
        }
        NodeEligibility::Paused => {}
        NodeEligibility::Eligible => {
            let tasks = of_current_run(context, tasks);
            let done = tasks.iter().any(|task| task.status.state == TaskState::Complete);
            let wanted = tasks.iter().any(|task| task.should_run());
            // Returns `true` if the task was stopped or is about to stop because of its node, and did not end by
            // itself. The node then gets a new task regardless of the restart policy.
            let stopped = |task: &Arc<Task>| match task.status.state {
                TaskState::Shutdown | TaskState::Orphaned => true,
                state => !state.is_final(),
            };
            let again = tasks
                .first()
                .is_none_or(|last| stopped(last) || !restart_policy::is_over(context, last, pass.now));
            if ready && !done && !wanted && again && !context.service.is_halted {
                new_task::create(pass, context, slot, NewTask::current(context, alive));
            }
        }
    }
}
