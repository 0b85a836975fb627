//! Provides a folder for secrets that is in memory and never on a disk. Uses an existing tmpfs or mounts one.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount, umount};
use nix::sys::statfs::{FsType, TMPFS_MAGIC, statfs};

use crate::runtime::RunError;
use crate::runtime::process::make_dir;

/// Size of the tmpfs that a node creates for the secrets and configs of all its tasks. A task whose files do not fit
/// does not start.
const TASK_FILES_BYTES_MAX: u64 = 1 << 30;

/// Magic number of ramfs, which stores its files in memory, like tmpfs. `nix` does not define it.
const RAMFS_MAGIC: FsType = FsType(0x8584_58f6);

/// Creates `folder` in memory: within an existing tmpfs, or as a new tmpfs.
pub fn create_in_memory(folder: &Path) -> Result<(), RunError> {
    let failed = |what: &str, error: &dyn std::fmt::Display| {
        RunError::Temporary(
            format!("cannot {what} {} for secrets and configs: {error}", folder.display()).into(),
        )
    };
    if let Some(above) = folder.parent() {
        std::fs::create_dir_all(above).map_err(|error| failed("create", &error))?;
    }
    // The users of process tasks must be able to reach their own folders, but not to list the folders on the way there.
    make_dir(folder, 0o711).map_err(|error| failed("create", &model::error_chain::Report(&error)))?;
    check_owner(folder)?;
    if is_in_memory(folder).map_err(|error| failed("inspect", &error))? {
        return Ok(());
    }
    let flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
    let plain = format!("mode=0711,size={TASK_FILES_BYTES_MAX}");
    // Swapped memory is on a disk, so prevent swapping. Older kernels do not support this option.
    let kept = format!("{plain},noswap");
    let make = |options: &str| mount(Some("swarm"), folder, Some("tmpfs"), flags, Some(options));
    let made = match make(&kept) {
        Err(Errno::EINVAL) => make(&plain),
        made => made,
    };
    made.map_err(|error| {
        let reason = match error {
            Errno::EPERM | Errno::EACCES => "the daemon is not allowed to mount a tmpfs there".into(),
            other => format!("mounting a tmpfs there failed: {other}"),
        };
        RunError::Fatal(format!(
            "secrets and configs must not be stored on a disk, but {} is on a disk, and {reason}. Start the daemon with \
             --secrets-dir and a folder on a tmpfs, such as a folder below $XDG_RUNTIME_DIR or /dev/shm",
            folder.display()
        ).into())
    })
}

/// Unmounts the tmpfs that `create_in_memory` mounted, and deletes the folder.
pub fn unmount(folder: &Path) {
    let _ = umount(folder); // fails if nothing is mounted or the tmpfs is in use; its folders are empty in that case
    let _ = std::fs::remove_dir(folder); // fails if the tmpfs is still mounted
}

fn is_in_memory(folder: &Path) -> nix::Result<bool> {
    let kind = statfs(folder)?.filesystem_type();
    Ok(kind == TMPFS_MAGIC || kind == RAMFS_MAGIC)
}

/// Returns an error if another user owns the folder, can write to it, or can replace it. In a folder such as `/tmp`,
/// where every user can create folders, another user could have created it first.
fn check_owner(folder: &Path) -> Result<(), RunError> {
    const STICKY: u32 = 0o1000;
    let us = nix::unistd::geteuid().as_raw();
    let is_ours = std::fs::symlink_metadata(folder)
        .is_ok_and(|found| found.is_dir() && found.uid() == us && found.mode() & 0o022 == 0);
    let is_kept = folder.parent().and_then(|above| std::fs::metadata(above).ok()).is_some_and(|above| {
        [us, 0].contains(&above.uid()) && (above.mode() & 0o022 == 0 || above.mode() & STICKY != 0)
    });
    if is_ours && is_kept {
        return Ok(());
    }
    Err(RunError::Fatal(
        format!(
            "{} is not safe for secrets, because another user owns it or can write to it. Remove it, or \
         start the daemon with another --secrets-dir",
            folder.display()
        )
        .into(),
    ))
}
