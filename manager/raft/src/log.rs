//! The Raft log as openraft uses it. New entries are readable immediately, and are acknowledged when they are on disk.
//!
//! A limited amount of recent entries stays in memory. Older entries are read from the file. All writes go through
//! `log_writer`, in the order of the calls.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, Mutex, RwLock};

use model::error_chain::Report;
use model::limits::LOG_MEMORY_BYTES_MAX;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::{mpsc, oneshot};

use super::failure::FailureLatch;
use super::log_file::{LogFile, LogFileError, LogMetadata};
use super::log_writer::{LogOperation, RaftLogWriter, SharedFile, closed};
use super::types::{LogEntry, LogId, TypeConfig, Vote, entry_bytes};

/// Maximum number of operations that can wait for the writer of the Raft log. When the queue is full, the senders
/// wait.
const LOG_QUEUE_OPERATIONS_MAX: usize = 256;
/// Maximum size of the Raft log entries in one message to a follower. A single larger entry is still sent.
const LOG_READ_BYTES_MAX: usize = 2 << 20;

/// Handle to the Raft log. Clones refer to the same log.
#[derive(Clone)]
pub struct LogStore {
    cache: Arc<Mutex<LogCache>>,
    file: SharedFile,
    operations: mpsc::Sender<LogOperation>,
    failure: FailureLatch,
}

/// The part of the Raft log that is in memory: recent entries and metadata.
#[derive(Default)]
pub struct LogCache {
    purged: Option<LogId>,
    last: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// Index of the first entry in the log. Equals the next index while the log is empty.
    first: u64,
    /// The most recent entries, in order. Earlier entries are only in the file.
    recent: VecDeque<LogEntry>,
    recent_bytes: usize,
    /// All log entries before this index are on disk, so they can be removed from memory.
    flushed_next: u64,
}

impl LogStore {
    /// Checks every record of the log and starts the writer thread. Can block on the disk.
    pub fn new(file: LogFile, failure: FailureLatch) -> Result<Self, LogFileError> {
        let marks = file.metadata();
        let committed = marks.committed;
        let cache = LogCache::load(&file, marks)?;
        let durable_next = cache.flushed_next;
        let (operations, receiver) = mpsc::channel(LOG_QUEUE_OPERATIONS_MAX);
        let cache = Arc::new(Mutex::new(cache));
        let file = Arc::new(RwLock::new(Some(file)));
        let writer = RaftLogWriter {
            file: file.clone(),
            operations: receiver,
            cache: cache.clone(),
            failure: failure.clone(),
            durable_next,
            committed,
        };
        std::thread::Builder::new()
            .name("raft-log".into())
            .spawn(move || writer.run())
            .expect("the system can start a thread for the Raft log");
        Ok(Self { cache, file, operations, failure })
    }

    /// Re-encrypts all records that are not encrypted with the current data key. Works in small parts, so that other
    /// writes can run in between.
    pub async fn reencrypt(&self) -> io::Result<()> {
        let mut from = Some(0);
        while let Some(start) = from {
            from = self.reencrypt_part(start).await?;
        }
        Ok(())
    }

    /// Re-encrypts one part of the log, starting at index `from`. Returns the index at which the next part starts, or
    /// `None` at the end.
    pub async fn reencrypt_part(&self, from: u64) -> io::Result<Option<u64>> {
        let (done, resealed) = oneshot::channel();
        self.enqueue(LogOperation::Reencrypt { from, done }).await?;
        resealed.await.map_err(|_| closed())?
    }

    /// Waits until all entries in the log are on disk.
    pub async fn flush(&self) -> io::Result<()> {
        self.enqueue_and_wait(|done| LogOperation::Flush { done }).await
    }

    /// Returns the term of the last vote and the index of the last entry.
    pub fn last_term_and_index(&self) -> (u64, Option<u64>) {
        let cache = self.cache.lock().expect("no holder panics");
        (cache.vote.map_or(0, |vote| vote.leader_id.term), cache.last.map(|last| last.index()))
    }

