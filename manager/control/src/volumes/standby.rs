//! Starts the jobs that update standby copies, at the interval in the label `swarm.copy`.

use std::sync::Arc;
use std::time::Duration;

use model::object::volume_job::{JobFailure, VolumeJobKind, VolumeJobPhase};
use model::object::{LocalData, VolumeCopy, VolumeJobId};
use model::policy::data::copy_interval;
use model::time::Timestamp;
use store::{ProposedChange, Tables};

use super::group::group;
use super::steps::{JobRequest, create_job, new_job, start};
use super::{StoredJob, active_jobs};

/// Maximum pause after a job that could not start, and after the job of a user, who needs time to read its result.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// Maximum pause after repeated failures of a transfer.
const FAILURE_PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// Maximum number of standby copies that one node sends at the same time. Further ones wait.
const STANDBY_JOBS_PER_NODE_MAX: usize = 2;

/// Returns the changes that start the most overdue standby copy with the ID `id`, or that record why it cannot start.
pub fn start_due_standby(tables: &Tables, id: VolumeJobId, now: Timestamp) -> Option<Vec<ProposedChange>> {
    let mut due: Vec<_> =
        tables.volume_copies.iter().filter_map(|copy| Some((due_at(tables, copy)?, copy))).collect();
    due.retain(|(at, _)| *at <= now);
    due.sort_by_key(|(at, _)| *at);
    let (_, copy) = due.into_iter().find(|(_, copy)| may_start(tables, copy))?;
    let request = || JobRequest { id, copy: copy.clone(), kind: VolumeJobKind::Standby, target: None };
    Some(start(tables, request(), now).unwrap_or_else(|reason| {
        let mut failed = new_job(tables, &request(), now);
        failed.copies = vec![copy.clone()];
        failed.job.phase = VolumeJobPhase::Failed { reason: format!("{reason:#}") };
        create_job(tables, failed)
    }))
}

/// Records the result of a standby job that has ended in its copies.
pub(super) fn record_result(stored: &mut StoredJob, now: Timestamp) {
    if stored.job.kind == VolumeJobKind::Standby && !stored.job.is_active() {
        for copy in stored.copies.iter_mut().map(Arc::make_mut) {
            copy.standby_failure = stored.job.failure(copy.standby_failure.as_ref(), now);
        }
    }
}

/// Returns the interval at which the labels request a standby copy of this volume.
pub fn standby_interval(tables: &Tables, copy: &VolumeCopy) -> Option<Duration> {
    if copy.is_outdated || !matches!(copy.data, LocalData::Volume(_)) {
        return None;
    }
    let services = copy.users.keys().filter_map(|name| tables.service_by_name(name));
    let intervals = services
        .filter(|service| !service.removed && !service.spec().mode.is_global())
        .filter_map(|service| copy_interval(service.spec(), &copy.data));
    intervals.min()
}

pub(super) fn due_at(tables: &Tables, copy: &VolumeCopy) -> Option<Timestamp> {
    let interval = standby_interval(tables, copy).filter(|_| tables.active_job(copy).is_none())?;
    let due = match tables.job_of(copy) {
        Some(job) if job.kind == VolumeJobKind::Standby && job.phase == VolumeJobPhase::Done => {
            job.since.plus(interval)
        }
        // Frequent backups must not postpone the standby copy again and again.
        Some(job) if matches!(job.kind, VolumeJobKind::Backup { is_scheduled: true, .. }) => {
            let standbys = tables
                .copies_of(&copy.data)
                .filter(|other| other.is_standby && other.history() == copy.history());
            standbys.filter_map(|standby| standby.copied_at).max().map_or(job.since, |at| at.plus(interval))
        }
        Some(job) => job.since.plus(interval.min(RETRY_PAUSE)),
        // Delay the first standby copy, because the first task often still has to initialize the volume.
        None => copy.meta.updated_at.plus(interval.min(RETRY_PAUSE)),
    };
    Some(copy.standby_failure.as_ref().map_or(due, |failure| due.max(retry_at(failure, interval))))
}

/// Each transfer can pause the service. The pause before the next one is therefore as long as the transfers have been
/// failing, so that it doubles with each failure.
fn retry_at(failure: &JobFailure, interval: Duration) -> Timestamp {
    let failing_for = failure.last_at.since(failure.first_at);
    failure.last_at.plus(failing_for.clamp(interval.min(RETRY_PAUSE), FAILURE_PAUSE_MAX))
}

fn may_start(tables: &Tables, copy: &Arc<VolumeCopy>) -> bool {
    let transfers = active_jobs(tables).filter(|job| job.kind.backup_target().is_none());
    let from_node =
        transfers.filter_map(|job| StoredJob::find(tables, job.id)).filter(|job| job.source == copy.node);
    tables.is_ready(copy.node)
        && !copy.expected.is_unconfirmed
        && from_node.count() < STANDBY_JOBS_PER_NODE_MAX
        && group(tables, copy).iter().all(|other| tables.active_job(other).is_none())
}
