//! Jobs that copy volumes to another place: moves, clones, standby copies, backups and restores.
//!
//! Not here: the rules of these jobs (`manager/control/src/volumes`).

use serde::{Deserialize, Serialize};

use super::data_stamp::StampChange;
use super::{NodeId, ObjectMeta, VolumeCopyId, VolumeJobId};
use crate::policy::backup::BackupMode;
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// A job exists as long as it is the last job of one of its copies (`VolumeCopy::job`), so that users can see its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeJob {
    pub id: VolumeJobId,
    pub meta: ObjectMeta,
    /// The copies that the job reads or restores, sorted by name. All of them are on the same node.
    pub copies: Vec<VolumeCopyId>,
    pub kind: VolumeJobKind,
    /// The node that receives the volumes. For a backup, the node that stores them.
    pub target: NodeId,
    pub phase: VolumeJobPhase,
    /// Time at which the phase began.
    pub since: Timestamp,
    /// Number of transfers that have begun. Each new leader begins another one.
    pub attempts: u32,
    pub sent_bytes: u64,
    pub total_bytes: u64,
    /// First of the three generations that the current transfer or restore has reserved. 0 until it begins, and for backups.
    #[serde(default, skip_serializing_if = "is_default")]
    pub generation: u64,
    /// Last output of a command that has failed. It can contain secrets, so viewers and logs do not get it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub output: String,
    /// Set if this move returns the volumes of another move.
    #[serde(default, skip_serializing_if = "is_default")]
    pub undoes: Option<UndoneMove>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoneMove {
    pub job: VolumeJobId,
    /// Why a task could not start on the target.
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeJobKind {
    /// The copy on the target becomes the current one.
    Move,
    /// The target gets an independent volume with this name.
    Clone {
        name: String,
    },
    /// The target gets a copy that no task uses until a user recovers it.
    Standby,
    /// Only a scheduled backup deletes old backups afterwards.
    Backup {
        target: String,
        mode: BackupMode,
        is_scheduled: bool,
    },
    Restore(RestoreJob),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreJob {
    pub target: String,
    /// Text of a `BackupName`.
    pub backup: String,
    pub size_bytes: u64,
    /// The key of this one backup, encrypted with a key that only exists in the memory of the node's daemon.
    #[serde(with = "serde_bytes")]
    pub sealed_key: Vec<u8>,
    /// `true` if the backup may contain devices and programs that gain privileges.
    pub allows_privileged_files: bool,
    /// `true` if the node has lost the data. The restored data then counts as other data, so that it does not replace a
    /// standby copy, which can be newer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replaces_lost_data: bool,
    /// Names of the outdated volumes that keep the previous content. Set before the data changes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kept: Vec<String>,
    /// For a service with a primary task: the copies of the other members. They are emptied, and get the data from the
    /// restored member.
    #[serde(default, skip_serializing_if = "is_default")]
    pub members: Vec<VolumeCopyId>,
    /// The copies of members on lost nodes. They become outdated.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost_members: Vec<VolumeCopyId>,
}

/// Results of backups and restores. They outlive the job, which the next job replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    /// Start of the last complete backup.
    pub last_at: Option<Timestamp>,
    /// Name of the target that has received the last complete backup.
    pub last_target: Option<String>,
    /// Set if the last backup has failed.
    pub failure: Option<JobFailure>,
    /// Set if the last restore has failed.
    pub restore_failure: Option<JobFailure>,
    /// The backup with which the last restore has replaced the data. It stays usable until the data has a backup of its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restored_from: Option<RestoreOrigin>,
    /// For a service with a primary task: the history ID in the names of its backups, which all members share.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shared_history: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrigin {
    pub target: String,
    /// Text of a `BackupName`.
    pub backup: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobFailure {
    /// Times of the first and of the last one of consecutive failures.
    pub first_at: Timestamp,
    pub last_at: Timestamp,
    pub reason: String,
    /// See `VolumeJob::output`.
    pub output: String,
}

/// ```text
/// Copying ──▶ Stopping ──▶ Stopped ──▶ Finishing ──▶ Done      Jobs skip the phases that they do not need. A new leader
///                                                              returns to Copying. Each phase can end in Failed.
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeJobPhase {
    Copying,
    /// The tasks that use the volumes must stop, and no other task may start with them.
    Stopping,
    /// No task uses the volumes, and the last changes are copied.
    Stopped,
    /// A backup is compressed and uploaded, or a dump is imported. Tasks can run. An import precedes `Stopping`.
    Finishing,
    Done,
    Failed {
        reason: String,
    },
}

impl VolumeJobKind {
    /// Returns the name of the target of a backup or a restore.
    pub fn backup_target(&self) -> Option<&str> {
        match self {
            Self::Backup { target, .. } | Self::Restore(RestoreJob { target, .. }) => Some(target),
            Self::Move | Self::Clone { .. } | Self::Standby => None,
        }
    }
}

impl VolumeJob {
    /// Returns the history and the identity of data that begins with this job, such as a clone.
    pub fn new_history(&self) -> u64 {
        self.id.0 as u64
    }

    pub fn is_active(&self) -> bool {
        matches!(self.phase, VolumeJobPhase::Copying | VolumeJobPhase::Finishing) || self.excludes_tasks()
    }

    /// Returns the failures up to this job, which has ended at the time `at`, or `None` if it has succeeded.
    pub fn failure(&self, before: Option<&JobFailure>, at: Timestamp) -> Option<JobFailure> {
        let VolumeJobPhase::Failed { reason } = &self.phase else { return None };
        let first_at = before.map_or(at, |before| before.first_at);
        Some(JobFailure { first_at, last_at: at, reason: reason.clone(), output: self.output.clone() })
    }

    /// Returns the new stamps of the source and of the target. The side on which the data continues gets the higher generation.
    pub fn stamp_changes(&self) -> (Option<StampChange>, StampChange) {
        let left_behind = StampChange { generation: self.generation, is_retired: true };
        let continued = StampChange { generation: self.generation.saturating_add(1), is_retired: false };
        match self.kind {
            VolumeJobKind::Move => (Some(left_behind), continued),
            VolumeJobKind::Standby => (Some(continued), left_behind),
            VolumeJobKind::Clone { .. } | VolumeJobKind::Restore(_) | VolumeJobKind::Backup { .. } => {
                (None, continued)
            }
        }
    }

    /// Returns `true` if no task may use the volumes of the job.
    pub fn excludes_tasks(&self) -> bool {
        matches!(self.phase, VolumeJobPhase::Stopping | VolumeJobPhase::Stopped)
    }
}
