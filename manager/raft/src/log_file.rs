//! The file of the Raft log: entries and metadata in one redb database. Each record is encrypted.
//!
//! All functions can block on the disk. A damaged, moved or missing record causes an error that names the file and the
//! record, and is never mistaken for the end of the log. To detect missing records, the metadata contains the index at
//! which the log ends. Each transaction updates the metadata together with the entries.
//!
//! Not here: detecting that a crash or damage removed the last transaction (`log_disk`), and entries in memory and
//! pending writes (`log`, `log_writer`).

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::{Bound, Range};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use model::object::ClusterId;
use model::wire::codec::{self, DecodeError};
use redb::backends::FileBackend;
use redb::{
    Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, StorageBackend, TableDefinition,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::failure::is_disk_full;
use super::log_disk::LogDisk;
use super::metrics;
use super::seal::{DecryptError, RecordCipher, RecordLocation};
use super::types::{LogEntry, LogId, Vote, entry_bytes};

/// Size of the page cache for the file of the Raft log.
const LOG_FILE_CACHE_BYTES_MAX: usize = 4 << 20;

const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entries");
const MARKS: TableDefinition<&str, &[u8]> = TableDefinition::new("marks");

/// Key of the only record in the metadata table.
const ALL_MARKS: &str = "marks";

#[derive(Debug, thiserror::Error)]
pub enum LogFileError {
    #[error("cannot {action} the Raft log {}", path.display())]
    Database {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: Box<redb::Error>,
    },
    #[error("the Raft log {} is damaged: {what}", path.display())]
    Unseal {
        path: PathBuf,
        what: String,
        #[source]
        source: DecryptError,
    },
    #[error("the Raft log {} is damaged: {what}", path.display())]
    Decode {
        path: PathBuf,
        what: String,
        #[source]
        source: DecodeError,
    },
    #[error("the Raft log {} is damaged: {what}", path.display())]
    Inconsistent { path: PathBuf, what: String },
    #[error("the Raft log {} is damaged: the database panicked", path.display())]
    Panicked { path: PathBuf },
}

impl LogFileError {
    /// Returns `true` if the content of the log file is damaged. Other errors, such as a full disk, return `false`.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Database { source, .. } => match &**source {
                redb::Error::Corrupted(_) => true,
                redb::Error::Io(error) => {
                    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
                }
                _ => false,
            },
            Self::Unseal { .. } | Self::Decode { .. } | Self::Inconsistent { .. } | Self::Panicked { .. } => {
                true
            }
        }
    }
}

impl LogFileError {
    /// Returns `true` if the disk has no space for a write.
    pub fn is_disk_full(&self) -> bool {
        let Self::Database { source, .. } = self else { return false };
        matches!(&**source, redb::Error::Io(error) if is_disk_full(error))
    }
}

/// The Raft member to which the data in a folder belongs. Stored in the log and checked at every start, so that a
/// manager never uses the data of another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftDataOwner {
    pub cluster: ClusterId,
    pub raft_id: u64,
}

/// Everything in the log file except the entries. Stored as one record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogMetadata {
    pub owner: Option<RaftDataOwner>,
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    /// Index after the last entry of the Raft log.
    pub next_index: u64,
    /// Number of successful calls of `commit`. `open` compares it with the number that `log_disk` stores, to detect
    /// that acknowledged writes are missing.
    pub commits: u64,
}

/// One operation of a transaction. The operations of a transaction run in order.
#[derive(Debug)]
pub enum LogWrite {
    Owner(RaftDataOwner),
    Vote(Vote),
    Committed(LogId),
    Entry(LogEntry),
    /// Removes the entry with this index and all later entries.
    TruncateFrom(u64),
    /// Removes the entry with this ID and all earlier entries.
    PurgeUpTo(LogId),
}

pub struct LogFile {
    database: Database,
    disk: LogDisk,
    path: PathBuf,
    sealer: Arc<RecordCipher>,
    /// Copy of the metadata on disk.
    metadata: Mutex<LogMetadata>,
}

