//! Lets one command at a time examine or change the installation.
//!
//! A command on a server continues if its client is interrupted, so the next command of this client can overlap with it.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::layout::RECORDS;

/// A lock on the folder `RECORDS`, which only root can open.
pub struct InstallationLock {
    _folder: File,
}

impl InstallationLock {
    /// Waits for other commands. Returns `None` if the folder cannot be created, because the checks and the uninstall must
    /// also work on a full disk.
    pub fn acquire() -> Option<Self> {
        loop {
            system::disk::create_private_dir(Path::new(RECORDS)).ok()?;
            let folder = File::open(RECORDS).ok()?;
            folder.lock().ok()?;
            // Check that the locked folder still exists, because the previous holder of the lock may have removed it.
            let locked = folder.metadata().ok()?.ino();
            if fs::metadata(RECORDS).is_ok_and(|current| current.ino() == locked) {
                return Some(Self { _folder: folder });
            }
        }
    }
}

impl Drop for InstallationLock {
    fn drop(&mut self) {
        let _ = fs::remove_dir(RECORDS); // stays if it contains records
    }
}
