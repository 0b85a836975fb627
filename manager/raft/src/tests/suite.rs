//! Runs the storage test suite of openraft on `LogStore` and `StateMachine`.

use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use store::ClusterStore;
use tempfile::TempDir;
use tokio::sync::Mutex;

use super::disk::open_log;
use crate::compact::{Compaction, SnapshotPolicy};
use crate::failure::FailureLatch;
use crate::log::LogStore;
use crate::seal::RecordCipher;
use crate::snapshot::Snapshots;
use crate::state_machine::{AppliedPosition, StateMachine};
use crate::types::TypeConfig;

struct SuiteStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for SuiteStoreBuilder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let failure = FailureLatch::default();
        let log = open_log(folder.path(), failure.clone()).unwrap();
        let sealer = Arc::new(RecordCipher::new(&[1; 32]));
        let snapshots = Arc::new(Snapshots::open(folder.path(), sealer, 0).unwrap());
        let policy = SnapshotPolicy { interval: 10_000, log_entries_kept: 0 };
        let compaction = Arc::new(Compaction::new(policy));
        let position = Arc::new(Mutex::new(AppliedPosition::default())).try_lock_owned().unwrap();
        let machine = StateMachine::new(ClusterStore::new(), position, snapshots, compaction, failure);
        Ok((folder, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_s_suite_passes() {
    Suite::test_all(SuiteStoreBuilder).await.unwrap();
}
