//! Packs a folder into records. The first pass contains everything, and each further pass only the changes.
//!
//! Files may change, grow or disappear during a pass. The result of such a pass is not consistent, but the index always
//! describes what was sent, so the next pass corrects it. Nothing may write to the folder during the last pass.

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use model::time::Timestamp;
use model::wire::volumes::VolumeRecord;
use rustix::fs::SeekFrom;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::attributes;
use super::handle::{FileHandle, check_depth, invalid};
use super::survey::survey_in_this_process as survey;

/// Files are compared in blocks of this size. Databases overwrite data in place, so fixed boundaries are sufficient.
pub const BLOCK_BYTES: u64 = 64 << 10;
pub static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

pub trait RecordSink {
    fn record(&mut self, record: VolumeRecord) -> io::Result<()>;

    /// Is called for each entry and each block that is read. An error ends the pass.
    fn step(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PackPass {
    /// The folder is in use. `now` is the time of the system clock.
    Live {
        now: Timestamp,
    },
    Last,
}

pub struct FolderPacker {
    folder: PathBuf,
    sent: SentEntries,
    /// `true` if the last pass fails when the folder changes meanwhile.
    checks_itself: bool,
}

pub type SentEntries = BTreeMap<Vec<u8>, SentEntry>;
/// Digests of the blocks of a file, by their offset. All other blocks contain zeros.
pub type SentBlocks = BTreeMap<u64, u128>;

pub struct SentEntry {
    /// `None` if the entry can change without getting another stamp.
    stamp: Option<ChangeStamp>,
    content: SentContent,
}

pub enum SentContent {
    Folder(SentEntries),
    File(SentBlocks),
    HardLink(Vec<u8>),
    Special,
}

/// Inode, size and ctime. Programs can set the mtime, but not the ctime.
type ChangeStamp = (u64, u64, i64, i64);

struct PackWalk<'a> {
    sink: &'a mut dyn RecordSink,
    /// Entries with an earlier ctime, in seconds, get another ctime with their next change.
    settled_before: i64,
    path: Vec<Vec<u8>>,
    /// Number of folders in `path` for which `Enter` was sent. Folders without changes cause no records.
    entered: usize,
    /// For each file with several names: its first path, and whether this pass has created the file again.
    linked: HashMap<(u64, u64), (Vec<u8>, bool)>,
}

impl FolderPacker {
    pub fn new(folder: &Path) -> Self {
        Self { folder: folder.into(), sent: SentEntries::new(), checks_itself: false }
    }

    /// Creates a packer for a target that already has these entries.
    pub fn with_base(folder: &Path, base: SentEntries) -> Self {
        Self { sent: base, ..Self::new(folder) }
    }

    /// Creates a packer whose last pass also fails if a file changes without getting another size or mtime.
    pub fn for_backup(folder: &Path) -> Self {
        Self { checks_itself: true, ..Self::new(folder) }
    }

    /// Sends the changes since the previous pass. After an error, the packer must not be used again.
    pub fn pass(&mut self, pass: PackPass, sink: &mut dyn RecordSink) -> io::Result<()> {
        let top = FileHandle::open(&self.folder)?;
        let settled_before = match pass {
            // A write through a memory map only changes the ctime if the page was clean, which the sync ensures. The
            // margin covers changes within the same tick of the file system's clock.
            PackPass::Live { now } => {
                top.sync_file_system()?;
                now.since(Timestamp::default()).as_secs() as i64 - 1
            }
            PackPass::Last => i64::MIN,
        };
        let before = (self.checks_itself && pass == PackPass::Last)
            .then(|| survey(&self.folder, &mut || sink.step()))
            .transpose()?;
        let mut walk =
            PackWalk { sink, settled_before, path: Vec::new(), entered: 0, linked: HashMap::new() };
        self.sent = walk.entries(&top, std::mem::take(&mut self.sent))?;
        let after =
            (pass == PackPass::Last).then(|| survey(&self.folder, &mut || walk.sink.step())).transpose()?;
        if before.zip(after).is_some_and(|(before, after)| before.fingerprint != after.fingerprint) {
            return Err(invalid("a program outside of the containers of the volume has changed its files"));
        }
        let listing = after.map(|found| found.listing);
        walk.send(VolumeRecord::End { attributes: attributes::read(&top, &top.metadata()?)?, listing })
    }
}

impl SentEntry {
    /// Creates an entry whose content the next pass must compare.
    pub fn unconfirmed(content: SentContent) -> Self {
        Self { stamp: None, content }
    }
}

pub fn block_digest(bytes: &[u8]) -> u128 {
    u128::from_be_bytes(*digest(&SHA256, bytes).as_ref().first_chunk().expect("a digest has 32 bytes"))
}

impl PackWalk<'_> {
    fn entries(&mut self, folder: &FileHandle, mut before: SentEntries) -> io::Result<SentEntries> {
        check_depth(self.path.len())?;
        let mut sent = SentEntries::new();
        for name in folder.names()? {
            self.sink.step()?;
            let Some(entry) = folder.child(&name)? else { continue };
            let entry = self.entry(&name, &entry, before.remove(&name))?;
            sent.insert(name, entry);
        }
        before.into_keys().try_for_each(|name| self.send(VolumeRecord::Remove { name }))?;
        Ok(sent)
    }

