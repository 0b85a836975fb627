//! Lets a transfer reuse an earlier copy on its target, so that only the changes cross the network.
//!
//! The target copies its earlier copy into the incoming folder, and describes this *base* to the source. The earlier copy
//! itself never changes. The source does not trust the description: it only decides which blocks are left out, and its
//! size is limited.

use std::io;
use std::path::Path;

use model::time::Timestamp;
use model::wire::volumes::{BaseRecord, VolumeRecord};

use super::handle::{check_depth, invalid};
use super::helper::HelperPacker;
use super::pack::{
    BLOCK_BYTES, PackPass, RecordSink, SentBlocks, SentContent, SentEntries, SentEntry, block_digest,
};
use super::survey::FolderSurvey;
use super::unpack::FolderUnpacker;

/// Number of records that the base of even an empty volume may have.
const BASE_RECORDS_MIN: u64 = 100_000;
/// Linux's limit for the name of a file.
const NAME_BYTES_MAX: usize = 255;

/// Builds the index of a base from its records, on the source.
pub struct BaseReader {
    records_left: u64,
    top: SentEntries,
    folders: Vec<(Vec<u8>, SentEntries)>,
    file: Option<(Vec<u8>, SentBlocks)>,
}

struct BaseSink<'a> {
    unpacker: &'a mut FolderUnpacker,
    send: &'a mut dyn FnMut(BaseRecord) -> io::Result<()>,
    records_left: u64,
}

/// Returns the limit for the base of a volume, which permits about twice the size of the volume.
pub fn records_max(volume: &FolderSurvey) -> u64 {
    BASE_RECORDS_MIN + 2 * (3 * volume.entries + volume.disk_bytes / BLOCK_BYTES)
}

/// Copies `earlier` into the empty folder of `unpacker`, and sends the records of the result, without `End`. At the limit,
/// the base only contains a part of `earlier`.
pub fn copy(
    earlier: &Path,
    unpacker: &mut FolderUnpacker,
    records_max: u64,
    send: &mut dyn FnMut(BaseRecord) -> io::Result<()>,
) -> io::Result<()> {
    let mut sink = BaseSink { unpacker, send, records_left: records_max };
    match HelperPacker::new(earlier).pass(PackPass::Live { now: Timestamp::default() }, &mut sink) {
        Err(error) if error.kind() == io::ErrorKind::OutOfMemory && sink.records_left == 0 => {
            sink.unpacker.abandon_pass();
            Ok(())
        }
        copied => copied,
    }
}

impl RecordSink for BaseSink<'_> {
    fn record(&mut self, record: VolumeRecord) -> io::Result<()> {
        let described = match &record {
            VolumeRecord::Enter { name } => BaseRecord::Folder(name.clone()),
            VolumeRecord::Open { name, .. } => BaseRecord::File(name.clone()),
            VolumeRecord::Data { offset, bytes } => {
                BaseRecord::Block { offset: *offset, digest: block_digest(bytes) }
            }
            VolumeRecord::Close(_) => BaseRecord::Close,
            VolumeRecord::HardLink { name, .. } | VolumeRecord::Special { name, .. } => {
                BaseRecord::Other(name.clone())
            }
            VolumeRecord::Remove { .. } | VolumeRecord::End { .. } => return Ok(()),
        };
        self.records_left = self.records_left.checked_sub(1).ok_or(io::ErrorKind::OutOfMemory)?;
        self.unpacker.apply(record)?;
        (self.send)(described)
    }
}

impl BaseReader {
    pub fn new(records_max: u64) -> Self {
        Self { records_left: records_max, top: SentEntries::new(), folders: Vec::new(), file: None }
    }

    /// Applies one record. Returns the index after `End`.
    pub fn apply(&mut self, record: BaseRecord) -> io::Result<Option<SentEntries>> {
        if record != BaseRecord::End {
            let left = self.records_left.checked_sub(1);
            self.records_left = left.ok_or_else(|| invalid("the target has described too many files"))?;
        }
        match record {
            BaseRecord::Folder(name) | BaseRecord::File(name) | BaseRecord::Other(name)
                if name.len() > NAME_BYTES_MAX || self.file.is_some() =>
            {
                return Err(invalid("the target has described an invalid file"));
            }
            BaseRecord::Folder(name) => {
                check_depth(self.folders.len() + 1)?;
                self.folders.push((name, SentEntries::new()));
            }
            BaseRecord::File(name) => self.file = Some((name, SentBlocks::new())),
            BaseRecord::Block { offset, digest } => {
                let file = self.file.as_mut().filter(|_| offset % BLOCK_BYTES == 0);
                let (_, blocks) = file.ok_or_else(|| invalid("the target has described an invalid block"))?;
                blocks.insert(offset, digest);
            }
            BaseRecord::Close => self.close(),
            BaseRecord::Other(name) => self.insert(name, SentContent::Special),
            BaseRecord::End => {
                while self.file.is_some() || !self.folders.is_empty() {
                    self.close();
                }
                return Ok(Some(std::mem::take(&mut self.top)));
            }
        }
        Ok(None)
    }

    fn close(&mut self) {
        if let Some((name, blocks)) = self.file.take() {
            self.insert(name, SentContent::File(blocks));
        } else if let Some((name, entries)) = self.folders.pop() {
            self.insert(name, SentContent::Folder(entries));
        }
    }

    fn insert(&mut self, name: Vec<u8>, content: SentContent) {
        let folder = self.folders.last_mut().map_or(&mut self.top, |(_, entries)| entries);
        folder.insert(name, SentEntry::unconfirmed(content));
    }
}
