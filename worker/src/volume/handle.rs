//! Access to the files of a volume without following symbolic links.
//!
//! Containers and other nodes control the content of volumes, and can replace any entry with a link at any time. Each
//! operation therefore uses an open handle and at most one further name.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

/// Maximum depth of nested folders. A deeper folder cannot be copied. Each level needs an open file.
const DEPTH_MAX: usize = 256;

/// Reference to a file of any kind. Creating it has no side effects, not even for devices and named pipes.
pub struct FileHandle(File);

impl FileHandle {
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(Self(rustix::fs::open(path, flags, Mode::empty())?.into()))
    }

    /// Returns a path that leads to exactly this file, also if the file is a symbolic link or was renamed.
    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    /// Returns the path of an entry of this folder. Rejects names that would lead to another folder.
    pub fn entry(&self, name: &[u8]) -> io::Result<PathBuf> {
        if matches!(name, b"" | b"." | b"..") || name.contains(&b'/') {
            return Err(invalid("invalid file name"));
        }
        // The kernel would resolve the name in the target of a link.
        if !self.metadata()?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        Ok(self.path().join(OsStr::from_bytes(name)))
    }

    /// Opens an entry of this folder. Returns `None` if the entry does not exist.
    pub fn child(&self, name: &[u8]) -> io::Result<Option<Self>> {
        unless_missing(Self::open(&self.entry(name)?))
    }

    /// Returns the sorted names in this folder.
    pub fn names(&self) -> io::Result<Vec<Vec<u8>>> {
        let entries = fs::read_dir(self.path())?.map(|entry| Ok(entry?.file_name().into_vec()));
        let mut names = unless_missing(entries.collect::<io::Result<Vec<_>>>())?.unwrap_or_default();
        names.sort();
        // A listing can contain a name twice if the folder changes meanwhile.
        names.dedup();
        Ok(names)
    }

    pub fn metadata(&self) -> io::Result<Metadata> {
        self.0.metadata()
    }

    /// Returns the target of this symbolic link.
    pub fn link_target(&self) -> io::Result<Vec<u8>> {
        Ok(rustix::fs::readlinkat(&self.0, "", Vec::new())?.into_bytes())
    }

    /// Writes all changes in the file system of this folder to the disk.
    pub fn sync_file_system(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(File::open(self.path())?)?)
    }
}

/// Removes a file or a whole folder, if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    match unless_missing(fs::symlink_metadata(path))? {
        Some(found) if found.is_dir() => fs::remove_dir_all(path),
        Some(_) => fs::remove_file(path),
        None => Ok(()),
    }
}

pub fn check_depth(depth: usize) -> io::Result<()> {
    if depth < DEPTH_MAX { Ok(()) } else { Err(invalid("the folders are nested too deeply")) }
}

pub fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

pub fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
