//! What the restore of a lost cluster does with each volume.

use std::sync::Arc;

use model::engine_api::recovery::{ClusterRestorePlan, LostVolume};
use model::object::backup_name::BackupName;
use model::object::volume_job::VolumeJobKind;
use model::object::{LocalData, NodeId, VolumeCopy};
use model::policy::data::LostDataPolicy;
use store::Tables;

use crate::placement::policy_of;
use crate::volumes::{backup, restore, users};

/// Returns the plan for the nodes that `is_lost` selects. `stored` are the files in the target.
pub fn plan(
    tables: &Tables,
    target: &str,
    stored: &[(BackupName, u64)],
    is_lost: impl Fn(NodeId) -> bool,
) -> ClusterRestorePlan {
    let backups: Vec<_> = stored.iter().map(|(name, _)| name).filter(|name| name.is_of_volumes()).collect();
    let lost = tables.volume_copies.iter().filter(|copy| !copy.is_outdated && is_lost(copy.node));
    let mut volumes: Vec<_> = lost.filter_map(|copy| lost_volume(tables, copy, &backups)).collect();
    volumes.sort_by(|one, other| one.name.cmp(&other.name));
    let services = tables.services.iter().filter(|service| !service.removed);
    let mut services: Vec<String> = services.map(|service| service.name().into()).collect();
    services.sort();
    let lost_nodes =
        tables.nodes.iter().filter(|node| is_lost(node.id)).map(|node| node.id.to_string()).collect();
    ClusterRestorePlan {
        target: target.into(),
        services,
        lost_nodes,
        volumes,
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
    })
}
