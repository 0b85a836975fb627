//! Which nodes should run a task of a global service or of a global job.

use model::object::{Node, NodeAvailability, NodeId, NodeState, ServiceSpec};

use crate::placement;
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;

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
