//! Decides whether the last backup of a volume still exists, and whether its standby copy is recent.
//!
//! Not here: backups that are late or have failed (`volumes::problems`).

use std::collections::BTreeSet;
use std::time::Duration;

use model::object::VolumeCopy;
use model::object::backup_name::BackupName;
use model::object::doubt::DoubtReason;
use model::object::volume_job::{VolumeJobKind, VolumeJobPhase};
use model::time::Timestamp;
use store::Tables;

use super::Observations;
use crate::volumes::{StoredJob, active_jobs, backup, standby_interval};

/// Time by which a standby copy may be late while its source node is idle, and while this node copies volumes.
const COPY_DELAY_MAX: Duration = Duration::from_secs(60);
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(12 * 3_600);

/// The backups that a target has contained at one moment.
#[derive(Clone, Debug)]
pub struct TargetListing {
    pub requested_at: Timestamp,
    /// The name of each volume with the times of its backups, or `None` if the target could not be read.
    backups: Option<BTreeSet<(String, Timestamp)>>,
}

impl TargetListing {
    pub fn new(requested_at: Timestamp, names: Option<Vec<BackupName>>) -> Self {
        let of_volumes = |name: BackupName| name.volumes.into_iter().map(move |volume| (volume, name.time));
        Self { requested_at, backups: names.map(|names| names.into_iter().flat_map(of_volumes).collect()) }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.backups.is_none()
    }
}

/// Returns the name of the target that must contain the last backup of a volume whose labels request backups.
pub(super) fn expected_target<'a>(tables: &Tables, copy: &'a VolumeCopy) -> Option<&'a String> {
    copy.backups
        .last_target
        .as_ref()
        .filter(|_| !copy.is_outdated && backup::scheduled_at(tables, copy).is_some())
}

pub(super) fn backup(tables: &Tables, copy: &VolumeCopy, seen: &Observations) -> Option<DoubtReason> {
    let target = expected_target(tables, copy)?.clone();
    if backup::target(tables, &target).is_err() {
        return Some(DoubtReason::MissingBackup { target });
    }
    let listing = seen.listings.get(&target)?;
    let Some(backups) = &listing.backups else { return Some(DoubtReason::UnreadableTarget { target }) };
    let last_at = copy.backups.last_at?;
    // The name of a backup only contains whole seconds.
    let wanted = (copy.data.name().to_owned(), Timestamp(last_at.0 - last_at.0 % 1_000_000_000));
    (!backups.contains(&wanted)).then_some(DoubtReason::MissingBackup { target })
}

pub(super) fn lacks_standby(tables: &Tables, copy: &VolumeCopy, now: Timestamp) -> bool {
    let Some(interval) = standby_interval(tables, copy) else { return false };
    let standbys = tables.copies_of(&copy.data).filter(|other| {
        other.is_standby && other.history() == copy.history() && tables.nodes.get(other.node).is_some()
    });
    let transfer = tables
        .job_of(copy)
        .filter(|job| job.kind == VolumeJobKind::Standby && job.phase == VolumeJobPhase::Done);
    let due_at = match standbys.filter_map(|standby| standby.copied_at).max() {
        Some(copied_at) => transfer.map_or(copied_at, |job| job.since.max(copied_at)).plus(interval),
        None => first_copy_begins_at(tables, copy),
    };
    // Other volumes of the node can have their turn first.
    let is_busy = || {
        active_jobs(tables)
            .filter_map(|job| StoredJob::find(tables, job.id))
            .any(|job| job.source == copy.node)
    };
    let delay = now.since(due_at);
    delay > COPY_DELAY_MAX && (delay > TRANSFER_TIME_MAX || !is_busy())
}

/// The first transfer is due a minute after the volume has arrived on its node, or after a service has requested the copy.
fn first_copy_begins_at(tables: &Tables, copy: &VolumeCopy) -> Timestamp {
    // Each backup changes the record of the volume, so frequent backups would postpone this time for ever.
    let arrived_at = if copy.backups.last_at.is_some() { copy.meta.created_at } else { copy.meta.updated_at };
    let services = copy.users.keys().filter_map(|name| tables.service_by_name(name));
    services.map(|service| service.current.at).fold(arrived_at, Timestamp::max).plus(COPY_DELAY_MAX)
}
