//! The volumes of a service with a primary task. Each member has its own copy, but all of them contain the same database.
//!
//! The copies therefore share one series of backups, which the primary writes. A restore fills one copy and empties the others,
//! because a member with the previous data could otherwise become the primary.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{bail, ensure};
use model::object::backup_name::BackupName;
use model::object::replica_data::exclusive_data;
use model::object::volume_job::{RestoreJob, VolumeJobKind};
use model::object::{NodeId, Service, VolumeCopy};
use model::policy::backup::{BACKUP_COMMAND_LABEL, BackupMode};
use store::Tables;

use super::{StoredJob, backup};

/// Returns the service that uses the copy, if this service has a primary task.
pub fn service_of<'a>(tables: &'a Tables, copy: &VolumeCopy) -> Option<&'a Arc<Service>> {
    let mut services = copy.users.keys().filter_map(|name| tables.service_by_name(name));
    services.find(|service| {
        !service.removed
            && service.spec().has_primary()
            && exclusive_data(service, service.spec(), 1).contains(&copy.data)
    })
}

/// Returns the current copies of the volume that the members have, or nothing if `copy` belongs to no member.
pub fn all_copies<'a>(tables: &'a Tables, copy: &'a VolumeCopy) -> impl Iterator<Item = &'a Arc<VolumeCopy>> {
    service_of(tables, copy).into_iter().flat_map(move |service| {
        tables
            .copies_of(&copy.data)
            .filter(|other| !other.is_outdated && other.users.contains_key(service.name()))
    })
}

/// Returns the copy on which backups and restores work. Without a primary, any copy that can be reached is selected.
pub fn leading_copy<'a>(tables: &'a Tables, copy: &'a VolumeCopy) -> Option<&'a Arc<VolumeCopy>> {
    let primary = tables.primary_task(service_of(tables, copy)?.id).and_then(|task| task.node);
    all_copies(tables, copy)
        .min_by_key(|other| (Some(other.node) != primary, tables.is_lost(other.node), other.id))
}

/// Returns the current copies of all volumes, but only one copy for the members of a service.
pub fn copies_to_back_up(tables: &Tables) -> impl Iterator<Item = &Arc<VolumeCopy>> {
    tables.volume_copies.iter().filter(|copy| !copy.is_outdated && !is_covered(tables, copy))
}

/// Returns `true` if the backups of another member's copy also cover this one.
pub fn is_covered(tables: &Tables, copy: &VolumeCopy) -> bool {
    leading_copy(tables, copy).is_some_and(|leading| leading.id != copy.id)
}

/// Returns the history ID for the names of the copy's backups. All members of a service use the same ID.
pub fn backup_history(tables: &Tables, copy: &VolumeCopy) -> u64 {
    all_copies(tables, copy).find_map(|other| other.backups.shared_history).unwrap_or(copy.history())
}

/// Returns `true` if an outdated copy was released while its service had no primary. It can then have writes that no member has.
pub(super) fn may_have_last_writes(copy: &VolumeCopy) -> bool {
    copy.copied_at.is_none() && copy.users.values().any(|slots| !slots.is_empty())
}

/// Makes sure that a copy cannot return to its service, whose members have later data.
fn clear_slots(copy: &mut VolumeCopy) {
    copy.users.values_mut().for_each(BTreeSet::clear);
}

/// Prepares the release of the copies of unavailable members. Only a primary proves that the other members have all writes.
pub fn prepare_release(
    tables: &Tables,
    released: &mut [VolumeCopy],
    is_confirmed: bool,
) -> anyhow::Result<()> {
    let Some(service) = released.iter().find_map(|copy| service_of(tables, copy)) else { return Ok(()) };
    if tables.primary_task(service.id).is_some() {
        released.iter_mut().for_each(clear_slots);
        return Ok(());
    }
    let hostnames = Vec::from_iter(released.iter().map(|copy| copy.hostname.as_str()));
    ensure!(
        is_confirmed,
        "{} has no primary task, so the last writes may only be on {}. Bring a member back if you can. To continue without these \
         writes, turn the machines off, and repeat the command with --node-is-off",
        service.name(),
        hostnames.join(" and ")
    );
    Ok(())
}

