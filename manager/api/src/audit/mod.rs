//! The audit log: records who changed the cluster through this node, when, from which address, and with which outcome.
//!
//! - `callers`: gives each caller its own files.
//! - `chain`: the format of a line. Detects changed and missing lines.
//! - `file`: writes, rotates and reads the files, which have a limited size.
//! - `record`: describes a request. `redact`: removes secrets from error texts.
//! - `select`: filters the records for a query. `user_names`: finds the names of local users.
//!
//! One task writes all records. Requests may wait for a free slot in its queue, but never for the disk. Not here:
//! deciding which requests are recorded (`routes`).

mod callers;
mod chain;
mod file;
pub(crate) mod record;
pub mod redact;
pub mod select;
mod user_names;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::engine_api::access::{AuditAnswer, AuditRecord};
use model::error_chain::Report;
use system::shutdown::BackgroundTasks;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tracing::error;

use self::callers::CallerLogs;
use self::select::AuditFilter;
pub use self::user_names::{cached_user_name, user_name};

/// Maximum number of audit records that can wait for the writer. When the queue is full, the responses to the
/// recorded requests are delayed.
const AUDIT_QUEUE_RECORDS_MAX: usize = 1_024;
/// Maximum number of audit records that are written in one batch.
const AUDIT_BATCH_RECORDS_MAX: usize = 256;
/// Maximum time until a written audit record is synced to disk. A power failure can lose the records of this time.
const AUDIT_SYNC_WITHIN: Duration = Duration::from_millis(100);

/// Handle to the audit log of this node. Clones refer to the same log.
#[derive(Clone, Default)]
pub struct Audit {
    /// Queue of the writer. `None` if the node has no audit log, as in tests.
    writer: Option<mpsc::Sender<AuditJob>>,
    folder: Arc<PathBuf>,
}

enum AuditJob {
    Write(Box<AuditRecord>),
    /// Syncs all earlier records to disk, and then notifies the caller that waits for this.
    Flush(oneshot::Sender<()>),
    /// Syncs all earlier records to disk, notifies the caller that waits for this, and ends the writer.
    End(oneshot::Sender<()>),
}

/// Error from opening or writing the audit log.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} the audit log {}", path.display())]
pub struct AuditError {
    pub action: &'static str,
    pub path: PathBuf,
    #[source]
    pub source: std::io::Error,
}

impl Audit {
    /// Opens the audit log in `folder` and starts its writer. The writer ends when the last handle is dropped.
    pub fn start(folder: PathBuf, tasks: &BackgroundTasks) -> Result<Self, AuditError> {
        let files = CallerLogs::open(&folder)?;
        let (writer, jobs) = mpsc::channel(AUDIT_QUEUE_RECORDS_MAX);
        // The writer blocks on the disk, so it runs on a thread for blocking operations.
        let runtime = Handle::current();
        tasks.spawn(tokio::task::spawn_blocking(move || runtime.block_on(write(files, jobs))));
        Ok(Self { writer: Some(writer), folder: folder.into() })
    }

    /// Passes a record to the writer. Waits only if the queue is full.
    pub async fn write(&self, record: AuditRecord) {
        if let Some(writer) = &self.writer
            && writer.send(AuditJob::Write(Box::new(record))).await.is_err()
        {
            error!("audit record lost: the writer has ended");
        }
    }

    /// Passes a record to the writer without waiting. If the queue is full, the record is lost and an error is logged.
    pub fn write_now(&self, record: AuditRecord) {
        if let Some(writer) = &self.writer
            && writer.try_send(AuditJob::Write(Box::new(record))).is_err()
        {
            error!("audit record lost: the queue is full or the writer has ended");
        }
    }

    /// Waits until all audit records that were written before this call are on disk.
    pub async fn flush(&self) {
        let Some(writer) = &self.writer else { return };
        let (done, flushed) = oneshot::channel();
        if writer.send(AuditJob::Flush(done)).await.is_ok() {
            let _ = flushed.await; // an error means that the writer has ended, with nothing left to write
        }
    }

