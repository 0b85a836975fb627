//! `/swarm/x/volumes`, an extension to Docker's API: which node has the data of volumes and folders.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::document::document;
use crate::object::NodeState;
use crate::object::sensitive::Sensitive;
use crate::object::words::words;

document! {
    /// The data of a volume or folder on one node, as returned by `GET /swarm/x/volumes`.
    pub struct VolumeCopySummary {
        always:
        /// Name of the volume, or path of the folder.
        pub name: String,
        /// `volume`, `folder`, `anonymous` for the unnamed volumes of a slot, or `project` for project files that a task has changed.
        pub kind: String,
        #[serde(rename = "NodeID")]
        pub node_id: String,
        pub hostname: String,
        pub node_state: VolumeNodeState,
        /// Slots whose tasks have used this copy, such as `shop_db.1`.
        pub used_by: Vec<String>,
        /// `true` if no task uses this copy any more, because the service has continued without it.
        pub outdated: bool,

        when_set:
        /// Slots whose tasks should run, and can only run with this copy.
        pub bound: Vec<String>,
        /// Slots whose tasks should run, and may start on another node without this copy.
        pub unbound: Vec<String>,
        /// `true` for an outdated copy that the label `swarm.copy` has created.
        pub standby: bool,
        /// Time of the data in an outdated copy, if it is known.
        pub copied_at: String,
        /// Names of the anonymous volumes, by their path in the container.
        pub anonymous_volumes: BTreeMap<String, String>,
        /// Containers outside of Swarm that can write to the data of running tasks.
        pub foreign_writers: Vec<String>,
        /// Disk usage. Only set with `?size=true`, for volumes whose node responds in time.
        pub size_bytes: Option<u64>,
        /// The current or the last job that reads this copy.
        pub job: Option<VolumeJobStatus>,
        /// Start of the last complete backup.
        pub last_backup_at: String,
        /// Why the last backup has failed.
        pub backup_error: String,
    }

    /// Response of a request that starts a job.
    pub struct VolumeJobStarted {
        always:
        #[serde(rename = "ID")]
        pub id: String,
    }

    /// Status of a job that copies volumes, as returned by `GET /swarm/x/volumes/jobs/{id}`.
    pub struct VolumeJobStatus {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub kind: VolumeOperation,
        pub phase: VolumeOperationPhase,
        pub volumes: Vec<String>,
        /// Hostname of the target node, or name of the backup target.
        pub target: String,
        pub sent_bytes: u64,
        pub total_bytes: u64,

        when_set:
        pub error: String,
        /// Last output of a command that has failed. Hidden from viewers.
        pub output: String,
        /// After a move: the tasks that are not running yet, such as `shop_db.1: preparing`.
        pub starting: Vec<String>,
        /// `true` if one of these tasks cannot start or has failed.
        pub blocked: bool,
        /// For a restore: the outdated volumes that keep the previous content.
        pub kept: Vec<String>,
        /// After a restore: the tasks that also need other data of a lost node, with the reason.
        pub waiting: Vec<String>,
    }

    /// Body of all requests `POST /swarm/x/volumes/…`.
    pub struct VolumeRequest {
        always:
        /// Name of the volume, or absolute path of the folder.
        pub name: String,

        when_set:
        /// Name or ID of the node whose copy to recover, remove, move or clone.
        pub node: String,
        /// Name or ID of the target node of a move or a clone.
        pub to: String,
        /// Confirms that no task runs any more on the node whose copy a recovery or a restore replaces.
        pub node_is_off: bool,
        /// Name of a clone.
        pub new_name: String,
        /// Name of the target of a backup or a restore, if it differs from the label.
        pub target: String,
        /// Mode of a backup, if it differs from the label.
        pub mode: String,
        /// Name of the backup to restore.
        pub backup: String,
        /// Key of the backup to restore, in Base64. The client decrypts it from `StoredBackup::header`.
        pub file_key: Option<Sensitive>,
        /// Permits a restore of devices and of programs that gain privileges.
        pub allow_privileged_files: bool,
    }

    /// A backup, as returned by `GET /swarm/x/volumes/backups` and `POST /swarm/x/volumes/restore/prepare`.
    pub struct StoredBackup {
        always:
        pub name: String,
        pub target: String,
        pub volumes: Vec<String>,
        pub created_at: String,
        pub size_bytes: u64,

        when_set:
        /// The first bytes of the backup in Base64. Only set when a restore is prepared.
        pub header: String,
    }

    /// A place for backups in `/swarm/x/volumes/targets`: either a folder on a node, or a bucket.
    pub struct BackupTargetSpec {
        always:
        pub name: String,
        pub public_key: String,
        /// Number of days for which each backup is kept regardless of the labels.
        pub keep_days: u32,

        when_set:
        /// Name or ID of the node with the folder.
        pub node: String,
        pub folder: String,
        #[serde(rename = "URL")]
        pub url: String,
        pub region: String,
        /// Responses contain neither this key nor the secret key.
        pub access_key: String,
        pub secret_key: Option<Sensitive>,
        /// Key for the backups of the cluster, which the client derives from the private key. Responses do not contain it.
        pub cluster_key: Option<Sensitive>,
        /// Schedule for the backups of the cluster, in the syntax of cron.
        pub cluster_schedule: String,
        /// In responses: the time of the last backup of the cluster.
        pub last_cluster_backup_at: String,
    }
}

/// Kind of a volume job, without the parameters that the store keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeOperation {
    #[default]
    Move,
    Clone,
    Standby,
    Backup,
    Restore,
}

words!(
    VolumeOperation,
    "kind of volume job",
    "move, clone, standby, backup or restore",
    Move = "move",
    Clone = "clone",
    Standby = "standby",
    Backup = "backup",
    Restore = "restore"
);

/// Phase of a volume job, without the reason of a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeOperationPhase {
    #[default]
    Copying,
    Stopping,
    Stopped,
    Finishing,
    Done,
    Failed,
}

words!(
    VolumeOperationPhase,
    "phase of a volume job",
    "copying, stopping, stopped, finishing, done or failed",
    Copying = "copying",
    Stopping = "stopping",
    Stopped = "stopped",
    Finishing = "finishing",
    Done = "done",
    Failed = "failed"
);

/// State of the node that has a copy. A copy remains listed after its node was removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeNodeState {
    #[default]
    Unknown,
    Down,
    Ready,
    Disconnected,
    Removed,
}

words!(
    VolumeNodeState,
    "node state",
    "unknown, down, ready, disconnected or removed",
    Unknown = "unknown",
    Down = "down",
    Ready = "ready",
    Disconnected = "disconnected",
    Removed = "removed"
);

impl From<NodeState> for VolumeNodeState {
    fn from(state: NodeState) -> Self {
        match state {
            NodeState::Unknown => Self::Unknown,
            NodeState::Down => Self::Down,
            NodeState::Ready => Self::Ready,
            NodeState::Disconnected => Self::Disconnected,
        }
    }
}