/// Opens the log file, or creates it with access for its owner only.
pub fn file_backend(path: &Path) -> Result<FileBackend, LogFileError> {
    let error = |source: redb::Error| LogFileError::Database {
        action: "open",
        path: path.to_path_buf(),
        source: Box::new(source),
    };
    let open = |path| -> std::io::Result<File> {
        OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
    };
    let file = open(path).map_err(|source| error(redb::Error::Io(source)))?;
    let backend = FileBackend::new(file);
    // The database cannot lock the file through `LogDisk`.
    match backend.try_lock_range(Bound::Unbounded, Bound::Unbounded) {
        Ok(true) => Ok(backend),
        Ok(false) => Err(error(redb::Error::DatabaseAlreadyOpen)),
        Err(source) => Err(error(source.into())),
    }
}

impl LogFile {
    /// Opens the log at `path`. All reads and writes go through `backend`, which tests replace to simulate disk faults.
    pub fn open(
        path: &Path,
        backend: impl StorageBackend,
        sealer: Arc<RecordCipher>,
    ) -> Result<Self, LogFileError> {
        let failed = |source: redb::Error| LogFileError::Database {
            action: "open",
            path: path.to_path_buf(),
            source: Box::new(source),
        };
        let (disk, acknowledged) = LogDisk::open(backend).map_err(|source| failed(source.into()))?;
        let database = catch_database_panic(path, || {
            let mut builder = Database::builder();
            builder.set_cache_size(LOG_FILE_CACHE_BYTES_MAX);
            builder.create_with_backend(disk.clone()).map_err(|source| failed(source.into()))
        })?;
        let file = Self { database, disk, path: path.to_path_buf(), sealer, metadata: Mutex::default() };
        // Creates the tables, so that reads need not handle missing ones.
        file.transact("prepare", |_, _| Ok(()))?;
        let marks = file.read_marks()?;
        if let missing @ 1.. = acknowledged.saturating_sub(marks.commits) {
            return Err(file.inconsistent(format!("the last {missing} acknowledged writes are missing")));
        }
        *file.metadata.lock().expect("no holder panics") = marks;
        file.disk.accept().map_err(|source| failed(source.into()))?;
        Ok(file)
    }

    /// Returns the owner of the log. A new log has no owner yet, so `owner` becomes its owner.
    pub fn owner_or(&self, owner: RaftDataOwner) -> Result<RaftDataOwner, LogFileError> {
        match self.metadata().owner {
            Some(found) => Ok(found),
            None => self.commit(&[LogWrite::Owner(owner)]).map(|()| owner),
        }
    }

    /// Applies all operations or none. On success, they are on disk.
    pub fn commit(&self, writes: &[LogWrite]) -> Result<(), LogFileError> {
        let mut present = self.metadata.lock().expect("no holder panics");
        let mut next = present.clone();
        next.commits += 1;
        self.transact("write", |entries, marks| {
            for write in writes {
                match write {
                    LogWrite::Owner(owner) => next.owner = Some(*owner),
                    LogWrite::Vote(vote) => next.vote = Some(*vote),
                    LogWrite::Committed(log_id) => next.committed = Some(*log_id),
                    LogWrite::Entry(entry) => {
                        let index = entry.log_id.index();
                        next.next_index = index + 1;
                        let record = self.sealed_entry(entry);
                        entries.insert(index, record.as_slice())?;
                        metrics::LOG_WRITTEN_BYTES.add(record.len() as u64);
                    }
                    LogWrite::TruncateFrom(index) => {
                        next.next_index = next.next_index.min(*index);
                        entries.retain_in(*index.., |_, _| false)?;
                    }
                    LogWrite::PurgeUpTo(log_id) => {
                        next.purged = Some(*log_id);
                        next.next_index = next.next_index.max(log_id.index() + 1);
                        entries.retain_in(..=log_id.index(), |_, _| false)?;
                    }
                }
            }
            marks.insert(ALL_MARKS, self.sealed_metadata(&next).as_slice())?;
            Ok(())
        })?;
        let acknowledged = self.disk.acknowledge(next.commits);
        *present = next;
        acknowledged.map_err(|source| self.database_error("write", redb::Error::Io(source)))
    }

