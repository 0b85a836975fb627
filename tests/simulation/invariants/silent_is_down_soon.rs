//! Invariant: while there is a leader, a failed node is marked down within a guaranteed time, so that its tasks can be
//! replaced on other nodes.

use std::time::Duration;

use model::object::{Node, NodeState};
use model::time::Monotonic;

/// Maximum detection times with the default settings: for the median and for each single failure.
pub const MEDIAN: Duration = Duration::from_millis(1_500);
pub const WORST: Duration = Duration::from_millis(3_000);

/// Checks that a failed node is marked down in time. `silent_since` is when the node could last send a message.
/// `led_since` is when the current, healthy leader was elected. The time limit starts at the later of the two.
pub fn check(node: &Node, silent_since: Monotonic, led_since: Monotonic, now: Monotonic, bound: Duration) {
    let silent = now.since(silent_since.max(led_since));
    let down = node.status.state == NodeState::Down;
    assert!(
        down || silent <= bound,
        "node {} failed {silent:?} ago and is still {}",
        node.id,
        node.status.state
    );
}
