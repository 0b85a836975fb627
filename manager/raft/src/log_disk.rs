//! Storage backend for the database of the Raft log. It distinguishes damage from an incomplete write, and leaves a
//! damaged file unchanged.
//!
//! If the last commit is incomplete, the database returns to the previous commit. This is correct after a crash. If the
//! commit was complete and was damaged later, however, the database would silently lose acknowledged writes. The first
//! page of the file therefore contains the number of the last acknowledged commit. It is written after the sync of that
//! commit and needs no sync of its own. After a power failure, the number can be as old as the last write-back of the
//! kernel.
//!
//! If a database was closed cleanly, redb does not verify its pages at the next start, and panics if they are damaged.
//! This backend therefore rejects the writes that mark the database as closed, so that redb verifies all pages at every
//! start.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use aws_lc_rs::digest::{SHA256, digest};
use redb::{BackendError, StorageBackend};

/// Size of the first page of the file. This page is hidden from the database and contains the number of the last
/// acknowledged commit. It is as large as a database page, so that all pages stay aligned.
const FIRST_PAGE_BYTES: u64 = 4096;
const MARK_BYTES: usize = 8 + 8;

/// Storage backend of the Raft log. Clones refer to the same file.
#[derive(Clone, Debug)]
pub struct LogDisk(Arc<LogDiskState>);

#[derive(Debug)]
struct LogDiskState {
    disk: Box<dyn StorageBackend>,
    /// Changes that the database made while it was opening the file. They stay in memory until `accept` writes them, so
    /// that a damaged file remains unchanged.
    pending: Mutex<Option<Pending>>,
    closed: AtomicBool,
}

#[derive(Debug)]
struct Pending {
    length: u64,
    changes: Vec<DiskChange>,
}

#[derive(Debug)]
enum DiskChange {
    Write { offset: u64, data: Vec<u8> },
    SetLength(u64),
    Sync,
}

impl LogDisk {
    /// Opens the file of the Raft log. Returns the storage backend, and the number of the last acknowledged commit. The
    /// file stays unchanged until `accept` is called.
    pub fn open(disk: impl StorageBackend) -> io::Result<(Self, u64)> {
        let length = disk.len()?;
        let (acknowledged, changes) = if length == 0 {
            let first_page = DiskChange::Write { offset: 0, data: mark(0).into() };
            (0, vec![DiskChange::SetLength(FIRST_PAGE_BYTES), first_page])
        } else {
            let damaged = || io::Error::new(io::ErrorKind::InvalidData, "its first page is damaged");
            if length < FIRST_PAGE_BYTES {
                return Err(damaged());
            }
            let mut found = [0; MARK_BYTES];
            disk.read(0, &mut found)?;
            let number = u64::from_be_bytes(*found.first_chunk().expect("the mark is longer"));
            if found != mark(number) {
                return Err(damaged());
            }
            (number, Vec::new())
        };
        let pending = Pending { length: length.max(FIRST_PAGE_BYTES), changes };
        let disk = Box::new(disk);
        let pending = Mutex::new(Some(pending));
        Ok((Self(Arc::new(LogDiskState { disk, pending, closed: AtomicBool::new(false) })), acknowledged))
    }

    /// Writes the changes that the database made while it was opening the file, in the original order. All later
    /// changes go to the disk immediately.
    pub fn accept(&self) -> io::Result<()> {
        for change in self.pending().take().into_iter().flat_map(|pending| pending.changes) {
            match change {
                DiskChange::Write { offset, data } => self.0.disk.write(offset, &data)?,
                DiskChange::SetLength(length) => self.0.disk.set_len(length)?,
                DiskChange::Sync => self.0.disk.sync_data()?,
            }
        }
        Ok(())
    }

    /// Stores the number of a database commit in the first page of the Raft log's file. Call this when the commit is on
    /// disk, before acknowledging it.
    pub fn acknowledge(&self, commit: u64) -> io::Result<()> {
        Ok(self.0.disk.write(0, &mark(commit))?)
    }

    /// Rejects all further writes to the file of the Raft log.
    pub fn close(&self) {
        self.0.closed.store(true, Ordering::SeqCst);
    }

    /// Applies a change to the disk. While the file is being opened, keeps the change in memory instead.
    fn change(
        &self,
        change: impl FnOnce() -> DiskChange,
        on_disk: impl FnOnce(&dyn StorageBackend) -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        if self.0.closed.load(Ordering::SeqCst) {
            return Err(io::Error::other("the Raft log is closed").into());
        }
        if let Some(pending) = &mut *self.pending() {
            let change = change();
            if let DiskChange::SetLength(length) = change {
                pending.length = length;
            }
            pending.changes.push(change);
            return Ok(());
        }
        on_disk(&*self.0.disk)
    }

    fn pending(&self) -> MutexGuard<'_, Option<Pending>> {
        self.0.pending.lock().expect("no holder panics")
    }
}

impl StorageBackend for LogDisk {
    fn len(&self) -> Result<u64, BackendError> {
        let pending = self.pending().as_ref().map(|pending| pending.length);
        Ok(pending.map_or_else(|| self.0.disk.len(), Ok)? - FIRST_PAGE_BYTES)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let offset = offset + FIRST_PAGE_BYTES;
        if let Some(pending) = &*self.pending() {
            return Ok(pending.read(&*self.0.disk, offset, out)?);
        }
        self.0.disk.read(offset, out)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let length = length + FIRST_PAGE_BYTES;
        self.change(|| DiskChange::SetLength(length), |disk| disk.set_len(length))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.change(|| DiskChange::Sync, |disk| disk.sync_data())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let offset = offset + FIRST_PAGE_BYTES;
        self.change(|| DiskChange::Write { offset, data: data.into() }, |disk| disk.write(offset, data))
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.disk.close()
    }
}

impl Pending {
    /// Reads from the file of the Raft log as if the pending changes, which are still only in memory, had already been
    /// written.
    fn read(&self, disk: &dyn StorageBackend, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if offset + out.len() as u64 > self.length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // `place` converts a position on the disk into an index of `out`. Positions outside of `out` become its start
        // or end.
        let end = out.len();
        let place = |at: u64| usize::try_from(at.saturating_sub(offset)).unwrap_or(usize::MAX).min(end);
        let present = place(disk.len()?);
        if present > 0 {
            disk.read(offset, &mut out[..present])?;
        }
        out[present..].fill(0);
        for change in &self.changes {
            match change {
                DiskChange::Write { offset: start, data } => {
                    let from = place(*start);
                    let to = place(start + data.len() as u64);
                    let skipped = usize::try_from(offset.saturating_sub(*start)).unwrap_or(usize::MAX);
                    if from < to {
                        out[from..to].copy_from_slice(&data[skipped..][..to - from]);
                    }
                }
                DiskChange::SetLength(length) => out[place(*length)..].fill(0),
                DiskChange::Sync => {}
            }
        }
        Ok(())
    }
}

fn mark(number: u64) -> [u8; MARK_BYTES] {
    let mut mark = [0; MARK_BYTES];
    mark[..8].copy_from_slice(&number.to_be_bytes());
    let sum = digest(&SHA256, &[b"raft log ", &mark[..8]].concat());
    mark[8..].copy_from_slice(&sum.as_ref()[..8]);
    mark
}
