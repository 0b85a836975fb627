//! The pauses between the first health and readiness checks of a task. Pure.

use std::time::Duration;

/// Minimum pause between the first checks of a task.
const FIRST_PAUSE_MIN: Duration = Duration::from_millis(50);

/// Returns the pause until the next check of a task that has been running for `age`, and for which no check has
/// succeeded yet.
pub fn first_pause(age: Duration) -> Duration {
    (age / 4).max(FIRST_PAUSE_MIN)
}
