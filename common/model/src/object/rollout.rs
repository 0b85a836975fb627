//! Progress of a canary or blue-green rollout, and the division of the traffic that results from it. Pure.
//!
//! Not here: the settings (`policy::rollout`).

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// State of a rollout. It outlives a change of the spec, so that the leader can decide which task of each slot stays.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutStatus {
    /// Number of the spec of the old tasks.
    pub old_version: u64,
    pub split: TrafficSplit,
    pub phase: RolloutPhase,
    /// Start of the phase.
    pub since: Timestamp,
    /// What happens in this phase, and why it has begun.
    pub message: String,
    /// The latest stored result of each gate, with its numbers.
    pub gates: Vec<String>,
    /// `true` if the new tasks exceed the limit of a gate, with too few samples to withdraw them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_worse: bool,
    /// Numbers of the old and of the new tasks that have ended during the rollout.
    pub ended_old: u64,
    pub ended_new: u64,
}

/// ```text
/// Planned ─▶ Starting ─▶ Step(0) ─▶ Step(1) … ─┬▶ Expanding ─▶ Keeping ─┬▶ Finishing
///               ▲           └─▶ Failed         └─ without a keep time ──┘
///               └─ if paused ─────┴─▶ rollback
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutPhase {
    /// No new task exists. The free capacity has not been checked yet, or is not sufficient.
    Planned,
    /// The first new tasks start, without traffic.
    Starting,
    /// The new tasks receive the share of the step with this index.
    Step(u32),
    /// The new tasks receive no traffic for this reason, and the leader is about to roll the service back.
    Failed(String),
    /// All other slots get a new task next to the old one.
    Expanding,
    /// The new tasks receive all traffic, and the old tasks still run.
    Keeping,
    /// A rolling update replaces the remaining old tasks.
    Finishing,
}

/// Divides new connections and requests between the old and the new tasks of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficSplit {
    /// Tasks are new if their spec has this number or a higher one.
    pub new_version: u64,
    /// Share of the new tasks.
    pub percent: u8,
}

impl RolloutStatus {
    /// Returns a status without results of gates, and without ended tasks.
    pub fn new(old_version: u64, split: TrafficSplit, phase: RolloutPhase, since: Timestamp) -> Self {
        let (message, gates) = Default::default();
        Self { old_version, split, phase, since, message, gates, is_worse: false, ended_old: 0, ended_new: 0 }
    }

    /// Returns `true` if a slot can have an old and a new task, and neither replaces the other.
    pub fn keeps_old_tasks(&self) -> bool {
        self.phase != RolloutPhase::Finishing
    }

    pub fn active_split(&self) -> Option<TrafficSplit> {
        self.keeps_old_tasks().then_some(self.split)
    }

    /// Returns `true` if a user can end the current phase.
    pub fn can_promote(&self) -> bool {
        matches!(self.phase, RolloutPhase::Step(_) | RolloutPhase::Keeping)
    }
}

impl TrafficSplit {
    pub fn is_new(self, version: u64) -> bool {
        version >= self.new_version
    }

    /// Returns `true` if tasks of this version receive a share of the traffic.
    pub fn has_share(self, version: u64) -> bool {
        if self.is_new(version) { self.percent > 0 } else { self.percent < 100 }
    }

    /// Returns `true` if a connection with this random number belongs to tasks of this version.
    pub fn selects(self, number: u64, version: u64) -> bool {
        self.is_new(version) == (number % 100 < u64::from(self.percent))
    }
}