    /// Re-encrypts the metadata, and all entries from index `from` that are not encrypted with the current data key.
    /// Stops after reading `bytes_max` bytes, so that other writes need not wait long.
    ///
    /// Applies all changes or none. Returns the index at which the next call must continue, or `None` at the end of the
    /// log.
    pub fn reencrypt(&self, from: u64, bytes_max: usize) -> Result<Option<u64>, LogFileError> {
        let present = self.metadata.lock().expect("no holder panics").clone();
        let mut bytes = 0;
        let mut old = Vec::new();
        let mut next = None;
        catch_database_panic(&self.path, || {
            let table = self.read(|transaction| Ok(transaction.open_table(ENTRIES)?))?;
            for item in table.range(from..).map_err(|source| self.database_error("read", source))? {
                let (key, record) = item.map_err(|source| self.database_error("read", source))?;
                let index = key.value();
                let record = record.value();
                if bytes >= bytes_max {
                    next = Some(index);
                    break;
                }
                bytes += record.len();
                if !self.sealer.is_current(RecordLocation::Entry { index }, record) {
                    old.push((index, record.to_vec()));
                }
            }
            Ok(())
        })?;
        let mut sealed = Vec::with_capacity(old.len());
        for (index, record) in old {
            let place = RecordLocation::Entry { index };
            let plain = self.unsealed(place, &record, || format!("entry {index}"))?;
            sealed.push((index, self.sealer.encrypt(place, &plain)));
        }
        self.transact("re-encrypt", |entries, marks| {
            for (index, record) in &sealed {
                entries.insert(index, record.as_slice())?;
            }
            marks.insert(ALL_MARKS, self.sealed_metadata(&present).as_slice())?;
            Ok(())
        })?;
        Ok(next)
    }

    pub fn metadata(&self) -> LogMetadata {
        self.metadata.lock().expect("no holder panics").clone()
    }

    fn read_marks(&self) -> Result<LogMetadata, LogFileError> {
        catch_database_panic(&self.path, || {
            let table = self.read(|transaction| Ok(transaction.open_table(MARKS)?))?;
            if let Some(record) = self.read_from(&table, ALL_MARKS)? {
                return self.open_record(RecordLocation::LogMetadata, &record, || "its marks".into());
            }
            let entries = self.read(|transaction| Ok(transaction.open_table(ENTRIES)?))?;
            let is_empty = |table: Result<bool, redb::StorageError>| {
                table.map_err(|source| self.database_error("read", source))
            };
            if is_empty(table.is_empty())? && is_empty(entries.is_empty())? {
                Ok(LogMetadata::default())
            } else {
                Err(self.inconsistent("its metadata is missing".into()))
            }
        })
    }

    /// Returns the entries in `range` in order, without gaps. Stops when their size reaches `bytes_max`.
    pub fn entries(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<LogEntry>, LogFileError> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        self.each_entry(range, |entry| {
            bytes += entry_bytes(&entry);
            entries.push(entry);
            bytes < bytes_max
        })?;
        Ok(entries)
    }

    /// Passes each entry in `range` to `take`, until `take` returns `false`.
    pub fn each_entry(
        &self,
        range: Range<u64>,
        mut take: impl FnMut(LogEntry) -> bool,
    ) -> Result<(), LogFileError> {
        // Keep the present data keys for this read. If the log is re-encrypted in the meantime, the read transaction
        // still returns the old records.
        let before = self.sealer.with_fixed_keys();
        catch_database_panic(&self.path, || {
            let table = self.read(|transaction| Ok(transaction.open_table(ENTRIES)?))?;
            let mut expected = None;
            let found = table.range(range).map_err(|source| self.database_error("read", source))?;
            for item in found {
                let (key, record) = item.map_err(|source| self.database_error("read", source))?;
                let index = key.value();
                if let Some(expected) = expected
                    && expected != index
                {
                    return Err(
                        self.inconsistent(format!("entry {} is followed by entry {index}", expected - 1))
                    );
                }
                let place = RecordLocation::Entry { index };
                let what = || format!("entry {index}");
                let entry: LogEntry = match before.decrypt(place, record.value()) {
                    Ok(plain) => self.decoded(&plain, what)?,
                    Err(_) => self.open_record(place, record.value(), what)?,
                };
                if entry.log_id.index() != index {
                    return Err(self.inconsistent(format!(
                        "entry {index} has the wrong index {}",
                        entry.log_id.index()
                    )));
                }
                expected = Some(index + 1);
                if !take(entry) {
                    break;
                }
            }
            Ok(())
        })
    }

