//! Connections and bytes of each task, as the load reports need them.
//!
//! Pure. `traffic::stats` counts them.

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::TaskId;
use model::wire::load::TaskExclusion;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshTraffic {
    pub tasks: BTreeMap<TaskId, TaskTraffic>,
    /// Connections that arrived on this node and that no task accepted.
    pub failures: u64,
    #[serde(default)]
    pub exclusions: Vec<TaskExclusion>,
    /// Only contains tasks of this node.
    pub refusing: BTreeMap<TaskId, Vec<RefusingPort>>,
}

/// A port of a task on which all connections have failed for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusingPort {
    pub port: u16,
    /// Time since the last failure.
    pub age: Duration,
}

/// Connections and bytes of a task, in total or in an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTraffic {
    /// Connections that were open when the counters were read.
    pub open: u64,
    pub accepted: u64,
    /// Failed attempts to connect to the task, for example because the task was not ready. The mesh then tries another
    /// task.
    pub refused: u64,
    pub bytes_to_task: u64,
    pub bytes_from_task: u64,
    /// Connections on which the task has sent its first byte.
    pub responses: u64,
    /// Sum of the response times of the connections in `responses`, in microseconds. A response time begins when the
    /// connection arrives, and ends with the first byte from the task.
    pub response_us: u64,
}

impl TaskTraffic {
    pub fn add(&mut self, other: &Self) {
        *self = self.merge(other, u64::saturating_add);
        self.open = self.open.saturating_add(other.open);
    }

    /// Returns the traffic of a task since `before`, an earlier measurement of the same task.
    ///
    /// The counters of an idle task can be removed in between, and start at zero again. A counter that is lower than in
    /// `before` therefore contains only new traffic, and is returned unchanged.
    pub fn since(&self, before: &Self) -> Self {
        self.merge(before, |now, before| now.checked_sub(before).unwrap_or(now))
    }

    /// Combines each counter with the same counter of `other`. Keeps `open`, which is not a counter but a current
    /// value.
    fn merge(&self, other: &Self, join: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            open: self.open,
            accepted: join(self.accepted, other.accepted),
            refused: join(self.refused, other.refused),
            bytes_to_task: join(self.bytes_to_task, other.bytes_to_task),
            bytes_from_task: join(self.bytes_from_task, other.bytes_from_task),
            responses: join(self.responses, other.responses),
            response_us: join(self.response_us, other.response_us),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_of_an_interval_is_the_difference_unless_the_counters_are_new() {
        let before = TaskTraffic { open: 5, accepted: 10, bytes_to_task: 100, ..TaskTraffic::default() };
        let later = TaskTraffic { open: 2, accepted: 14, bytes_to_task: 100, ..before };
        assert_eq!(later.since(&before), TaskTraffic { open: 2, accepted: 4, ..TaskTraffic::default() });
        let new = TaskTraffic { open: 1, accepted: 3, bytes_to_task: 7, ..TaskTraffic::default() };
        assert_eq!(new.since(&before), new);
    }
}
