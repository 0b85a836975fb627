//! Reserves disk space for this manager, so that it can continue for some time after other programs have filled the disk.
//!
//! The reserve is an empty file that occupies its space. It is deleted when a write has failed because of a full disk.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::fcntl::posix_fallocate;
use nix::sys::statvfs::statvfs;

/// Disk space that each manager reserves for its Raft data, for the time when other programs have filled the disk.
const MANAGER_RESERVE_BYTES: u64 = 32 << 20;

/// Creates the reserve next to the folder of the Raft data, unless it exists. Small or nearly full disks get no reserve.
pub fn reserve_disk_space(folder: &Path) -> io::Result<()> {
    let path = reserve_path(folder);
    if path.exists() || free_disk_bytes(folder)? < MANAGER_RESERVE_BYTES * 10 {
        return Ok(());
    }
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
    let reserved = posix_fallocate(&file, 0, MANAGER_RESERVE_BYTES as i64).map_err(io::Error::from);
    if reserved.is_err() {
        release_disk_space(folder)?;
    }
    reserved
}

/// Deletes the reserve, so that the manager can use its space.
pub fn release_disk_space(folder: &Path) -> io::Result<()> {
    match fs::remove_file(reserve_path(folder)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns the free space of the disk that contains `folder`.
pub fn free_disk_bytes(folder: &Path) -> io::Result<u64> {
    let stat = statvfs(folder)?;
    Ok(stat.fragment_size().saturating_mul(stat.blocks_available()))
}

fn reserve_path(folder: &Path) -> PathBuf {
    folder.with_extension("reserve")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn reserve_occupies_its_space_until_it_is_released() {
        let top = tempfile::tempdir().unwrap();
        let folder = top.path().join("raft");
        fs::create_dir(&folder).unwrap();
        let occupied = || fs::metadata(reserve_path(&folder)).map_or(0, |file| file.blocks() * 512);
        reserve_disk_space(&folder).unwrap();
        assert!(occupied() >= MANAGER_RESERVE_BYTES, "{} bytes", occupied());
        reserve_disk_space(&folder).unwrap();
        release_disk_space(&folder).unwrap();
        release_disk_space(&folder).unwrap();
        assert_eq!(occupied(), 0);
    }
}
