//! Progress of services and nodes, and how commands show it.
//!
//! The server decides whether a service works (`ServiceVerdict`). `service` displays this verdict and the tasks of the
//! service. `drain` decides which tasks of a drained node have moved, and displays them. `show` prints lines that change
//! in place.
//!
//! Not here: requests to the daemon, waiting, and signals (`command::service`).

pub mod drain;
pub mod service;
pub mod show;

#[cfg(test)]
pub mod fixture;

use model::engine_api::task::Task;
use model::object::TaskState;

/// Maximum number of slots for which the progress display has one line each. For services with more slots, it shows
/// only how many tasks are running.
pub const ROWS_MAX: u64 = 20;

/// Purpose of the command that waits. It decides whether a completed rollback is a success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitPurpose {
    /// The command applies a spec. A rollback is always a failure, because the spec is then not in effect.
    Apply,
    /// The command only changes the number of tasks. It succeeds even if a user has paused the update of the service.
    Scale,
    /// The command returns to an earlier spec, so a completed rollback is a success.
    RollBack,
    /// The command only waits. A rollback is a failure if the managers started it, but not if a user requested it.
    Wait,
    /// The command moves tasks, whichever spec they have. A rollback does not matter.
    Rebalance,
}

/// Returns `true` if the task should run, and is not supposed to stop.
pub fn is_wanted(task: &Task) -> bool {
    task.desired_state <= TaskState::Complete
}
