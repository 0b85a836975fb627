//! The desired state of a task, which the agent sends to the task's runner, and functions that wait until it changes.

use std::sync::Arc;

use model::object::TaskState;
use model::wire::assignment::{AssignedSpec, AssignedTask};
use tokio::sync::watch;

use crate::payloads::TaskPayloads;

/// Desired state of a task and everything that its runner needs to reach it. The agent sends a new value when an
/// assignment changes.
#[derive(Clone, Debug)]
pub struct DesiredTask {
    pub assigned: AssignedTask,
    pub spec: Arc<AssignedSpec>,
    /// The task was restored from disk and needs registry credentials, which are never stored there.
    pub lacks_credentials: bool,
    pub is_unassigned: bool,
    /// Secrets, configs and registry credentials of the task that this node has received.
    pub payloads: TaskPayloads,
}

impl DesiredTask {
    pub fn is_same(&self, other: &DesiredTask) -> bool {
        self.intent() == other.intent()
            && self.assigned.data == other.assigned.data
            && self.lacks_credentials == other.lacks_credentials
            && Arc::ptr_eq(&self.spec, &other.spec)
            && self.payloads == other.payloads
    }

    pub fn must_end(&self) -> bool {
        self.is_unassigned || self.assigned.desired >= TaskState::Shutdown
    }

    /// Returns the desired state of the task, and `true` if the task was unassigned from this node. When either value
    /// changes, a waiting runner decides again which step is next.
    pub fn intent(&self) -> (TaskState, bool) {
        (self.assigned.desired, self.is_unassigned)
    }
}

/// Waits until the desired state of the task differs from `intent`, or the task is unassigned from this node.
pub async fn intent_changed(orders: &mut watch::Receiver<DesiredTask>, intent: (TaskState, bool)) {
    let _ = orders.wait_for(|order| order.intent() != intent).await;
}

/// Waits until the task must be stopped or removed.
pub async fn end_ordered(orders: &mut watch::Receiver<DesiredTask>) {
    let _ = orders.wait_for(DesiredTask::must_end).await;
}

/// Waits until the task is unassigned, or its desired state differs from `intent`, or its secrets, configs or registry
/// credentials differ from `payloads`.
pub async fn intent_or_payloads_changed(
    orders: &mut watch::Receiver<DesiredTask>,
    intent: (TaskState, bool),
    payloads: &TaskPayloads,
) {
    let _ = orders.wait_for(|order| order.intent() != intent || order.payloads != *payloads).await;
}
