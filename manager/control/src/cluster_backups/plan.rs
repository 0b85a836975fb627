//! Which backup the restore of a lost cluster uses, and what it does with each volume.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::engine_api::recovery::{ClusterRestorePlan, LostVolume};
use model::object::backup_name::{BackupContent, BackupName};
use model::object::service::RuntimeKind;
use model::object::volume_job::VolumeJobKind;
use model::object::{LocalData, NodeId, TaskSpec, VolumeCopy};
use model::policy::data::LostDataPolicy;
use model::time::Timestamp;
use store::Tables;

use super::lasting_services;
use crate::boundary::owner_of_data;
use crate::placement::policy_of;
use crate::volumes::{backup, members, restore, users};

/// A backup whose name is further in the future is ignored, because it would win against all later backups.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3_600);

/// Returns the newest state of each cluster in a target, or several states of a cluster whose old machines have continued
/// after a restore. `stored` is sorted.
pub fn newest_states(stored: &[(BackupName, u64)]) -> Vec<&(BackupName, u64)> {
    // The time of the first backup and the last backup, by their history.
    let mut branches = BTreeMap::new();
    for file in stored.iter().filter(|(name, _)| name.content == BackupContent::Cluster) {
        branches.entry(file.0.history).or_insert((file.0.time, file)).1 = file;
    }
    let has_successor = |last: &BackupName| {
        branches
            .values()
            .any(|(first_at, (other, _))| other.is_of_same_cluster(last) && *first_at > last.time)
    };
    branches.values().map(|(_, last)| *last).filter(|(last, _)| !has_successor(last)).collect()
}

/// Returns the plan for the nodes that `is_lost` selects. `stored` are the files in the target.
pub fn plan(
    tables: &Tables,
    target: &str,
    stored: &[(BackupName, u64)],
    now: Timestamp,
    is_lost: impl Fn(NodeId) -> bool,
) -> ClusterRestorePlan {
    let backups: Vec<_> = stored
        .iter()
        .map(|(name, _)| name)
        .filter(|name| name.is_of_volumes() && name.time.since(now) < CLOCK_SKEW_MAX)
        .collect();
    let lost = members::copies_to_back_up(tables).filter(|copy| is_lost(copy.node));
    let mut volumes: Vec<_> = lost.filter_map(|copy| lost_volume(tables, copy, &backups)).collect();
    volumes.sort_by(|one, other| one.name.cmp(&other.name));
    let is_unknown = |name: &&String| tables.copies_of(&LocalData::Volume((*name).clone())).next().is_none();
    let unknown: BTreeSet<_> =
        backups.iter().flat_map(|backup| &backup.volumes).filter(is_unknown).cloned().collect();
    let services = tables.services.iter().filter(|service| !service.removed);
    let is_unresolved = |task: &&TaskSpec| {
        task.runtime == RuntimeKind::Container
            && task.image_content.is_none()
            && !task.container.image.contains('@')
    };
    let tasks = lasting_services(tables).map(|service| &service.spec().task);
    let unresolved: BTreeSet<_> =
        tasks.filter(is_unresolved).map(|task| task.container.image.clone()).collect();
    let anonymous = tables.volume_copies.iter().filter(|copy| {
        copy.data.is_anonymous() && !copy.is_outdated && is_lost(copy.node) && !users(tables, copy).is_empty()
    });
    let anonymous: BTreeSet<_> = anonymous.map(|copy| copy.data.name().to_owned()).collect();
    let mut services: Vec<String> = services.map(|service| service.name().into()).collect();
    services.sort();
    let lost_nodes =
        tables.nodes.iter().filter(|node| is_lost(node.id)).map(|node| node.id.to_string()).collect();
    ClusterRestorePlan {
        target: target.into(),
        services,
        lost_nodes,
        volumes,
        unresolved_images: unresolved.into_iter().collect(),
        anonymous_data: anonymous.into_iter().collect(),
        unknown_volumes: unknown.into_iter().collect(),
        ..ClusterRestorePlan::default()
    }
}

/// Returns `None` for data without a backup that no task waits for, such as a cache.
fn lost_volume(tables: &Tables, copy: &Arc<VolumeCopy>, backups: &[&BackupName]) -> Option<LostVolume> {
    let of_name = || {
        let is_named = |name: &&BackupName| name.volumes.iter().any(|volume| volume == copy.data.name());
        backups.iter().copied().filter(is_named).filter(|_| matches!(copy.data, LocalData::Volume(_)))
    };
    // Only its service can import a dump.
    let is_usable = |name: &&BackupName| !name.is_dump() || backup::policy(tables, copy).is_some();
    let own = restore::newest_own(tables, copy, of_name().filter(is_usable));
    let is_needed = users(tables, copy).iter().any(|user| {
        !user.spec.mode.is_global() && policy_of(user.service, user.spec, &copy.data) == LostDataPolicy::Wait
    });
    let is_of_same_slot = |name: &&BackupName| {
        copy.users
            .iter()
            .any(|(service, slots)| slots.iter().any(|slot| name.user == format!("{service}.{slot}")))
    };
    let newer =
        of_name().filter(is_of_same_slot).max().filter(|newest| own.is_none_or(|own| newest.time > own.time));
    let job = tables.active_job(copy).filter(|job| matches!(job.kind, VolumeJobKind::Restore(_)));
    (own.is_some() || is_needed).then(|| LostVolume {
        name: copy.data.name().into(),
        node: copy.node.to_string(),
        hostname: copy.hostname.clone(),
        backup: own.map(ToString::to_string).unwrap_or_default(),
        created_at: own.map(|own| own.time.to_rfc3339()).unwrap_or_default(),
        newer_backup: newer.map(ToString::to_string).unwrap_or_default(),
        job: job.map(|job| job.id.to_string()).unwrap_or_default(),
        is_sandboxed: tables.stack_access().is_sandboxed(owner_of_data(tables, &copy.data)),
    })
}
