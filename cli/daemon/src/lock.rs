//! Lock of the state directory. It permits only one daemon, because two daemons would overwrite each other's files.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};
use system::disk;

#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error(
        "another swarm daemon{} already uses {folder}. To change its options, such as --api-addr, stop it and start it \
         again with the new options: its tasks keep running",
        pid(.holder)
    )]
    Held { folder: String, holder: String },
    #[error("cannot lock {folder}")]
    Io {
        folder: String,
        #[source]
        source: std::io::Error,
    },
    #[error(transparent)]
    Folder(#[from] disk::DiskError),
}

fn pid(holder: &str) -> String {
    if holder.is_empty() { String::new() } else { format!(" (process {holder})") }
}

/// Lock of a state directory. Dropping this value releases the lock. If the process is killed, the kernel releases the
/// lock.
pub struct StateLock(#[expect(dead_code, reason = "dropping it releases the lock")] Flock<File>);

/// Creates the state directory `folder` if necessary, and locks it for this daemon. `file` is the lock file, which
/// contains the process ID of the daemon that holds the lock.
pub fn lock(folder: &Path, file: &Path) -> Result<StateLock, LockError> {
    disk::create_private_dir(folder)?;
    let name = || folder.display().to_string();
    let failed = |source| LockError::Io { folder: name(), source };
    let open = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(file);
    match Flock::lock(open.map_err(failed)?, FlockArg::LockExclusiveNonblock) {
        Ok(mut held) => {
            held.set_len(0).map_err(failed)?;
            held.rewind().map_err(failed)?;
            write!(held, "{}", std::process::id()).map_err(failed)?;
            Ok(StateLock(held))
        }
        Err((mut file, nix::errno::Errno::EWOULDBLOCK)) => {
            let mut holder = String::new();
            let _ = file.read_to_string(&mut holder);
            Err(LockError::Held { folder: name(), holder: holder.trim().into() })
        }
        Err((_, error)) => Err(failed(error.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_dir_is_locked_by_one_daemon() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("lock");
        let first = lock(folder.path(), &file).unwrap();
        let error = lock(folder.path(), &file).err().expect("the directory is locked").to_string();
        assert!(error.contains(&std::process::id().to_string()) && error.contains("new options"), "{error}");
        drop(first);
        lock(folder.path(), &file).unwrap();
    }
}
