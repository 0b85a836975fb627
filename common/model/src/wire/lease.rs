//! Messages with which a node gets the permission to run a task that must be the only writer of shared data.
//!
//! A node counts `LEASE_TIME` from the moment at which it sends a request. The leader counts `LEASE_TAKEOVER_WAIT` from
//! its response, so the old task is killed before another one starts. Neither side uses a wall clock.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::object::TaskId;

/// Time without a renewal after which a node kills the task.
pub const LEASE_TIME: Duration = Duration::from_secs(20);
/// Time without a renewal after which the leader gives the lease to another task.
pub const LEASE_TAKEOVER_WAIT: Duration = Duration::from_secs(30);
/// Maximum time for a request. A node ignores later responses.
pub const LEASE_REQUEST_WAIT: Duration = Duration::from_secs(4);
/// Maximum size of each message in this module. Larger messages end their stream.
pub const LEASE_MESSAGE_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    pub task: TaskId,
    pub action: LeaseAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseAction {
    Acquire,
    /// The task has a lease that has not expired, possibly from an earlier leader.
    Renew,
    /// The task has ended.
    Release,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseResponse {
    Granted,
    Refused { reason: String },
}
