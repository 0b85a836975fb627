//! State files: replaced atomically when written, and verified when read.
//!
//! A file consists of a header line (`swarm <kind> <format> <sha256> <length>`) and its content. If a file is truncated
//! or modified, `load` returns an error that names the file. It never returns partial or older content instead.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use aws_lc_rs::digest::{SHA256, digest};
use model::error_chain::Report;
use model::identity::token::to_hex;
use model::limits::STATE_FILE_BYTES_MAX;
use model::object::task_error::{TaskCause, TaskError};

/// Why a state file could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error("cannot {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
}

impl From<&DiskError> for TaskError {
    fn from(error: &DiskError) -> Self {
        let cause = if error.is_full() { TaskCause::DiskFull } else { TaskCause::Other };
        Self::new(cause, Report(error).to_string())
    }
}

impl DiskError {
    /// Returns `true` if the file could be read, but its content is truncated, modified or of another kind.
    pub fn is_damage(&self) -> bool {
        matches!(self, DiskError::Damaged { .. })
    }

    pub fn is_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, DiskError::Io { source, .. } if matches!(source.kind(), StorageFull | QuotaExceeded))
    }

    fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
        let path = path.to_path_buf();
        move |source| DiskError::Io { action, path, source }
    }
}

/// Creates a folder and its missing parents, accessible only to the owner.
pub fn create_private_dir(path: &Path) -> Result<(), DiskError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(DiskError::io("create", path))
}

/// Replaces the state file at `path` atomically: after a crash, it has either the old or the new content, never a
/// mixture. `kind` is the type of the content, such as `identity`, and `format` is its format version.
pub fn save(path: &Path, kind: &str, format: u32, content: &[u8]) -> Result<(), DiskError> {
    let folder = path.parent().expect("state files are stored in the state folder");
    create_private_dir(folder)?;
    replace(path, kind, format, content, SyncPolicy::Disk).and_then(|()| sync_dir(folder))
}

/// Like `save`, but does not sync the file to disk. Requires that the folder exists.
///
/// For state that has no meaning after a reboot. The file survives the end of the process without the cost of a sync.
/// After a power failure, it may be truncated, which `load` reports as damage.
pub fn save_without_sync(path: &Path, kind: &str, format: u32, content: &[u8]) -> Result<(), DiskError> {
    replace(path, kind, format, content, SyncPolicy::Never)
}

/// Whether a write waits until the file is synced to disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncPolicy {
    Disk,
    Never,
}

fn replace(path: &Path, kind: &str, format: u32, content: &[u8], sync: SyncPolicy) -> Result<(), DiskError> {
    let next = temporary_path(path);
    let header = format!("swarm {kind} {format} {} {}\n", checksum(kind, format, content), content.len());
    let written = write(&next, &[header.as_bytes(), content], sync)
        .and_then(|()| fs::rename(&next, path).map_err(DiskError::io("replace", path)));
    if written.is_err() {
        let _ = fs::remove_file(&next); // an incomplete file is useless and occupies space on a full disk
    }
    written
}

/// Returns the temporary path to which a file is written before it replaces the file at `path`. Appends `.next` to the
/// whole name, because replacing the extension of `raft.id` would result in `raft.next`, which the store uses.
fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".next");
    name.into()
}

fn write(path: &Path, parts: &[&[u8]], sync: SyncPolicy) -> Result<(), DiskError> {
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .map_err(DiskError::io("create", path))?;
    parts
        .iter()
        .try_for_each(|part| file.write_all(part))
        .and_then(|()| if sync == SyncPolicy::Disk { file.sync_all() } else { Ok(()) })
        .map_err(DiskError::io("write", path))
}

/// Reads a file that `save` wrote, and returns its format and content. Returns `None` if the file does not exist, and
/// an error if it is damaged or was saved with another `kind`.
pub fn load(path: &Path, kind: &str) -> Result<Option<(u32, Vec<u8>)>, DiskError> {
    load_up_to(path, kind, STATE_FILE_BYTES_MAX)
}