/// Returns the reason if a user may not make `chosen` a current copy instead of `replaced`.
///
/// Each copy belongs to one member. An outdated copy is only accepted while there is no primary, and if the members are not known
/// to have later data. Otherwise, its member could become the primary without some confirmed writes.
pub fn check_selection(tables: &Tables, chosen: &VolumeCopy, replaced: &[VolumeCopy]) -> anyhow::Result<()> {
    let all = || replaced.iter().chain([chosen]);
    let Some(service) = all().find_map(|copy| service_of(tables, copy)) else { return Ok(()) };
    let (name, data) = (service.name(), chosen.data.name_in_command());
    let slots: BTreeSet<_> = all().filter_map(|copy| copy.users.get(name)).flatten().collect();
    let is_replaced = slots.is_empty() || replaced.iter().any(|copy| !copy.is_outdated);
    let may_return = may_have_last_writes(chosen) || !is_replaced;
    ensure!(
        !chosen.is_outdated || may_return && tables.primary_task(service.id).is_none(),
        "the members of {name} have continued without this copy, so it cannot return. `swarm help databases` shows how to read it. \
         To start a new member there, delete it with `swarm volume rm {data} --node {}`",
        chosen.node
    );
    ensure!(
        slots.len() <= 1,
        "each member of {name} needs its own copy of the {}. If this machine has joined again, use `swarm volume recover --all \
         --node {}`",
        chosen.data,
        chosen.node
    );
    Ok(())
}

/// Adds the copies of the other members to a new restore.
pub(super) fn add_to_restore(tables: &Tables, stored: &mut StoredJob) {
    let VolumeJobKind::Restore(restore) = &mut stored.job.kind else { return };
    let others = stored.copies.iter().flat_map(|copy| all_copies(tables, copy));
    let (lost, reachable): (Vec<_>, Vec<_>) = others
        .filter(|other| other.node != stored.source)
        .cloned()
        .partition(|other| tables.is_lost(other.node));
    restore.lost_members = lost.iter().map(|copy| copy.id).collect();
    restore.members = reachable.iter().map(|copy| copy.id).collect();
    stored.members = reachable;
}

/// Returns the reason if a backup or a restore would leave the members with different data.
pub(super) fn check(tables: &Tables, stored: &StoredJob) -> anyhow::Result<()> {
    let Some((first, service)) =
        stored.copies.iter().find_map(|copy| Some((copy, service_of(tables, copy)?)))
    else {
        return Ok(());
    };
    let uses_dump = match &stored.job.kind {
        VolumeJobKind::Restore(restore) => {
            BackupName::parse(&restore.backup).is_some_and(|name| name.is_dump())
        }
        kind => matches!(kind, VolumeJobKind::Backup { mode: BackupMode::Command, .. }),
    };
    if !uses_dump {
        bail!(
            "{} has a primary task, so the files of one member cannot be backed up or restored. Use a dump, with the label \
             {BACKUP_COMMAND_LABEL}",
            service.name()
        );
    }
    let VolumeJobKind::Restore(RestoreJob { members, lost_members, .. }) = &stored.job.kind else {
        return Ok(());
    };
    for other in all_copies(tables, first).filter(|other| other.node != stored.source) {
        let expected = if tables.is_lost(other.node) { lost_members } else { members };
        if !expected.contains(&other.id) {
            bail!("the member on {} has started, returned or failed during the restore", other.hostname);
        }
    }
    stored.members.iter().try_for_each(|copy| backup::check_can_stop(tables, copy))
}

/// Returns the copies of the other members with the result of a backup or a restore. A complete restore also marks the copies on
/// lost nodes as outdated.
pub(super) fn with_result(tables: &Tables, stored: &StoredJob, is_complete: bool) -> Vec<Arc<VolumeCopy>> {
    let mut changed = Vec::new();
    for copy in stored.copies.iter().filter(|_| stored.job.kind.backup_target().is_some()) {
        for other in all_copies(tables, copy).filter(|other| other.id != copy.id) {
            let mut other = VolumeCopy::clone(
                stored.members.iter().find(|member| member.id == other.id).unwrap_or(other),
            );
            other.backups = copy.backups.clone();
            other.is_outdated = is_complete && stored.lost_members(tables).any(|lost| lost.id == other.id);
            if other.is_outdated {
                clear_slots(&mut other);
            }
            changed.push(Arc::new(other));
        }
    }
    changed
}

impl StoredJob {
    pub fn lost_members<'a>(&'a self, tables: &'a Tables) -> impl Iterator<Item = &'a Arc<VolumeCopy>> {
        let ids = if let VolumeJobKind::Restore(restore) = &self.job.kind {
            &restore.lost_members[..]
        } else {
            &[]
        };
        ids.iter().filter_map(|id| tables.volume_copies.get(*id))
    }

    pub fn members_by_node(&self) -> BTreeMap<NodeId, Vec<Arc<VolumeCopy>>> {
        let mut by_node: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for copy in &self.members {
            by_node.entry(copy.node).or_default().push(copy.clone());
        }
        by_node
    }
}
