//! Applies the records of `pack` to a folder that nothing else uses.
//!
//! The records are not trusted. They cannot reach anything outside of the folder, because each name is a single
//! component and links are never followed. They cannot fill the disk either.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use model::wire::volumes::{FileAttributes, VolumeRecord};
use rustix::fs::{CWD, FileType, Mode};

use super::attributes;
use super::handle::{FileHandle, check_depth, invalid, remove};
use super::helper::survey;
use super::pack::RecordSink;
use super::survey::FolderSurvey;

/// Space that remains free for other programs: this amount, but at most a twentieth of the disk.
const RESERVE_BYTES: u64 = 1 << 30;
/// Number of inodes that remain free for other programs.
const RESERVE_INODES: u64 = 256;

pub struct FolderUnpacker {
    folder: PathBuf,
    top: FileHandle,
    entered: Vec<FileHandle>,
    open: Option<OpenFile>,
}

struct OpenFile {
    handle: FileHandle,
    file: File,
    size: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnpackState {
    InPass,
    PassEnded,
    /// The last pass has ended, and the folder matches its original.
    Complete(FolderSurvey),
}

impl FolderUnpacker {
    /// Creates the folder, which must not exist.
    pub fn create(folder: &Path) -> io::Result<Self> {
        fs::create_dir(folder)?;
        Ok(Self { folder: folder.into(), top: FileHandle::open(folder)?, entered: Vec::new(), open: None })
    }

    /// Applies one record. At the end of a pass, writes all changes to the disk.
    pub fn apply(&mut self, record: VolumeRecord) -> io::Result<UnpackState> {
        match record {
            VolumeRecord::Data { offset, bytes } => {
                let open = self.open.as_ref().ok_or_else(|| invalid("data without a file"))?;
                if offset.saturating_add(bytes.len() as u64) > open.size {
                    return Err(invalid("data after the end of a file"));
                }
                self.check_space(bytes.len() as u64)?;
                open.file.write_all_at(&bytes, offset)?;
            }
            VolumeRecord::Close(attributes) => {
                let closed = self.open.take().map(|open| open.handle).or_else(|| self.entered.pop());
                attributes::apply(&closed.ok_or_else(|| invalid("nothing to close"))?, &attributes)?;
            }
            _ if self.open.is_some() => return Err(invalid("a file was not closed")),
            VolumeRecord::Enter { name } => self.enter(&name)?,
            VolumeRecord::Open { name, size, is_new } => self.open(&name, size, is_new)?,
            VolumeRecord::HardLink { name, path } => self.hard_link(&name, &path)?,
            VolumeRecord::Special { name, target, device, attributes } => {
                self.special(&name, &target, device, &attributes)?
            }
            VolumeRecord::Remove { name } => remove(&self.current().entry(&name)?)?,
            VolumeRecord::End { attributes, listing } => return self.end(&attributes, listing),
        }
        Ok(UnpackState::InPass)
    }

    /// Returns to the top of the folder, so that a new pass can follow an incomplete one.
    pub fn abandon_pass(&mut self) {
        self.open = None;
        self.entered.clear();
    }

    /// Returns an error if the disk has no room for `bytes` in addition to the reserve.
    pub fn check_space(&self, bytes: u64) -> io::Result<()> {
        check_space(&self.top.path(), bytes)
    }

    fn current(&self) -> &FileHandle {
        self.entered.last().unwrap_or(&self.top)
    }

    /// Removes the entry with this name, and returns the path for a new entry.
    fn vacate(&self, name: &[u8]) -> io::Result<PathBuf> {
        let path = self.current().entry(name)?;
        remove(&path)?;
        self.check_space(0)?;
        Ok(path)
    }

    fn enter(&mut self, name: &[u8]) -> io::Result<()> {
        check_depth(self.entered.len() + 1)?;
        let path = self.current().entry(name)?;
        if !fs::symlink_metadata(&path).is_ok_and(|found| found.is_dir()) {
            fs::create_dir(self.vacate(name)?)?;
        }
        self.entered.push(FileHandle::open(&path)?);
        Ok(())
    }

    fn open(&mut self, name: &[u8], size: u64, is_new: bool) -> io::Result<()> {
        if is_new {
            File::create_new(self.vacate(name)?)?;
        }
        let handle = regular_file(self.current().child(name)?)?;
        let file = File::options().write(true).open(handle.path())?;
        file.set_len(size)?;
        self.open = Some(OpenFile { handle, file, size });
        Ok(())
    }

    fn hard_link(&self, name: &[u8], original: &[u8]) -> io::Result<()> {
        let path = self.vacate(name)?;
        let mut found: Option<FileHandle> = None;
        for name in original.split(|byte| *byte == b'/') {
            let next = found.as_ref().unwrap_or(&self.top).child(name)?;
            found = Some(next.ok_or_else(|| invalid("hard link to a missing file"))?);
        }
        let original = regular_file(found)?;
        // The flag only resolves the path of the handle, which refers to a regular file.
        Ok(rustix::fs::linkat(CWD, original.path(), CWD, &path, rustix::fs::AtFlags::SYMLINK_FOLLOW)?)
    }

    fn special(
        &self,
        name: &[u8],
        target: &[u8],
        device: u64,
        attributes: &FileAttributes,
    ) -> io::Result<()> {
        let path = self.vacate(name)?;
        match FileType::from_raw_mode(attributes.mode) {
            FileType::Symlink => std::os::unix::fs::symlink(OsStr::from_bytes(target), &path)?,
            kind
            @ (FileType::Fifo | FileType::Socket | FileType::CharacterDevice | FileType::BlockDevice) => {
                rustix::fs::mknodat(CWD, &path, kind, Mode::empty(), device)?
            }
            _ => return Err(invalid("invalid kind of file")),
        }
        attributes::apply(&FileHandle::open(&path)?, attributes)
    }

    fn end(&self, attributes: &FileAttributes, listing: Option<u64>) -> io::Result<UnpackState> {
        if !self.entered.is_empty() {
            return Err(invalid("a folder was not closed"));
        }
        attributes::apply(&self.top, attributes)?;
        self.top.sync_file_system()?;
        let Some(listing) = listing else { return Ok(UnpackState::PassEnded) };
        match survey(&self.folder)? {
            found if found.listing == listing => Ok(UnpackState::Complete(found)),
            _ => Err(invalid(
                "the copy differs from its original, which may have changed during the last pass",
            )),
        }
    }
}

impl RecordSink for FolderUnpacker {
    fn record(&mut self, record: VolumeRecord) -> io::Result<()> {
        self.apply(record).map(drop)
    }
}

/// Returns an error if the disk of a folder has no room for `bytes` in addition to the reserve.
pub fn check_space(folder: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(folder)?;
    let reserve = RESERVE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 20);
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let needed = bytes.saturating_add(reserve);
    let reason = if free < needed {
        let needed = needed.div_ceil(1_000_000);
        let free = free / 1_000_000;
        format!("not enough free space: {needed} MB are needed, including a reserve, but {free} MB are free")
    } else if disk.f_files > 0 && disk.f_favail < RESERVE_INODES {
        "not enough free inodes".into()
    } else {
        return Ok(());
    };
    Err(io::Error::new(io::ErrorKind::StorageFull, reason))
}

fn regular_file(found: Option<FileHandle>) -> io::Result<FileHandle> {
    match found {
        Some(handle) if handle.metadata()?.is_file() => Ok(handle),
        Some(_) | None => Err(invalid("not a regular file")),
    }
}