    fn entry(&mut self, name: &[u8], entry: &FileHandle, before: Option<SentEntry>) -> io::Result<SentEntry> {
        // The stamp is taken before the content, so that the next pass notices a change in between.
        let found = entry.metadata()?;
        let stamp = (found.ino(), found.len(), found.ctime(), found.ctime_nsec());
        let is_same = before.as_ref().is_some_and(|before| before.stamp == Some(stamp));
        let content = match before.map(|before| before.content) {
            before if found.is_dir() => self.folder(name, entry, before, is_same)?,
            before if found.is_file() => self.file(name, entry, &found, before, is_same)?,
            Some(SentContent::Special) if is_same => SentContent::Special,
            _ => {
                let target = if found.is_symlink() { entry.link_target()? } else { Vec::new() };
                let attributes = attributes::read(entry, &found)?;
                self.send(VolumeRecord::Special {
                    name: name.into(),
                    target,
                    device: found.rdev(),
                    attributes,
                })?;
                SentContent::Special
            }
        };
        Ok(SentEntry { stamp: (found.ctime() < self.settled_before).then_some(stamp), content })
    }

    fn folder(
        &mut self,
        name: &[u8],
        folder: &FileHandle,
        before: Option<SentContent>,
        is_same: bool,
    ) -> io::Result<SentContent> {
        let before =
            if let Some(SentContent::Folder(entries)) = before { entries } else { SentEntries::new() };
        self.path.push(name.into());
        let entries = self.entries(folder, before)?;
        if !is_same || self.entered == self.path.len() {
            self.send(VolumeRecord::Close(attributes::read(folder, &folder.metadata()?)?))?;
            self.entered -= 1;
        }
        self.path.pop();
        Ok(SentContent::Folder(entries))
    }

    fn file(
        &mut self,
        name: &[u8],
        entry: &FileHandle,
        found: &Metadata,
        before: Option<SentContent>,
        is_same: bool,
    ) -> io::Result<SentContent> {
        let inode = (found.dev(), found.ino());
        if let Some((path, is_new)) = self.linked.get(&inode).cloned() {
            if is_new || !matches!(&before, Some(SentContent::HardLink(sent)) if *sent == path) {
                self.send(VolumeRecord::HardLink { name: name.into(), path: path.clone() })?;
            }
            return Ok(SentContent::HardLink(path));
        }
        let before = if let Some(SentContent::File(blocks)) = before { Some(blocks) } else { None };
        if found.nlink() > 1 {
            let path = [&self.path[..], &[name.into()]].concat().join(&b'/');
            self.linked.insert(inode, (path, before.is_none()));
        }
        let before = match before {
            Some(blocks) if is_same => return Ok(SentContent::File(blocks)),
            before => before,
        };
        self.send(VolumeRecord::Open { name: name.into(), size: found.len(), is_new: before.is_none() })?;
        let blocks = self.blocks(&File::open(entry.path())?, found.len(), before.unwrap_or_default())?;
        self.send(VolumeRecord::Close(attributes::read(entry, found)?))?;
        Ok(SentContent::File(blocks))
    }

    /// Sends the blocks that differ from `before`. Holes are not read, and blocks with zeros become holes.
    fn blocks(&mut self, file: &File, size: u64, mut before: SentBlocks) -> io::Result<SentBlocks> {
        let length = |offset: u64| (size - offset).min(BLOCK_BYTES) as usize;
        let mut sent = SentBlocks::new();
        let mut next = 0;
        while next < size {
            self.sink.step()?;
            let offset = match rustix::fs::seek(file, SeekFrom::Data(next)) {
                Ok(data) if data < size => data - data % BLOCK_BYTES,
                Ok(_) | Err(Errno::NXIO) => break,
                Err(error) => return Err(error.into()),
            };
            next = offset + BLOCK_BYTES;
            let mut bytes = vec![0; length(offset)];
            match file.read_exact_at(&mut bytes, offset) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break, // the file has shrunk
                read => read?,
            }
            if bytes != ZEROS[..bytes.len()] {
                let hash = block_digest(&bytes);
                sent.insert(offset, hash);
                if before.remove(&offset) != Some(hash) {
                    self.send(VolumeRecord::Data { offset, bytes })?;
                }
            }
        }
        for offset in before.into_keys().filter(|offset| *offset < size) {
            self.send(VolumeRecord::Data { offset, bytes: vec![0; length(offset)] })?;
        }
        Ok(sent)
    }

    fn send(&mut self, record: VolumeRecord) -> io::Result<()> {
        while let Some(name) = self.path.get(self.entered) {
            self.sink.record(VolumeRecord::Enter { name: name.clone() })?;
            self.entered += 1;
        }
        self.sink.record(record)
    }
}
