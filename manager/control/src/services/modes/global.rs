//! Global services: runs one task on each eligible node.
//!
//! Pure. Each node is a slot. All nodes are checked when the service changes, and a single node when that node changes.

use model::object::{NodeId, TaskSlot, TaskState};

use super::ModeRules;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, TaskNodeState};
use crate::services::replace::{restart_policy, slot, suspicion};
use crate::services::start::eligibility::{NodeEligibility, node_eligibility};
use crate::services::start::new_task::{self, NewTask};

pub(super) struct Global;

impl ModeRules for Global {
    fn reconcile_slot(&self, pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
        if let TaskSlot::Node(node) = slot {
            reconcile_node(pass, context, node);
        }
        slot::advance(pass, context, slot);
    }
}

/// Creates or stops the task of a global service on one node, depending on the node's eligibility. Not responsible for
/// a task that has ended although it should run: `restart` replaces such a task.
fn reconcile_node(pass: &mut PlanningPass, context: &mut ServiceContext, node: NodeId) {
    let slot = TaskSlot::Node(node);
    let tasks = pass.tasks_of_slot(context.service.id, slot);
    match node_eligibility(pass, context, node) {
        NodeEligibility::Removed => tasks.iter().for_each(|task| pass.stop_and_delete(task.id)),
        NodeEligibility::Ineligible => {
            tasks
                .iter()
                .filter(|task| task.should_run())
                .for_each(|task| suspicion::stop_or_suspect(pass, task));
        }
        NodeEligibility::Paused => {
            let ended = tasks.iter().filter(|task| task.should_run() && task.status.state.is_final());
            ended.for_each(|task| pass.stop(task.id));
        }
        NodeEligibility::Eligible => {
            if tasks.iter().any(|task| task.should_run()) {
                return;
            }
            let begins = tasks.first().is_none_or(|newest| {
                // If the old task was stopped or is about to stop because of its node, and did not end by itself, the
                // node gets a new task regardless of the restart policy.
                let stopped = match newest.status.state {
                    TaskState::Shutdown | TaskState::Orphaned => true,
                    state => !state.is_final(),
                };
                let outdated = !context.phase().is_held()
                    && !context.is_up_to_date(newest, pass.tables().nodes.get(node).map(|node| &**node));
                stopped || outdated || !restart_policy::is_over(context, newest, pass.now)
            });
            if begins {
                let alive = tasks
                    .iter()
                    .any(|task| pass.node_state(task) != TaskNodeState::Unassigned && pass.is_alive(task));
                new_task::create(pass, context, slot, NewTask::current(context, alive));
            }
        }
    }
}