    pub fn inconsistent(&self, what: String) -> LogFileError {
        LogFileError::Inconsistent { path: self.path.clone(), what }
    }

    fn transact(
        &self,
        action: &'static str,
        steps: impl FnOnce(
            &mut redb::Table<'_, u64, &'static [u8]>,
            &mut redb::Table<'_, &'static str, &'static [u8]>,
        ) -> Result<(), redb::Error>,
    ) -> Result<(), LogFileError> {
        let run = || -> Result<(), redb::Error> {
            let transaction = self.database.begin_write()?;
            {
                let mut entries = transaction.open_table(ENTRIES)?;
                let mut marks = transaction.open_table(MARKS)?;
                steps(&mut entries, &mut marks)?;
            }
            Ok(transaction.commit()?)
        };
        catch_database_panic(&self.path, || run().map_err(|source| self.database_error(action, source)))
    }

    fn read<T>(
        &self,
        step: impl FnOnce(&redb::ReadTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, LogFileError> {
        self.database
            .begin_read()
            .map_err(redb::Error::from)
            .and_then(|transaction| step(&transaction))
            .map_err(|source| self.database_error("read", source))
    }

    fn read_from(
        &self,
        table: &redb::ReadOnlyTable<&'static str, &'static [u8]>,
        name: &'static str,
    ) -> Result<Option<Vec<u8>>, LogFileError> {
        let record = table.get(name).map_err(|source| self.database_error("read", source))?;
        Ok(record.map(|record| record.value().to_vec()))
    }

    fn sealed_entry(&self, entry: &LogEntry) -> Vec<u8> {
        let place = RecordLocation::Entry { index: entry.log_id.index() };
        self.sealer.encrypt_appended(place, entry_bytes(entry), |record| codec::encode_into(record, entry))
    }

    fn sealed_metadata(&self, metadata: &LogMetadata) -> Vec<u8> {
        self.sealer.encrypt(RecordLocation::LogMetadata, &codec::encode(metadata))
    }

    fn open_record<T: DeserializeOwned>(
        &self,
        place: RecordLocation,
        record: &[u8],
        what: impl Fn() -> String,
    ) -> Result<T, LogFileError> {
        self.decoded(&self.unsealed(place, record, &what)?, what)
    }

    fn decoded<T: DeserializeOwned>(
        &self,
        plain: &[u8],
        what: impl Fn() -> String,
    ) -> Result<T, LogFileError> {
        codec::decode(plain).map_err(|source| LogFileError::Decode {
            path: self.path.clone(),
            what: what(),
            source,
        })
    }

    fn unsealed(
        &self,
        place: RecordLocation,
        record: &[u8],
        what: impl Fn() -> String,
    ) -> Result<Zeroizing<Vec<u8>>, LogFileError> {
        self.sealer.decrypt(place, record).map_err(|source| LogFileError::Unseal {
            path: self.path.clone(),
            what: what(),
            source,
        })
    }

    fn database_error(&self, action: &'static str, source: impl Into<redb::Error>) -> LogFileError {
        LogFileError::Database { action, path: self.path.clone(), source: Box::new(source.into()) }
    }
}

impl Drop for LogFile {
    fn drop(&mut self) {
        self.disk.close();
    }
}

/// Converts a panic of the database into an error. Redb can panic when it reads a damaged file.
fn catch_database_panic<T>(
    path: &Path,
    work: impl FnOnce() -> Result<T, LogFileError>,
) -> Result<T, LogFileError> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(LogFileError::Panicked { path: path.to_path_buf() }))
}
