//! `/swarm/x/history`, an extension to Docker's API: the load of a service or node during the last week.
//!
//! All times are seconds since 1970.

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UsageHistory {
    /// Name of the service, or hostname of the node.
    pub name: String,
    /// Start of the first interval.
    pub start: u64,
    /// Length of each interval. It grows with the requested period.
    pub step_seconds: u64,
    /// Consecutive intervals, oldest first. The last interval is in progress. `None` if nothing was recorded.
    pub points: Vec<Option<UsagePoint>>,
    /// Oldest first.
    pub marks: Vec<UsageMark>,
}

/// Counts and mean values of one interval. A value is `None` if it was not measured.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UsagePoint {
    /// HTTP requests through the routes of a service.
    pub requests: u64,
    pub requests_per_second: f64,
    /// Responses with a status of 500 or more.
    pub errors: u64,
    pub response_ms: Option<f64>,
    pub cpus: Option<f64>,
    pub memory_bytes: Option<f64>,
    pub restarts: u64,
    /// Used space on the fullest disk of a node.
    pub disk_percent: Option<f64>,
}

/// A release or a problem. Managers also store this type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UsageMark {
    pub start: u64,
    /// When the leader has last observed the problem, or has recorded the release.
    pub end: u64,
    /// Type of the problem, such as `node-down`. `None` for a release.
    pub problem: Option<String>,
    pub text: String,
}

impl UsageHistory {
    /// Returns the start of the interval with this index.
    pub fn start_of(&self, index: usize) -> u64 {
        self.start.saturating_add(self.step_seconds.saturating_mul(index as u64))
    }

    /// Returns one value for each interval.
    pub fn values(&self, read: fn(&UsagePoint) -> Option<f64>) -> Vec<Option<f64>> {
        self.points.iter().map(|point| point.as_ref().and_then(read)).collect()
    }

    pub fn total(&self, read: fn(&UsagePoint) -> u64) -> u64 {
        self.points.iter().flatten().map(read).fold(0, u64::saturating_add)
    }
}

pub fn to_seconds(time: Timestamp) -> u64 {
    time.0 / 1_000_000_000
}

pub fn from_seconds(seconds: u64) -> Timestamp {
    Timestamp(seconds.saturating_mul(1_000_000_000))
}
