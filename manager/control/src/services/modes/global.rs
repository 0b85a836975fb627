//! Global services: runs one task on each eligible node.
//!
//! Pure. Each node is a slot. All nodes are checked when the service changes, and a single node when that node changes.

use model::object::{Node, NodeAvailability, NodeId, NodeState, ServiceSpec, TaskSlot, TaskState};

use super::ModeRules;
use crate::placement;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{NewTask, PlanningPass, TaskNodeState};
use crate::services::replace::{restart, slot, suspicion};

pub(super) struct Global;

impl ModeRules for Global {
    fn has_slot_per_node(&self) -> bool {
        true
    }

    fn reconcile_slot(&self, pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
        if let TaskSlot::Node(node) = slot {
            reconcile_node(pass, context, node);
        }
        slot::advance(pass, context, slot);
    }
}

/// Whether a node should run a task of a global service or global job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeEligibility {
    /// The node should run a task, and updates replace this task.
    Eligible,
    /// The node is paused. It keeps its task, but gets neither a new task nor an update.
    Paused,
    /// The node must not run a task: it is down or draining, or does not meet the placement constraints or the platform
    /// of the service.
    Ineligible,
    /// The node is no longer in the cluster.
    Removed,
}

pub(crate) fn node_eligibility(
    pass: &PlanningPass,
    context: &ServiceContext,
    node: NodeId,
) -> NodeEligibility {
    match pass.tables().nodes.get(node) {
        None => NodeEligibility::Removed,
        Some(_) if pass.tables().reboot().is_some_and(|reboot| reboot.keeps(node, context.service.id)) => {
            NodeEligibility::Paused
        }
        Some(node) => eligibility_of(context, node),
    }
}

fn eligibility_of(context: &ServiceContext, node: &Node) -> NodeEligibility {
    if !may_run_global_task(node, context.service.spec()) {
        NodeEligibility::Ineligible
    } else if node.spec.availability == NodeAvailability::Pause {
        NodeEligibility::Paused
    } else {
        NodeEligibility::Eligible
    }
}

/// Returns `false` if the node must not run a task of a global service or global job with this spec.
pub fn may_run_global_task(node: &Node, spec: &ServiceSpec) -> bool {
    let is_away = node.status.state == NodeState::Down || node.spec.availability == NodeAvailability::Drain;
    !is_away && placement::fits(node, spec).is_ok()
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
                stopped || outdated || !restart::is_over(context, newest, pass.now)
            });
            if begins {
                let alive = tasks
                    .iter()
                    .any(|task| pass.node_state(task) != TaskNodeState::Unassigned && pass.is_alive(task));
                pass.create(context, slot, NewTask::current(context, alive));
            }
        }
    }
}
