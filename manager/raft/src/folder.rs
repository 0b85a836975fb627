//! Location of the Raft data on disk, and checks that this manager can safely continue with it.
//!
//! Each Raft ID belongs to one log, forever. A member that returns without its log has lost the record of its votes and
//! acknowledged entries, so it could cause the loss of a committed write. The manager therefore stores the last Raft ID
//! that it used in a file next to the folder. It never starts with an empty log under an ID that was used before.

use std::path::{Path, PathBuf};
use std::{fs, io};

use model::object::ClusterId;
use system::disk::{self, DiskError};

use super::log_file::RaftDataOwner;
use super::reserve::release_disk_space;

const KIND: &str = "raft-id";
const FORMAT: u32 = 1;

#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("cannot {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} does not contain a valid Raft ID", path.display())]
    Note { path: PathBuf },
    #[error("the Raft data in {} is missing, although this manager has already used Raft ID {raft_id}", path.display())]
    Lost { path: PathBuf, raft_id: u64 },
    #[error(
        "the Raft data in {} belongs to Raft ID {} of cluster {}, not to Raft ID {} of cluster {}",
        path.display(), found.raft_id, found.cluster, wanted.raft_id, wanted.cluster
    )]
    OtherOwner { path: PathBuf, found: RaftDataOwner, wanted: RaftDataOwner },
}

impl FolderError {
    /// Returns `true` if files are missing, damaged or from another member. Other errors, such as a full disk, return
    /// `false`.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Disk(error) => error.is_damage(),
            Self::Io { .. } => false,
            Self::Note { .. } | Self::Lost { .. } | Self::OtherOwner { .. } => true,
        }
    }

    fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FolderError {
        let path = path.to_path_buf();
        move |source| FolderError::Io { action, path, source }
    }
}

pub fn log_path(folder: &Path) -> PathBuf {
    folder.join("log")
}

/// Returns `true` if Raft data exists. An empty log does not count: either the first start was interrupted, or the data
/// is lost.
pub fn has_state(folder: &Path) -> bool {
    let holds_data = |folder: &Path| fs::metadata(log_path(folder)).is_ok_and(|log| log.len() > 0);
    holds_data(folder) || holds_data(&aside(folder, "old"))
}

/// Deletes the Raft data after this manager has left the Raft group. The used Raft ID stays on record.
pub fn wipe(folder: &Path) -> Result<(), FolderError> {
    for folder in [folder, &aside(folder, "next"), &aside(folder, "old")] {
        remove_folder(folder)?;
    }
    release_disk_space(folder).map_err(FolderError::io("release the disk space for", folder))?;
    match folder.parent() {
        Some(parent) if parent.exists() => Ok(disk::sync_dir(parent)?),
        _ => Ok(()),
    }
}

/// Creates the folder of the Raft data if necessary. Fails if this manager has already used the Raft ID of `owner`, but
/// the data is missing.
pub fn prepare(folder: &Path, owner: RaftDataOwner) -> Result<(), FolderError> {
    complete_replace(folder)?;
    if !has_state(folder) {
        check_id_unused(folder, owner)?;
    }
    Ok(disk::create_private_dir(folder)?)
}

/// Called when the log is empty. Fails if this manager has already used the Raft ID of `owner`, because a Raft ID must
/// never start again with an empty log.
pub fn check_id_unused(folder: &Path, owner: RaftDataOwner) -> Result<(), FolderError> {
    match last_used_id(folder)? {
        Some(last_used_id)
            if last_used_id.cluster == owner.cluster && last_used_id.raft_id >= owner.raft_id =>
        {
            Err(FolderError::Lost { path: folder.to_path_buf(), raft_id: owner.raft_id })
        }
        _ => Ok(()),
    }
}

/// Checks that the log belongs to `wanted`, and records that its Raft ID is in use.
pub fn check_owner(folder: &Path, found: RaftDataOwner, wanted: RaftDataOwner) -> Result<(), FolderError> {
    if found != wanted {
        return Err(FolderError::OtherOwner { path: folder.to_path_buf(), found, wanted });
    }
    match last_used_id(folder)? {
        Some(last_used_id)
            if last_used_id.cluster == wanted.cluster && last_used_id.raft_id >= wanted.raft_id =>
        {
            Ok(())
        }
        _ => {
            let note = format!("{} {}", wanted.cluster, wanted.raft_id);
            Ok(disk::save(&note_path(folder), KIND, FORMAT, note.as_bytes())?)
        }
    }
}

/// Returns the cluster whose data was last stored in this folder, and the highest Raft ID that this manager has used in
/// that cluster.
pub fn last_used_id(folder: &Path) -> Result<Option<RaftDataOwner>, FolderError> {
    let path = note_path(folder);
    let Some((FORMAT, content)) = disk::load(&path, KIND)? else { return Ok(None) };
    let parse = || -> Option<RaftDataOwner> {
        let (cluster, raft_id) = std::str::from_utf8(&content).ok()?.split_once(' ')?;
        Some(RaftDataOwner { cluster: cluster.parse::<ClusterId>().ok()?, raft_id: raft_id.parse().ok()? })
    };
    parse().map(Some).ok_or(FolderError::Note { path })
}

/// Creates an empty folder next to the present one, in which new Raft data can be prepared.
pub fn prepare_next(folder: &Path) -> Result<PathBuf, FolderError> {
    complete_replace(folder)?;
    let next = aside(folder, "next");
    disk::create_private_dir(&next)?;
    Ok(next)
}

/// Atomically replaces the present Raft data with the data that was prepared in the folder from `prepare_next`.
pub fn replace(folder: &Path) -> Result<(), FolderError> {
    let next = aside(folder, "next");
    let old = aside(folder, "old");
    disk::sync_dir(&next)?;
    fs::rename(folder, &old).map_err(FolderError::io("move aside", folder))?;
    complete_replace(folder)
}

/// Finishes a replacement of the Raft folder, either as the last step of `replace` or after a crash. If the old data is
/// still in place, deletes the new data instead.
fn complete_replace(folder: &Path) -> Result<(), FolderError> {
    let next = aside(folder, "next");
    let old = aside(folder, "old");
    let Some(parent) = folder.parent().filter(|parent| parent.exists()) else { return Ok(()) };
    // `replace` moves the old data aside only when the new data is complete, so the replacement can be completed.
    if !folder.exists() && old.exists() {
        fs::rename(&next, folder).map_err(FolderError::io("replace", folder))?;
        disk::sync_dir(parent)?;
    }
    remove_folder(&next)?;
    remove_folder(&old)
}

fn remove_folder(folder: &Path) -> Result<(), FolderError> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(FolderError::io("remove", folder)(error))
        }
        _ => Ok(()),
    }
}

fn aside(folder: &Path, name: &str) -> PathBuf {
    folder.with_extension(name)
}

fn note_path(folder: &Path) -> PathBuf {
    folder.with_extension("id")
}
