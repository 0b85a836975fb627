//! Jobs that copy volumes to another node: moves, clones and standby copies.
//!
//! Not here: the rules of these jobs (`manager/state/src/decide/volume_jobs`).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::NodeId;
use crate::time::Timestamp;

/// Label of a volume or a service with the interval at which a standby copy on a second node is updated.
pub const COPY_LABEL: &str = "swarm.copy";
/// Shortest interval of standby copies. A shorter one is invalid.
const COPY_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// A job is stored in the `VolumeCopy` of each volume that it reads. All of them are written together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeJob {
    pub id: u64,
    pub kind: VolumeJobKind,
    pub target: NodeId,
    pub phase: VolumeJobPhase,
    /// Time at which the phase began.
    pub since: Timestamp,
    /// Number of transfers that have begun. Each new leader begins another one.
    pub attempts: u32,
    pub sent_bytes: u64,
    pub total_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeJobKind {
    /// The copy on the target becomes the current one.
    Move,
    /// The target gets an independent volume with this name.
    Clone { name: String },
    /// The target gets a copy that no task uses until a user recovers it.
    Standby,
}

/// ```text
/// Copying ──▶ Stopping ──▶ Stopped ──▶ Done        Only moves stop tasks. A new leader returns to Copying.
///    └─────────────────────────────────▶┘          Each phase can end in Failed.
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeJobPhase {
    Copying,
    /// The tasks that use the volumes must stop, and no other task may start with them.
    Stopping,
    /// No task uses the volumes, and the last changes are copied.
    Stopped,
    Done,
    Failed {
        reason: String,
    },
}

impl VolumeJob {
    pub fn is_active(&self) -> bool {
        self.phase == VolumeJobPhase::Copying || self.excludes_tasks()
    }

    /// Returns `true` if no task may use the volumes of the job.
    pub fn excludes_tasks(&self) -> bool {
        matches!(self.phase, VolumeJobPhase::Stopping | VolumeJobPhase::Stopped)
    }
}

/// Parses the value of `COPY_LABEL`.
pub fn parse_copy_interval(text: &str) -> Option<Duration> {
    humantime::parse_duration(text).ok().filter(|interval| *interval >= COPY_INTERVAL_MIN)
}
