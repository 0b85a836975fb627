//! Applies committed log entries to the store, in log order, and returns the outcomes to the proposers.
//!
//! The state is in memory, and only snapshots are on disk. At a start, openraft installs the newest snapshot and
//! applies the log entries after it.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use model::error_chain::Report;
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use store::{ClusterStore, Tables};
use tokio::sync::OwnedMutexGuard;

use super::compact::Compaction;
use super::failure::FailureLatch;
use super::snapshot::{SnapshotFile, Snapshots};
use super::snapshot_file::SnapshotError;
use super::types::{EntryResult, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, entry_bytes};

/// The last entry that was applied to the store, and the membership at this entry. After a restart of openraft, the
/// next instance continues from here.
#[derive(Default)]
pub struct AppliedPosition {
    applied: Option<LogId>,
    membership: StoredMembership,
}

pub struct StateMachine {
    store: ClusterStore,
    /// Locked until this state machine has applied its last entry. After a restart of openraft, the next state machine
    /// therefore never writes to the store at the same time.
    position: OwnedMutexGuard<AppliedPosition>,
    snapshots: Arc<Snapshots>,
    compaction: Arc<Compaction>,
    failure: FailureLatch,
}

/// Writes a snapshot of the state at one log entry, while the next entries are being applied.
pub struct TablesSnapshotBuilder {
    meta: SnapshotMeta,
    tables: Tables,
    snapshots: Arc<Snapshots>,
    compaction: Arc<Compaction>,
    failure: FailureLatch,
}

impl StateMachine {
    pub fn new(
        store: ClusterStore,
        position: OwnedMutexGuard<AppliedPosition>,
        snapshots: Arc<Snapshots>,
        compaction: Arc<Compaction>,
        failure: FailureLatch,
    ) -> Self {
        Self { store, position, snapshots, compaction, failure }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = TablesSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.position.applied, self.position.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut bytes = 0;
        while let Some((entry, responder)) = entries.try_next().await? {
            // If thousands of entries are available at once, this loop never waits. Let other tasks run in between.
            tokio::task::coop::consume_budget().await;
            let index = entry.log_id.index();
            bytes += entry_bytes(&entry) as u64;
            let answer = match entry.payload {
                EntryPayload::Normal(command) => {
                    let outcome = command.apply(&self.store, index).map_err(|error| {
                        // An unreadable entry must not be skipped. Other managers may have read and applied it, so the
                        // states would differ.
                        let error = format!("cannot apply log entry {index}: {error}");
                        self.failure.set(&error);
                        io::Error::other(error)
                    })?;
                    EntryResult(Some(outcome))
                }
                EntryPayload::Membership(membership) => {
                    self.position.membership = StoredMembership::new(Some(entry.log_id), membership);
                    self.store.skip_entry(index);
                    EntryResult(None)
                }
                EntryPayload::Blank => {
                    self.store.skip_entry(index);
                    EntryResult(None)
                }
            };
            self.position.applied = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        let applied = self.position.applied.map_or(0, |applied| applied.index());
        self.compaction.applied(applied, bytes);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> TablesSnapshotBuilder {
        TablesSnapshotBuilder {
            meta: SnapshotMeta {
                last_log_id: self.position.applied,
                last_membership: self.position.membership.clone(),
            },
            tables: self.store.snapshot(),
            snapshots: self.snapshots.clone(),
            compaction: self.compaction.clone(),
            failure: self.failure.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        let snapshots = self.snapshots.clone();
        let bytes = snapshot.bytes()?;
        let tables = blocking(&self.failure, move || snapshots.install(&snapshot)).await?;
        self.store.restore(tables);
        self.position.applied = meta.last_log_id;
        self.position.membership = meta.last_membership.clone();
        self.compaction.snapshot_installed(meta.last_log_id.map_or(0, |last| last.index()), bytes);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = self.snapshots.clone();
        blocking(&self.failure, move || snapshots.newest()).await
    }
}

impl RaftSnapshotBuilder<TypeConfig> for TablesSnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let meta = self.meta.clone();
        let tables = self.tables.clone();
        let snapshots = self.snapshots.clone();
        let built = blocking(&self.failure, move || snapshots.build(&meta, &tables)).await?;
        self.compaction.snapshot_created(built.snapshot.bytes()?);
        Ok(built)
    }
}

/// Runs disk operations on a thread where blocking is allowed. Every error is a permanent failure, unless the manager
/// is stopping.
async fn blocking<T: Send + 'static>(
    failure: &FailureLatch,
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> io::Result<T> {
    match tokio::task::spawn_blocking(work).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(error)) => {
            if !matches!(error, SnapshotError::Closed) {
                failure.set_file_error(&error, error.is_disk_full());
            }
            Err(io::Error::other(Report(&error).to_string()))
        }
        Err(error) => {
            failure.set(&error);
            Err(io::Error::other(error))
        }
    }
}
