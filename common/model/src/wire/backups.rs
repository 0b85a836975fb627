//! Orders for the backups of volumes.
//!
//! ```text
//! node of the volume ◀── encrypted chunks ──▶ leader ◀──▶ S3, or the node with the folder of the target
//! ```
//!
//! Not here: the content of a backup (`backup::volume_file`).

use serde::{Deserialize, Serialize};

use crate::object::TaskId;
use crate::object::data_stamp::DataStamp;
use crate::object::volume_job::RestoreJob;
use crate::policy::backup::BackupMode;

/// Maximum amount of a backup in one message.
pub const BACKUP_CHUNK_BYTES: usize = 256 << 10;
/// Maximum number of backups in a listing. A listing of a target with more backups fails.
pub const BACKUPS_LISTED_MAX: usize = 100_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupOrder {
    /// Write a backup to a local file. In the mode `Stop`, report `Ready` before the last pass, and wait for `Proceed`.
    /// Report `Ready` when the tasks are no longer affected. Then report the `Size` of the file, and send it.
    Create { backup: String, public_key: String, mode: BackupMode, command: Option<TaskCommand> },
    /// Report the `Key` for `RestoreJob::sealed_key`.
    Key,
    /// Receive a backup, check all of it, and report `Ready`. After `Proceed`, replace the content of the volumes. With a
    /// command, `Proceed` first starts the command, and a second `Ready` follows when its task has written the new content.
    Restore { job: RestoreJob, volumes: Vec<RestoredVolume>, command: Option<TaskCommand> },
    /// Prepare empty content for these volumes, and report `Ready`. After `Proceed`, replace their content.
    Empty { volumes: Vec<RestoredVolume> },
    /// Access the folder of a target.
    Folder { path: String, action: FolderAction },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredVolume {
    pub name: String,
    /// Name of a new volume that keeps the previous content. With `None`, the restore fails unless the volume is empty.
    pub kept_as: Option<String>,
    /// The stamp (identity and generation) that the volume gets when its files are restored.
    pub stamp: DataStamp,
    /// The sandboxed stack whose tasks may mount the volume, if the restore creates it.
    pub owner: Option<String>,
    /// For a dump: the path at which the task of the command writes the new content.
    pub imported_at: Option<String>,
}

/// A shell command for the container of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskCommand {
    pub task: TaskId,
    pub line: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FolderAction {
    /// Report each backup whose name has this prefix as `Stored`.
    List {
        prefix: String,
    },
    /// Report `Ready` if there is enough space, and receive a backup. It gets its name when it is complete.
    Write {
        backup: String,
        size_bytes: u64,
    },
    Read {
        backup: String,
        offset: u64,
        length: u64,
    },
    Delete {
        backup: String,
    },
}
