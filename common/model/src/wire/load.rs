//! Load of a node and its tasks. Each node sends it to the leader at a fixed interval, on its session.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::codec::is_default;
use super::evidence::NodeEvidence;
use crate::object::{ServiceId, TaskId};
use crate::time::Timestamp;

/// Load of a node and of its running tasks, measured since the last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    pub node: LoadSample,
    /// Running tasks, ordered by ID. At most `LOAD_REPORT_TASKS_MAX`.
    pub tasks: Vec<(TaskId, LoadSample)>,
    /// The node's wall clock when it sent the report. The leader compares it with its own clock.
    pub sent_at: Timestamp,
    /// Used space on the fullest disk with data of the node or its engine, in thousandths. 0 if it is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disk_permille: u16,
    /// At most `LOAD_REPORT_TASKS_MAX`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub requests: Vec<RequestSample>,
    /// At most `LOAD_REPORT_TASKS_MAX`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exclusions: Vec<TaskExclusion>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub evidence: NodeEvidence,
}

/// A port of a task that a node has excluded from its traffic, and that has not worked since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskExclusion {
    pub task: TaskId,
    pub port: u16,
    pub cause: ExclusionCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExclusionCause {
    Refusals,
    /// Responses with a status of 500 or more, and missing responses.
    HttpErrors,
}

impl fmt::Display for TaskExclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failure = match self.cause {
            ExclusionCause::Refusals => "refuses connections",
            ExclusionCause::HttpErrors => "fails HTTP requests",
        };
        write!(f, "port {} {failure}", self.port)
    }
}

/// The HTTP requests for one version of a service that have arrived on the node during the interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestSample {
    pub service: ServiceId,
    /// `None` for responses of the node itself.
    pub version: Option<u64>,
    pub requests: u64,
    /// Number of responses with the status 3xx.
    pub redirects: u64,
    /// Number of responses with the status 4xx.
    pub client_errors: u64,
    /// Number of responses with a status of 500 or more.
    pub errors: u64,
    /// Sum of the times until the responses have begun.
    pub time_us: u64,
}

/// Measurements of one interval. A value is `None` if the node cannot measure it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadSample {
    /// Used processor time in thousandths of a processor.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cpu_millis: Option<u32>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub memory_kib: Option<u32>,
    /// Bytes per second that were received from the network. `sent_rate` counts the bytes that were sent to it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub received_rate: Option<u32>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub sent_rate: Option<u32>,
    /// Connections through the routing mesh to the task, or to all tasks of the node, that are open at the end of the
    /// interval.
    #[serde(default, skip_serializing_if = "is_default")]
    pub open_connections: u32,
    /// Connections that were accepted during the interval.
    #[serde(default, skip_serializing_if = "is_default")]
    pub new_connections: u32,
    /// Connection attempts that the task refused during the interval. For a node: connections that arrived there and
    /// that no task of the cluster accepted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failed_connections: u32,
    /// Mean time from the arrival of a connection until the first byte of the response, in microseconds. `None`
    /// without a response in the interval.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first_byte_us: Option<u32>,
}
