//! Backups of the cluster's state in the backup targets, and the restore of a lost cluster from them. This folder is pure.
//!
//! - This file: when a backup is due, and how its result is recorded. `images`: which images a target needs.
//! - `plan`: which volumes a restore brings back.
//!
//! Not here: writing and reading the backups (`recovery` of the API), and backups of volumes (`volumes`).

pub mod images;
pub mod plan;
pub(crate) mod problems;
#[cfg(test)]
mod tests;
pub(crate) mod topic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::foreign_text;
use model::object::backup_target::ClusterBackups;
use model::object::schedule::CronSchedule;
use model::object::volume_job::JobFailure;
use model::object::{Cluster, Service};
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

/// Time from a deployment to the backup that contains it. Further changes in this time need no backup of their own.
const CHANGE_DELAY: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(5 * 60);
/// Length to which the reason of a failure is cut. It can contain text from the target.
const REASON_CHARS_MAX: usize = 600;

#[derive(Clone, Debug, Default)]
pub struct ClusterBackupOutcome {
    pub began_at: Timestamp,
    /// `true` if the target has received the state, even if images or project files are missing.
    pub has_state: bool,
    /// Number of the `lasting_services` in this state.
    pub services: u64,
    /// The new value of `ClusterBackups::unused_images`, if the backup has got that far.
    pub unused_images: Option<BTreeMap<String, Timestamp>>,
    pub error: Option<String>,
}

/// Returns the name of the target whose backup is due first, and this time.
fn next_due(tables: &Tables) -> Option<(&String, Timestamp)> {
    let targets = tables.cluster().filter(|_| !tables.is_being_restored())?.backup_targets.iter();
    let due = targets.filter_map(|(name, target)| Some((name, due_at(tables, target.cluster.as_ref()?)?)));
    due.min_by_key(|(_, at)| *at)
}

fn due_at(tables: &Tables, backups: &ClusterBackups) -> Option<Timestamp> {
    if let Some(failure) = &backups.failure {
        return Some(failure.last_at.plus(RETRY_PAUSE));
    }
    let Some(last_at) = backups.last_at else { return Some(Timestamp::default()) };
    let scheduled =
        backups.schedule.parse::<CronSchedule>().ok().and_then(|schedule| schedule.next_after(last_at));
    let has_removal = (lasting_services(tables).count() as u64) < backups.services;
    let changed =
        if has_removal { Some(last_at) } else { change_times(tables).filter(|at| *at > last_at).min() };
    scheduled.into_iter().chain(changed.map(|at| at.plus(CHANGE_DELAY))).min()
}

/// Returns the times of the changes without which a restore would start another application, miss its data, or give back
/// revoked rights.
fn change_times(tables: &Tables) -> impl Iterator<Item = Timestamp> {
    let settings = tables.cluster().map(|cluster| cluster.changed_by_client_at);
    let revisions = tables.stack_revisions.iter().map(|revision| revision.meta.created_at);
    let payloads = tables.payloads.iter().map(|payload| payload.meta.updated_at);
    let copies =
        tables.volume_copies.iter().filter(|copy| !copy.is_outdated).map(|copy| copy.meta.created_at);
    let specs = lasting_services(tables).map(|service| service.current.at);
    revisions.chain(payloads).chain(copies).chain(specs).chain(settings)
}

/// Omits one-off jobs, because they would cause backups all the time.
pub fn lasting_services(tables: &Tables) -> impl Iterator<Item = &Arc<Service>> {
    tables
        .services
        .iter()
        .filter(|service| !service.removed && (service.job.is_none() || service.schedule.is_some()))
}

/// Returns the change that records a backup, or `None` if it is already recorded or the target was removed.
fn record(tables: &Tables, target: &str, outcome: &ClusterBackupOutcome) -> Option<ProposedChange> {
    let stored = tables.cluster()?;
    let mut cluster = Cluster::clone(stored);
    let backups = cluster.backup_targets.get_mut(target)?.cluster.as_mut()?;
    if outcome.has_state {
        backups.last_at = Some(outcome.began_at);
        backups.services = outcome.services;
    }
    if let Some(unused) = &outcome.unused_images {
        backups.unused_images.clone_from(unused);
    }
    backups.failure = outcome.error.as_ref().map(|reason| JobFailure {
        first_at: backups.failure.as_ref().map_or(outcome.began_at, |before| before.first_at),
        last_at: outcome.began_at,
        reason: foreign_text::clean(reason, REASON_CHARS_MAX),
        output: String::new(),
    });
    let has_changed = cluster.backup_targets != stored.backup_targets;
    has_changed.then(|| ProposedChange::Cluster(ObjectWrite::update(cluster)))
}