    /// Returns `true` if the leader of `term` has a different entry in place of one that is committed on this manager.
    ///
    /// `entries` contains the IDs of entries in the log of that leader, from last to first. Such a difference is only
    /// possible if a majority has lost data. Openraft does not detect it, and would replace the committed entry.
    pub async fn contradicts(&self, term: u64, mut entries: impl Iterator<Item = LogId>) -> io::Result<bool> {
        let (voted, committed) = {
            let cache = self.cache.lock().expect("no holder panics");
            (cache.vote.map_or(0, |vote| vote.leader_id.term), cache.committed)
        };
        // Openraft rejects leaders of an earlier term, so their entries need no check.
        let Some(committed) = committed.filter(|_| term >= voted) else { return Ok(false) };
        // It is sufficient to compare the last entry that both logs have. If it is the same, all earlier entries are
        // the same, too.
        let Some(theirs) = entries.find(|entry| entry.index() <= committed.index()) else { return Ok(false) };
        if theirs.index() == committed.index() {
            return Ok(theirs != committed);
        }
        let own = self.read(theirs.index()..theirs.index() + 1, usize::MAX).await?;
        Ok(own.first().is_some_and(|own| own.log_id != theirs))
    }

    /// Writes all waiting operations and closes the file. All clones of this handle become unusable.
    pub async fn close(&self) -> io::Result<()> {
        let (done, closed) = oneshot::channel();
        if self.operations.send(LogOperation::Close { done }).await.is_err() {
            return Ok(());
        }
        closed.await.unwrap_or(Ok(()))
    }

    async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<LogEntry>> {
        let (mut recent, older) = self.cache.lock().expect("no holder panics").read(range, bytes_max);
        let Some(older) = older else { return Ok(recent) };
        let file = self.file.clone();
        let wanted = older.clone();
        let read = tokio::task::spawn_blocking(move || {
            let file = file.read().expect("no holder panics");
            Some(file.as_ref()?.entries(wanted, bytes_max))
        });
        let mut entries = match read.await {
            Ok(Some(Ok(entries))) => entries,
            Ok(Some(Err(error))) => {
                self.failure.set_file_error(&error, error.is_disk_full());
                return Err(io::Error::other(Report(&error).to_string()));
            }
            Ok(None) => return Err(closed()), // not a failure: the log was closed during the read
            Err(error) => return Err(io::Error::other(error)),
        };
        let gap_from = entries.last().map_or(older.start, |last| last.log_id.index() + 1);
        let starts_late = entries.first().is_none_or(|first| first.log_id.index() > older.start);
        // Entries at the start of the range can have been purged during the read. If any other entry is missing, the
        // log is damaged.
        let first = self.cache.lock().expect("no holder panics").first;
        let due = first.clamp(older.start, older.end);
        if starts_late && entries.first().map_or(older.end, |first| first.log_id.index()) > due {
            let error = format!("entry {due} is missing in the Raft log");
            self.failure.set(&error);
            return Err(io::Error::other(error));
        }
        if entries.is_empty() || gap_from == older.end {
            entries.append(&mut recent);
        }
        Ok(entries)
    }

    async fn enqueue(&self, operation: LogOperation) -> io::Result<()> {
        self.operations.send(operation).await.map_err(|_| closed())
    }

    async fn enqueue_and_wait(
        &self,
        make: impl FnOnce(oneshot::Sender<io::Result<()>>) -> LogOperation,
    ) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.enqueue(make(done)).await?;
        written.await.map_err(|_| closed())?
    }
}

impl LogCache {
    fn load(file: &LogFile, marks: LogMetadata) -> Result<Self, LogFileError> {
        let mut cache = LogCache {
            purged: marks.purged,
            last: marks.purged,
            vote: marks.vote,
            committed: marks.committed,
            first: marks.purged.map_or(0, |purged| purged.index() + 1),
            flushed_next: u64::MAX,
            ..LogCache::default()
        };
        let due = cache.first;
        file.each_entry(0..u64::MAX, |entry| {
            cache.push(entry);
            cache.evict();
            true
        })?;
        cache.flushed_next = cache.next();
        if cache.first != due {
            return Err(file.inconsistent(format!("its first entry is {}, expected {due}", cache.first)));
        }
        if cache.next() != marks.next_index {
            let found = cache.next();
            let due = marks.next_index;
            return Err(file.inconsistent(format!("it ends before entry {found}, expected {due}")));
        }
        Ok(cache)
    }