    /// Waits until all audit records are on disk, and ends the writer of the audit log.
    pub async fn close(&self) {
        let Some(writer) = &self.writer else { return };
        let (done, ended) = oneshot::channel();
        if writer.send(AuditJob::End(done)).await.is_ok() {
            let _ = ended.await; // an error also means that the writer has ended
        }
    }

    /// Returns the newest records that match `selection`, oldest first.
    pub async fn read(&self, selection: AuditFilter) -> AuditAnswer {
        if self.writer.is_none() {
            return AuditAnswer {
                missing: vec!["this node has no audit log".into()],
                ..AuditAnswer::default()
            };
        }
        self.flush().await;
        let folder = self.folder.clone();
        let reading = tokio::task::spawn_blocking(move || callers::read(&folder, &selection));
        reading.await.unwrap_or_else(|_| AuditAnswer {
            missing: vec!["the audit log of this node could not be read".into()],
            ..AuditAnswer::default()
        })
    }
}

/// Writes records in batches. Syncs immediately if a caller waits for the records to be on disk. Otherwise, syncs at
/// most `AUDIT_SYNC_WITHIN` after the first record.
///
/// A separate sync for each record would delay the syncs of the Raft log, for which clients wait.
async fn write(mut files: CallerLogs, mut jobs: mpsc::Receiver<AuditJob>) {
    let mut batch = Vec::new();
    let mut due = None;
    let mut ended = false;
    while !ended {
        let taken = tokio::select! {
            taken = jobs.recv_many(&mut batch, AUDIT_BATCH_RECORDS_MAX) => taken,
            () = async { due.as_mut().expect("checked").await }, if due.is_some() => {
                due = None;
                report(0, files.sync().err());
                continue;
            }
        };
        ended = taken == 0;
        let mut flushed = Vec::new();
        let mut lost = 0;
        let mut failure = None;
        for job in batch.drain(..) {
            match job {
                AuditJob::Write(record) => {
                    if let Err(error) = files.append(*record) {
                        lost += 1;
                        failure = Some(error);
                    }
                }
                AuditJob::Flush(done) => flushed.push(done),
                AuditJob::End(done) => {
                    ended = true;
                    flushed.push(done);
                }
            }
        }
        if ended || !flushed.is_empty() {
            due = None;
            failure = files.sync().err().or(failure);
        } else if due.is_none() {
            due = Some(Box::pin(tokio::time::sleep(AUDIT_SYNC_WITHIN)));
        }
        report(lost, failure);
        for done in flushed {
            let _ = done.send(()); // the caller can have stopped waiting
        }
    }
}

fn report(lost: usize, failure: Option<AuditError>) {
    if let Some(failure) = failure {
        error!(lost, error = %Report(&failure), "cannot write the audit log completely");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn all_records_are_on_disk_after_close() {
        let folder = tempfile::tempdir().expect("a folder");
        let tasks = BackgroundTasks::new();
        let audit = Audit::start(folder.path().join("audit"), &tasks).expect("started");
        for number in 0..3_000 {
            audit.write(AuditRecord { id: number.to_string(), ..AuditRecord::default() }).await;
        }
        audit.close().await;
        tasks.stop().await;
        let audit = Audit::start(folder.path().join("audit"), &BackgroundTasks::new()).expect("started");
        let answer = audit.read(AuditFilter { limit: 5_000, ..AuditFilter::default() }).await;
        assert_eq!(answer.missing, Vec::<String>::new());
        let ids: Vec<_> =
            answer.records.iter().map(|record| record.id.parse::<u32>().expect("a number")).collect();
        assert_eq!(ids, (0..3_000).collect::<Vec<_>>());
        let file = folder.path().join("audit/audit.jsonl");
        assert_eq!(file.metadata().expect("there").permissions().mode() & 0o777, 0o600);
    }

    #[tokio::test]
    async fn missing_audit_log_is_reported() {
        let audit = Audit::default();
        audit.write(AuditRecord::default()).await;
        audit.flush().await;
        assert_eq!(audit.read(AuditFilter::default()).await.missing.len(), 1);
    }
}
