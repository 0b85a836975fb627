//! Group commit: one thread writes everything that Raft must store durably.
//!
//! The thread takes all waiting operations, writes them in one transaction with one sync, and then notifies the
//! callers. While the disk is busy, more operations accumulate. A slow disk therefore leads to larger batches instead
//! of a longer queue. Operations reach the disk in the order in which they were submitted.
//!
//! After an error, the thread writes and acknowledges nothing more.

use std::io;
use std::sync::{Arc, Mutex, RwLock};

use model::error_chain::Report;
use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot};

use super::failure::FailureLatch;
use super::log::LogCache;
use super::log_file::{LogFile, LogWrite};
use super::types::{LogEntry, LogId, TypeConfig, Vote, entry_bytes};

/// Maximum number of Raft log operations in one transaction. Each transaction costs one sync.
const LOG_BATCH_OPERATIONS_MAX: usize = 1024;
/// When the entries in one transaction of the Raft log reach this size, no further operation is added to the
/// transaction.
const LOG_BATCH_BYTES_MAX: usize = 16 << 20;
/// Maximum size of the Raft log entries that are re-encrypted in one transaction after the data key has changed. The
/// limit is low, because new log entries cannot be written during such a transaction.
const LOG_REENCRYPT_BYTES_MAX: usize = 1 << 20;

/// An operation on the log file, and the channel that reports its completion.
pub enum LogOperation {
    Append {
        entries: Vec<LogEntry>,
        done: IOFlushed<TypeConfig>,
    },
    Vote {
        vote: Vote,
        done: WriteCompletion,
    },
    TruncateFrom {
        index: u64,
        done: WriteCompletion,
    },
    PurgeUpTo {
        log_id: LogId,
    },
    /// Writes nothing. Completes when all earlier operations are on disk.
    Flush {
        done: WriteCompletion,
    },
    /// Re-encrypts a part of the log with the current data key. Returns the index at which the next part starts.
    Reencrypt {
        from: u64,
        done: oneshot::Sender<io::Result<Option<u64>>>,
    },
    Close {
        done: WriteCompletion,
    },
}

pub type WriteCompletion = oneshot::Sender<io::Result<()>>;

/// The log file, shared by the writer and all readers. `None` after the log was closed.
pub type SharedFile = Arc<RwLock<Option<LogFile>>>;

pub struct RaftLogWriter {
    pub file: SharedFile,
    pub operations: mpsc::Receiver<LogOperation>,
    pub cache: Arc<Mutex<LogCache>>,
    pub failure: FailureLatch,
    /// Index after the last entry on disk.
    pub durable_next: u64,
    /// The last commit index that was written to disk. It can be older than the commit index in memory.
    pub committed: Option<LogId>,
}

impl RaftLogWriter {
    /// Processes operations until `Close`, or until the last handle is dropped.
    pub fn run(mut self) {
        while let Some(first) = self.operations.blocking_recv() {
            let batch = self.gather(first);
            let outcome = self.write(&batch);
            let mut closing = Vec::new();
            for operation in batch {
                let outcome = copy(&outcome);
                match operation {
                    LogOperation::Append { done, .. } => done.io_completed(outcome),
                    // Sending fails if the caller has stopped waiting. This does not matter, because the data is
                    // already written.
                    LogOperation::Vote { done, .. }
                    | LogOperation::TruncateFrom { done, .. }
                    | LogOperation::Flush { done } => {
                        let _ = done.send(outcome);
                    }
                    LogOperation::PurgeUpTo { .. } => {}
                    LogOperation::Reencrypt { from, done } => {
                        let _ = done.send(outcome.and_then(|()| self.reencrypt(from)));
                    }
                    LogOperation::Close { done } => closing.push((done, outcome)),
                }
            }
            if !closing.is_empty() {
                drop(self.file.write().expect("no holder panics").take());
                for (done, outcome) in closing {
                    let _ = done.send(outcome);
                }
                return;
            }
        }
    }