    pub fn committed(&self) -> Option<LogId> {
        self.committed
    }

    /// Records that all entries before `next` are on disk, so that they can be removed from memory.
    pub fn mark_flushed(&mut self, next: u64) {
        self.flushed_next = next;
        self.evict();
    }

    /// Returns the entries of `range` that are in memory, and the part of `range` before them that must be read from
    /// the file.
    fn read(&self, range: Range<u64>, bytes_max: usize) -> (Vec<LogEntry>, Option<Range<u64>>) {
        let recent_start = self.recent.front().map_or(self.next(), |first| first.log_id.index());
        let older = range.start.max(self.first)..range.end.min(recent_start);
        let start = self.position(range.start);
        let end = self.position(range.end).max(start);
        let mut bytes = 0;
        let enough = |entry: &&LogEntry| {
            let enough = bytes >= bytes_max;
            bytes += entry_bytes(entry);
            !enough
        };
        let recent = self.recent.range(start..end).take_while(enough).cloned().collect();
        (recent, (!older.is_empty()).then_some(older))
    }

    fn next(&self) -> u64 {
        self.last.map_or(0, |last| last.index() + 1)
    }

    fn position(&self, index: u64) -> usize {
        self.recent.partition_point(|entry| entry.log_id.index() < index)
    }

    fn push(&mut self, entry: LogEntry) {
        if self.first == self.next() {
            self.first = entry.log_id.index();
        }
        self.last = Some(entry.log_id);
        self.recent_bytes += entry_bytes(&entry);
        self.recent.push_back(entry);
    }

    /// Removes the oldest entries from memory, until the memory limit is met or the next entry is not on disk yet.
    fn evict(&mut self) {
        while self.recent_bytes > LOG_MEMORY_BYTES_MAX {
            match self.recent.front() {
                Some(first) if first.log_id.index() < self.flushed_next => self.pop_front(),
                _ => break,
            }
        }
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.recent.pop_front() {
            self.recent_bytes -= entry_bytes(&entry);
        }
    }

    fn truncate(&mut self, last: Option<LogId>) {
        let keep = self.position(last.map_or(0, |last| last.index() + 1));
        for entry in self.recent.drain(keep..) {
            self.recent_bytes -= entry_bytes(&entry);
        }
        self.last = last;
        self.first = self.first.min(self.next());
    }

    fn purge(&mut self, log_id: LogId) {
        while self.recent.front().is_some_and(|first| first.log_id.index() <= log_id.index()) {
            self.pop_front();
        }
        self.purged = Some(log_id);
        self.last = self.last.max(self.purged);
        self.first = log_id.index() + 1;
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<LogEntry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start..end, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        self.read(start..end, LOG_READ_BYTES_MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.cache.lock().expect("no holder panics").vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let cache = self.cache.lock().expect("no holder panics");
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.enqueue_and_wait(|done| LogOperation::Vote { vote: *vote, done }).await?;
        self.cache.lock().expect("no holder panics").vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.cache.lock().expect("no holder panics").committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.cache.lock().expect("no holder panics").committed)
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<LogEntry> = entries.into_iter().collect();
        {
            let mut cache = self.cache.lock().expect("no holder panics");
            entries.iter().cloned().for_each(|entry| cache.push(entry));
        }
        self.enqueue(LogOperation::Append { entries, done }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index() + 1);
        {
            let mut cache = self.cache.lock().expect("no holder panics");
            if cache.last.is_none_or(|present| present.index() < from) {
                return Ok(());
            }
            cache.truncate(last);
        }
        self.enqueue_and_wait(|done| LogOperation::TruncateFrom { index: from, done }).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.cache.lock().expect("no holder panics").purge(log_id);
        self.enqueue(LogOperation::PurgeUpTo { log_id }).await
    }
}
