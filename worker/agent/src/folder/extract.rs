//! Extracts the archive of a backup into new folders. All functions block.
//!
//! Everyone with the public key can create a backup, so its content is not trusted. The entries are converted to records,
//! for which `unpack` guarantees that they stay in their folder.

use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use model::wire::volumes::{FileAttributes, VolumeRecord};
use rustix::fs::{FileType, makedev};
use system::backup::tar_reader::TarReader;
use system::backup::tar_writer::{TarEntry, TarEntryKind};

use super::handle::invalid;
use super::pack::{BLOCK_BYTES, ZEROS};
use super::unpack::FolderUnpacker;

struct VolumeExtractor<'a> {
    unpacker: FolderUnpacker,
    top: TarEntry,
    /// Folders below `top` whose entries are being extracted. They get their attributes afterwards.
    entered: Vec<TarEntry>,
    step: &'a dyn Fn() -> io::Result<()>,
}

/// Creates one folder for each volume in the archive. An error of `step`, which is called for each entry and each block,
/// ends this.
pub fn extract(
    content: impl Read,
    folders: &[PathBuf],
    allows_privileged_files: bool,
    step: &dyn Fn() -> io::Result<()>,
) -> io::Result<()> {
    let mut archive = TarReader::new(content);
    let mut folders = folders.iter();
    let mut current: Option<VolumeExtractor<'_>> = None;
    while let Some(entry) = archive.next_entry()? {
        step()?;
        if !allows_privileged_files && is_privileged(&entry) {
            return Err(invalid(
                "the backup contains devices or programs that gain privileges. If you trust everyone who can write to \
                 the target, use --allow-privileged-files",
            ));
        }
        if entry.kind == TarEntryKind::Folder && !entry.path.contains(&b'/') {
            current.map(VolumeExtractor::finish).transpose()?;
            let folder = folders.next().ok_or_else(|| invalid("the backup contains too many volumes"))?;
            current = Some(VolumeExtractor::create(folder, entry, step)?);
        } else {
            current.as_mut().ok_or_else(misplaced)?.add(entry, &mut archive)?;
        }
    }
    current.map(VolumeExtractor::finish).transpose()?;
    match folders.next() {
        Some(_) => Err(invalid("a volume is missing in the backup")),
        None => Ok(()),
    }
}

fn is_privileged(entry: &TarEntry) -> bool {
    let mut extended = entry.attributes.extended.iter();
    extended.any(|found| found.name == b"security.capability" || found.name.starts_with(b"trusted."))
        || match entry.kind {
            TarEntryKind::File { .. } => entry.attributes.mode & 0o6000 != 0,
            TarEntryKind::CharacterDevice { .. } | TarEntryKind::BlockDevice { .. } => true,
            TarEntryKind::Folder
            | TarEntryKind::HardLink(_)
            | TarEntryKind::SymbolicLink(_)
            | TarEntryKind::Pipe => false,
        }
}

impl<'a> VolumeExtractor<'a> {
    fn create(folder: &Path, top: TarEntry, step: &'a dyn Fn() -> io::Result<()>) -> io::Result<Self> {
        Ok(Self { unpacker: FolderUnpacker::create(folder)?, top, entered: Vec::new(), step })
    }

    fn add(&mut self, entry: TarEntry, archive: &mut TarReader<impl Read>) -> io::Result<()> {
        let name = self.leave_until_parent(&entry.path)?;
        let special = |kind: FileType, target: &[u8], device| VolumeRecord::Special {
            name: name.clone(),
            target: target.into(),
            device,
            attributes: FileAttributes {
                mode: entry.attributes.mode | kind.as_raw_mode(),
                ..entry.attributes.clone()
            },
        };
        let record = match &entry.kind {
            TarEntryKind::Folder => {
                self.entered.push(entry.clone());
                VolumeRecord::Enter { name }
            }
            TarEntryKind::File { size, parts } => {
                self.unpacker.apply(VolumeRecord::Open { name, size: *size, is_new: true })?;
                parts.iter().try_for_each(|part| self.write_part(part, archive))?;
                VolumeRecord::Close(entry.attributes.clone())
            }
            TarEntryKind::HardLink(path) => {
                VolumeRecord::HardLink { name, path: below(&self.top, path).ok_or_else(misplaced)?.into() }
            }
            TarEntryKind::SymbolicLink(target) => special(FileType::Symlink, target, 0),
            TarEntryKind::Pipe => special(FileType::Fifo, b"", 0),
            TarEntryKind::CharacterDevice { major, minor } => {
                special(FileType::CharacterDevice, b"", makedev(*major, *minor))
            }
            TarEntryKind::BlockDevice { major, minor } => {
                special(FileType::BlockDevice, b"", makedev(*major, *minor))
            }
        };
        self.unpacker.apply(record).map(drop)
    }

    /// Leaves the folders that do not contain `path`, and returns the rest of the path.
    fn leave_until_parent(&mut self, path: &[u8]) -> io::Result<Vec<u8>> {
        while let Some(folder) = self.entered.pop_if(|folder| below(folder, path).is_none()) {
            self.unpacker.apply(VolumeRecord::Close(folder.attributes))?;
        }
        Ok(below(self.entered.last().unwrap_or(&self.top), path).ok_or_else(misplaced)?.into())
    }

    /// Writes a part of the open file. Blocks with zeros become holes.
    fn write_part(&mut self, part: &Range<u64>, archive: &mut TarReader<impl Read>) -> io::Result<()> {
        for offset in part.clone().step_by(BLOCK_BYTES as usize) {
            (self.step)()?;
            let bytes = archive.content(BLOCK_BYTES.min(part.end - offset))?;
            if bytes != ZEROS[..bytes.len()] {
                self.unpacker.apply(VolumeRecord::Data { offset, bytes })?;
            }
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<()> {
        while let Some(folder) = self.entered.pop() {
            self.unpacker.apply(VolumeRecord::Close(folder.attributes))?;
        }
        self.unpacker.apply(VolumeRecord::End { attributes: self.top.attributes, listing: None }).map(drop)
    }
}

/// Returns `path` relative to a folder, if the folder contains it.
fn below<'a>(folder: &TarEntry, path: &'a [u8]) -> Option<&'a [u8]> {
    path.strip_prefix(&folder.path[..])?.strip_prefix(b"/")
}

fn misplaced() -> io::Error {
    invalid("the backup contains a path outside of its volume")
}