    fn gather(&mut self, first: LogOperation) -> Vec<LogOperation> {
        let mut bytes = first.bytes();
        let mut batch = vec![first];
        while batch.len() < LOG_BATCH_OPERATIONS_MAX && bytes < LOG_BATCH_BYTES_MAX {
            let Ok(next) = self.operations.try_recv() else { break };
            bytes += next.bytes();
            batch.push(next);
        }
        batch
    }

    fn write(&mut self, batch: &[LogOperation]) -> io::Result<()> {
        if let Some(reason) = self.failure.get() {
            return Err(io::Error::other(reason));
        }
        let mut writes = Vec::new();
        let mut durable_next = self.durable_next;
        for operation in batch {
            match operation {
                LogOperation::Append { entries, .. } => {
                    writes.extend(entries.iter().cloned().map(LogWrite::Entry));
                    durable_next = entries.last().map_or(durable_next, |last| last.log_id.index() + 1);
                }
                LogOperation::Vote { vote, .. } => writes.push(LogWrite::Vote(*vote)),
                LogOperation::TruncateFrom { index, .. } => {
                    writes.push(LogWrite::TruncateFrom(*index));
                    durable_next = durable_next.min(*index);
                }
                LogOperation::PurgeUpTo { log_id } => {
                    writes.push(LogWrite::PurgeUpTo(*log_id));
                    durable_next = durable_next.max(log_id.index() + 1);
                }
                LogOperation::Flush { .. } | LogOperation::Reencrypt { .. } | LogOperation::Close { .. } => {}
            }
        }
        let committed = self.committed_to_write(durable_next);
        writes.extend(committed.map(LogWrite::Committed));
        if !writes.is_empty() {
            let file = self.file.read().expect("no holder panics");
            let file = file.as_ref().ok_or_else(closed)?;
            if let Err(error) = file.commit(&writes) {
                self.failure.set_file_error(&error, error.is_disk_full());
                return Err(io::Error::other(Report(&error).to_string()));
            }
        }
        self.durable_next = durable_next;
        self.committed = committed.or(self.committed);
        self.cache.lock().expect("no holder panics").mark_flushed(durable_next);
        Ok(())
    }

    fn reencrypt(&self, from: u64) -> io::Result<Option<u64>> {
        let file = self.file.read().expect("no holder panics");
        let file = file.as_ref().ok_or_else(closed)?;
        file.reencrypt(from, LOG_REENCRYPT_BYTES_MAX).map_err(|error| {
            self.failure.set_file_error(&error, error.is_disk_full());
            io::Error::other(Report(&error).to_string())
        })
    }

    /// Returns the commit index if the current batch must write it: it has changed since the last write, and its entry
    /// is on disk or in this batch. Without this entry, the log on disk would name a committed entry that it lacks.
    ///
    /// A new commit index causes no write of its own. It waits for the next batch.
    fn committed_to_write(&self, durable_next: u64) -> Option<LogId> {
        let committed = self.cache.lock().expect("no holder panics").committed()?;
        (Some(committed) != self.committed && committed.index() < durable_next).then_some(committed)
    }
}

impl LogOperation {
    fn bytes(&self) -> usize {
        match self {
            LogOperation::Append { entries, .. } => entries.iter().map(entry_bytes).sum(),
            LogOperation::Vote { .. }
            | LogOperation::TruncateFrom { .. }
            | LogOperation::PurgeUpTo { .. }
            | LogOperation::Flush { .. }
            | LogOperation::Reencrypt { .. }
            | LogOperation::Close { .. } => 0,
        }
    }
}

pub fn closed() -> io::Error {
    io::Error::other("the Raft log is closed")
}

fn copy(outcome: &io::Result<()>) -> io::Result<()> {
    outcome.as_ref().copied().map_err(|error| io::Error::new(error.kind(), error.to_string()))
}
