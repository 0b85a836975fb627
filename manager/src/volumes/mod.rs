//! Carries out the jobs that copy volumes, for as long as this manager is the leader.
//!
//! `transfer` sends the orders of one job to its nodes. `backup` does this for backups and restores.
//!
//! Not here: the rules and the state of the jobs (`decide::volume_jobs`).

mod backup;
mod transfer;
#[cfg(test)]
mod transfer_test;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use common::limits::CONTROL_RETRY;
use common::object::Version;
use common::random::{Random, SystemRandom};
use common::shutdown::BackgroundTasks;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use self::transfer::JobRunner;
use crate::api::ClusterControl;
use crate::decide::volume_jobs::backup::start_due;
use crate::decide::volume_jobs::start_due_standby;
use crate::store::AppliedChange;

/// Interval at which a manager checks whether it has become the leader, and whether a backup or a standby copy is due.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub async fn run_jobs(control: Arc<dyn ClusterControl>, tasks: BackgroundTasks) {
    let mut running: BTreeMap<u64, JoinHandle<()>> = BTreeMap::new();
    loop {
        running.retain(|_, runner| !runner.is_finished());
        let version = control.store().feed().applied_version();
        if let Some((tables, lead)) = control.tables_if_leader() {
            let jobs: BTreeSet<u64> =
                tables.volume_copies.iter().filter_map(|copy| Some(copy.active_job()?.id)).collect();
            for id in jobs {
                running.entry(id).or_insert_with(|| {
                    tasks.spawn_until_stopped(JobRunner { control: control.clone(), lead, id }.run())
                });
            }
            let (id, now) = (SystemRandom.next_u64(), control.now());
            if let Some(changes) = start_due(&tables, id, now).or_else(|| start_due_standby(&tables, id, now))
            {
                let _ = control.propose_in_term(lead, changes).await; // the next check tries again
                tokio::time::sleep(CONTROL_RETRY).await;
            }
        }
        if control.store().snapshot().volume_copies.is_empty() {
            copy_changed(&*control, version).await;
        } else {
            let _ = timeout(CHECK_PERIOD, copy_changed(&*control, version)).await;
        }
    }
}

/// Waits until the record of a volume may have changed after `version`.
async fn copy_changed(control: &dyn ClusterControl, mut version: Version) {
    while let Ok((changes, next)) = control.store().feed().wait_for_changes_after(version).await {
        if changes.iter().any(|change| matches!(change, AppliedChange::VolumeCopy { .. })) {
            return;
        }
        version = next;
    }
}
