//! Access to the files of a volume without following symbolic links.
//!
//! Containers and other nodes control the content of volumes, and can replace any entry with a link at any time. Each
//! operation therefore uses an open handle and at most one further name.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use super::empty::empty_folder;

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
        Ok(self.entry_self()?.join(OsStr::from_bytes(name)))
    }

    /// Returns a path of this folder that `open` accepts. Fails for other kinds of files.
    pub fn entry_self(&self) -> io::Result<PathBuf> {
        // If this file were a symbolic link, the path would lead into the target of the link.
        if self.metadata()?.is_dir() {
            Ok(self.path().join("."))
        } else {
            Err(io::ErrorKind::NotADirectory.into())
        }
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

impl From<OwnedFd> for FileHandle {
    fn from(file: OwnedFd) -> Self {
        Self(file.into())
    }
}

impl AsFd for FileHandle {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Removes a file or a whole folder that no task has used, if it exists. Other folders need `helper::remove`.
pub fn remove(path: &Path) -> io::Result<()> {
    match unless_missing(fs::symlink_metadata(path))? {
        Some(found) if found.is_dir() => {
            empty_folder(&FileHandle::open(path)?).and_then(|()| fs::remove_dir(path))
        }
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