/// Like `load`, with another limit for the size of the file.
pub fn load_up_to(path: &Path, kind: &str, bytes_max: usize) -> Result<Option<(u32, Vec<u8>)>, DiskError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DiskError::io("open", path)(error)),
    };
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 1).read_to_end(&mut bytes).map_err(DiskError::io("read", path))?;
    parse(&bytes, kind, bytes_max)
        .map(Some)
        .map_err(|reason| DiskError::Damaged { path: path.to_path_buf(), reason: format!("{reason:#}") })
}

/// Deletes a state file and the temporary file of an interrupted `save`. Does nothing if they do not exist.
pub fn remove(path: &Path) -> Result<(), DiskError> {
    for path in [path, &temporary_path(path)] {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(DiskError::io("remove", path)(error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Syncs a folder to disk, so that a power failure does not undo the renaming or deletion of files in it.
pub fn sync_dir(folder: &Path) -> Result<(), DiskError> {
    File::open(folder).and_then(|file| file.sync_all()).map_err(DiskError::io("sync", folder))
}

fn parse(bytes: &[u8], kind: &str, bytes_max: usize) -> anyhow::Result<(u32, Vec<u8>)> {
    if bytes.len() > bytes_max {
        bail!("it is larger than {bytes_max} bytes");
    }
    let end = bytes.iter().position(|byte| *byte == b'\n').context("its header is incomplete")?;
    let header = std::str::from_utf8(&bytes[..end]).map_err(|_| anyhow!("its header is not text"))?;
    let content = &bytes[end + 1..];
    let ["swarm", found, format, sum, length] = header.split(' ').collect::<Vec<_>>()[..] else {
        bail!("its header is invalid");
    };
    if found != kind {
        bail!("it contains '{found}' instead of '{kind}'");
    }
    if length.parse() != Ok(content.len()) {
        bail!("it has {} bytes of content instead of {length}", content.len());
    }
    let format = format.parse().map_err(|_| anyhow!("its format version is not a number"))?;
    if sum != checksum(kind, format, content) {
        bail!("its checksum does not match");
    }
    Ok((format, content.to_vec()))
}

fn checksum(kind: &str, format: u32, content: &[u8]) -> String {
    let sum = digest(&SHA256, &[format!("{kind} {format} ").as_bytes(), content].concat());
    to_hex(sum.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn saved_file_is_loaded_and_only_accessible_to_its_owner() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep/er/node.json");
        assert!(load(&path, "node").unwrap().is_none());
        save(&path, "node", 3, b"content\nof two lines").unwrap();
        save(&path, "node", 4, b"newer").unwrap();
        assert_eq!(load(&path, "node").unwrap(), Some((4, b"newer".to_vec())));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(path.parent().unwrap()).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn failed_save_leaves_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let names = || {
            let names = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name());
            names.map(|name| name.into_string().unwrap()).collect::<Vec<_>>()
        };
        // `rename` fails, because a file cannot replace a folder that is not empty.
        fs::create_dir_all(folder.path().join("node.json/full")).unwrap();
        let error = save(&folder.path().join("node.json"), "node", 1, b"content").unwrap_err();
        assert!(error.to_string().contains("replace"), "{error}");
        assert_eq!(names(), ["node.json"]);
        // The store builds the next state of `raft` in `raft.next`. Saving `raft.id` must not change that folder.
        fs::create_dir(folder.path().join("raft.next")).unwrap();
        save(&folder.path().join("raft.id"), "raft-id", 1, b"content").unwrap();
        // A temporary file that a crash has left is deleted together with the file.
        fs::write(folder.path().join("raft.id.next"), b"half").unwrap();
        remove(&folder.path().join("raft.id")).unwrap();
        assert!(!names().iter().any(|name| name.starts_with("raft.id")), "{:?}", names());
    }

    #[test]
    fn load_reports_truncated_and_modified_files() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.json");
        save(&path, "node", 1, b"some content").unwrap();
        let whole = fs::read(&path).unwrap();
        let mut damaged: Vec<Vec<u8>> = (0..whole.len()).map(|end| whole[..end].to_vec()).collect();
        damaged.extend((0..whole.len()).map(|at| {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x10;
            bytes
        }));
        for bytes in damaged {
            fs::write(&path, &bytes).unwrap();
            let error = load(&path, "node").expect_err("the damage is detected");
            assert!(error.to_string().contains("node.json"), "{error}");
        }
    }
}
