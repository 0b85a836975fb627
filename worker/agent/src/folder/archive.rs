//! Writes the files of volumes as the archive of a backup. All functions block.
//!
//! Not here: the format of the archive (`system::backup::tar_writer`), and how it is restored (`extract`).

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags, SeekFrom};
use rustix::io::Errno;
use system::backup::tar_writer::{TarEntry, TarEntryKind, write_end, write_entry, write_zeros};

use super::handle::{FileHandle, check_depth};
use super::unpack::check_space;
use super::{attributes, helper};

/// Smaller holes are stored as zeros, which every tar program can read. A restore converts zeros to holes again.
const HOLE_BYTES_MIN: u64 = 32 << 20;
/// Maximum number of parts of a file. Further holes are stored as zeros.
const PARTS_MAX: usize = 10_000;

/// A file that leaves a reserve of its disk free.
pub struct BoundedFile {
    pub file: File,
    pub folder: PathBuf,
}

impl BoundedFile {
    /// Creates a file without a name, so that it also disappears if the daemon is killed.
    pub fn temporary(folder: &Path) -> io::Result<Self> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        Ok(Self {
            file: rustix::fs::open(folder, flags, Mode::RUSR | Mode::WUSR)?.into(),
            folder: folder.into(),
        })
    }
}

impl Write for BoundedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check_space(&self.folder, bytes.len() as u64)?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

struct ArchiveWalk<'a> {
    output: &'a mut dyn Write,
    /// The first path of each file with several names, by its device and inode.
    linked: HashMap<(u64, u64), Vec<u8>>,
}

/// Writes each folder under the name of its volume. Files may change meanwhile, but are then not consistent. `step` gets
/// the number of further bytes of the archive, and its error ends the archive.
pub fn write(
    output: &mut dyn Write,
    names: &[String],
    folders: &[PathBuf],
    step: &dyn Fn(u64) -> io::Result<()>,
) -> io::Result<()> {
    for (name, folder) in names.iter().zip(folders) {
        helper::archive(folder, name, &mut |part| {
            step(part.len() as u64)?;
            output.write_all(part)
        })?;
    }
    write_end(output)
}

/// Writes the entries of one folder. The daemon must use `write` instead.
pub fn write_in_this_process(output: &mut dyn Write, name: &str, folder: &FileHandle) -> io::Result<()> {
    ArchiveWalk { output, linked: HashMap::new() }.entry(name.as_bytes(), folder, 0)
}

impl ArchiveWalk<'_> {
    fn entry(&mut self, path: &[u8], handle: &FileHandle, depth: usize) -> io::Result<()> {
        let found = handle.metadata()?;
        let Some(kind) = self.kind(path, handle, &found)? else { return Ok(()) };
        let entry = TarEntry { path: path.into(), kind, attributes: attributes::read(handle, &found)? };
        write_entry(self.output, &entry, |output| match &entry.kind {
            TarEntryKind::File { parts, .. } => write_parts(output, File::open(handle.path())?, parts),
            _ => Ok(()),
        })?;
        if found.is_dir() {
            check_depth(depth)?;
            for name in handle.names()? {
                let Some(child) = handle.child(&name)? else { continue };
                self.entry(&[path, b"/", &name].concat(), &child, depth + 1)?;
            }
        }
        Ok(())
    }

    /// Returns `None` for a socket, which an archive cannot contain. Its server creates it again.
    fn kind(
        &mut self,
        path: &[u8],
        handle: &FileHandle,
        found: &Metadata,
    ) -> io::Result<Option<TarEntryKind>> {
        let major = rustix::fs::major(found.rdev());
        let minor = rustix::fs::minor(found.rdev());
        Ok(Some(match FileType::from_raw_mode(found.mode()) {
            FileType::Directory => TarEntryKind::Folder,
            FileType::RegularFile => {
                if found.nlink() > 1 {
                    let first = self.linked.entry((found.dev(), found.ino())).or_insert_with(|| path.into());
                    if first != path {
                        return Ok(Some(TarEntryKind::HardLink(first.clone())));
                    }
                }
                TarEntryKind::File {
                    size: found.len(),
                    parts: parts(&File::open(handle.path())?, found.len())?,
                }
            }
            FileType::Symlink => TarEntryKind::SymbolicLink(handle.link_target()?),
            FileType::Fifo => TarEntryKind::Pipe,
            FileType::CharacterDevice => TarEntryKind::CharacterDevice { major, minor },
            FileType::BlockDevice => TarEntryKind::BlockDevice { major, minor },
            FileType::Socket | FileType::Unknown => return Ok(None),
        }))
    }
}

/// Returns the parts of a file between its large holes.
fn parts(file: &File, size: u64) -> io::Result<Vec<Range<u64>>> {
    let seek = |from| match rustix::fs::seek(file, from) {
        Err(Errno::NXIO) => Ok(size),
        found => found.map(|offset| offset.min(size)),
    };
    let mut parts = Vec::new();
    let mut part = 0..0;
    while part.end < size {
        let data = seek(SeekFrom::Data(part.end))?;
        if data - part.end >= HOLE_BYTES_MIN && parts.len() < PARTS_MAX {
            parts.push(part);
            part = data..data;
        }
        part.end = seek(SeekFrom::Hole(data))?.max(data);
    }
    parts.push(part);
    parts.retain(|part| !part.is_empty());
    Ok(parts)
}

fn write_parts(output: &mut dyn Write, mut file: File, parts: &[Range<u64>]) -> io::Result<()> {
    for part in parts {
        file.seek(io::SeekFrom::Start(part.start))?;
        let length = part.end - part.start;
        let copied = io::copy(&mut (&file).take(length), output)?;
        write_zeros(output, length - copied)?; // the file has shrunk since its header was written
    }
    Ok(())
}
