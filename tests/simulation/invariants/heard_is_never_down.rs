//! Invariant: a node is never marked down while the leader receives messages from it, or if it had no fault. Otherwise,
//! the planner would replace tasks that are still running.

use std::time::Duration;

use model::object::{Node, NodeState};
use model::time::Monotonic;

/// Actual situation of a node, regardless of what other nodes assume.
#[derive(Clone, Copy, Debug)]
pub struct ActualNodeState {
    /// Time since which the node has been running without any fault or network failure, or `None` if there currently is
    /// one.
    pub well_since: Option<Monotonic>,
    /// Time at which the leader had last received a message when it decided, or `None` without a session.
    pub heard_at: Option<Monotonic>,
}

/// Maximum time between the end of a fault and the moment when other nodes know that it has ended.
const FAULT_END_DETECTION_MAX: Duration = Duration::from_secs(5);

/// Checks a node that was just marked down by a decision of the time `decided_at`.
pub fn check(node: &Node, truth: ActualNodeState, answer: Duration, decided_at: Monotonic) {
    assert_eq!(node.status.state, NodeState::Down);
    if let Some(heard_at) = truth.heard_at {
        let silent = decided_at.since(heard_at);
        assert!(silent >= answer, "node {} was marked down only {silent:?} after its last message", node.id);
    }
    if let Some(well_since) = truth.well_since {
        let well = decided_at.since(well_since);
        assert!(
            well < FAULT_END_DETECTION_MAX,
            "node {} was marked down although it had been healthy for {well:?}",
            node.id
        );
    }
}
