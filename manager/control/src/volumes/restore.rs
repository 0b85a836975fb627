//! Restores: which backup is the default, which copies it replaces, and where their content is kept.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use model::object::backup_name::BackupName;
use model::object::volume::REPLACED_INFIX;
use model::object::volume_job::{RestoreJob, VolumeJob, VolumeJobKind, VolumeJobPhase};
use model::object::{LocalData, NodeId, VolumeCopy, VolumeCopyId, VolumeJobId};
use model::policy::backup::{BackupMode, MODE_LABEL};
use model::random::Random;
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use super::StoredJob;
use super::group::{group, users};
use super::importer::DumpImport;
use super::steps::{JobRequest, new_job, start_on_suitable_node};
use super::{backup, members};

/// Returns the newest backup of the volume `copy`. Fails if this backup could contain another volume with the same name.
/// Each replica has such a volume, and a service that starts in a new cluster creates an empty one.
pub fn newest<'a>(
    tables: &Tables,
    copy: &Arc<VolumeCopy>,
    stored: impl Iterator<Item = &'a BackupName>,
) -> anyhow::Result<&'a BackupName> {
    let name = copy.data.name();
    let candidates: Vec<_> =
        stored.filter(|backup| backup.volumes.iter().any(|volume| volume == name)).collect();
    let is_member = members::service_of(tables, copy).is_some();
    if (is_member || tables.is_lost(copy.node) || copy.backups.restored_from.is_some())
        && let Some(own) = newest_own(tables, copy, candidates.iter().copied())
    {
        // The original cluster can have written newer backups, for example after a rehearsed move to this cluster.
        let origin = copy.backups.restored_from.as_ref().and_then(|origin| BackupName::parse(&origin.backup));
        let of_origin =
            candidates.iter().filter(|other| origin.iter().any(|origin| origin.history == other.history));
        if let Some(later) =
            of_origin.max().filter(|later| later.time > own.time && !tables.is_lost(copy.node))
        {
            bail!(
                "its data comes from {own}, but {later} is newer. Add the name of the backup to the command"
            );
        }
        return Ok(own);
    }
    let newest = candidates.iter().copied().max().context("the target has no backup of it")?;
    let has_replicas =
        !is_member && tables.copies_of(&copy.data).any(|other| !other.is_outdated && other.node != copy.node);
    if has_replicas || candidates.iter().any(|other| other.history != newest.history) {
        bail!(
            "several replicas or clusters have a volume with this name. Select one of `swarm volume backups {name}`"
        );
    }
    Ok(newest)
}

/// Returns the newest of these backups of the volume that contains the same data as `copy`.
pub(crate) fn newest_own<'a>(
    tables: &Tables,
    copy: &Arc<VolumeCopy>,
    backups: impl Iterator<Item = &'a BackupName>,
) -> Option<&'a BackupName> {
    // A backup of several volumes has the history of the first one.
    let mut histories = Vec::new();
    for copy in group(tables, copy) {
        histories.extend([copy.history(), members::backup_history(tables, &copy)]);
        histories.extend(members::all_copies(tables, &copy).map(|other| other.history()));
    }
    let is_origin = |backup: &BackupName| {
        copy.backups.restored_from.as_ref().is_some_and(|origin| origin.backup == backup.to_string())
    };
    backups.filter(|backup| histories.contains(&backup.history) || is_origin(backup)).max()
}

/// Returns the changes that start a restore of `copy`, which may be a new record. A backup of a single volume can be
/// restored into any volume. A backup of several volumes restores all of them. If the node of `copy` is lost, the
/// volumes are restored on `destination`, or else on a suitable node.
pub fn start(
    tables: &Tables,
    copy: Arc<VolumeCopy>,
    destination: Option<NodeId>,
    job: RestoreJob,
    now: Timestamp,
    random: &mut dyn Random,
) -> anyhow::Result<(Vec<ProposedChange>, StoredJob)> {
    let name = BackupName::parse(&job.backup).context("invalid name of a backup")?;
    let request = JobRequest {
        id: VolumeJobId::generate(random),
        copy: copy.clone(),
        kind: VolumeJobKind::Restore(job),
        target: if tables.is_lost(copy.node) { destination } else { Some(copy.node) },
    };
    let mut stored = new_job(tables, &request, now);
    if name.is_dump() && copy.users.is_empty() {
        bail!(
            "the backup is the output of a command, which only its service can read. Deploy the service, and then \
             run `swarm volume restore {} {name}` without --node",
            copy.data.name()
        );
    } else if name.is_dump() {
        // A dump stands for all volumes that are backed up together.
        stored.copies = backup::volumes_together(tables, &copy);
        stored.copies.iter().try_for_each(|copy| check_nothing_is_hidden(tables, copy))?;
        check_nothing_stays_behind(tables, &copy, &stored.copies)?;
    } else if name.volumes.len() > 1 {
        if !name.volumes.is_sorted_by(|one, other| one < other)
            || !name.volumes.iter().any(|volume| volume == copy.data.name())
        {
            bail!("the backup contains other volumes: {}", name.volumes.join(", "));
        }
        let together = group(tables, &copy);
        stored.copies.clear();
        for data in name.volumes.into_iter().map(LocalData::Volume) {
            let is_unused = |other: &&Arc<VolumeCopy>| other.node == copy.node && other.users.is_empty();
            let found = together
                .iter()
                .find(|other| other.data == data)
                .or_else(|| tables.copies_of(&data).find(is_unused));
            stored.copies.push(match found {
                Some(found) => found.clone(),
                None if tables.copies_of(&data).next().is_some() => {
                    bail!("the backup also contains the {data}, which other tasks use now");
                }
                None => Arc::new(VolumeCopy {
                    hostname: copy.hostname.clone(),
                    ..VolumeCopy::new(VolumeCopyId::generate(random), data, copy.node)
                }),
            });
        }
    }
    members::add_to_restore(tables, &mut stored);
    members::check(tables, &stored)?;
    DumpImport::of(tables, &stored)?;
    Ok((start_on_suitable_node(tables, &mut stored, &request)?, stored))
}

/// Returns an error if the import would leave out a volume of the service that may belong to the same data, such as the log of
/// a database. Its old files would not match the imported ones.
fn check_nothing_stays_behind(
    tables: &Tables,
    copy: &Arc<VolumeCopy>,
    imported: &[Arc<VolumeCopy>],
) -> anyhow::Result<()> {
    let dumping_service = |copy: &VolumeCopy| {
        let found = backup::policy(tables, copy).filter(|(_, policy)| policy.mode == BackupMode::Command);
        found.map(|(service, _)| service.id)
    };
    let Some(service) = dumping_service(copy).filter(|_| !tables.is_lost(copy.node)) else { return Ok(()) };
    for other in group(tables, copy).iter().filter(|other| matches!(other.data, LocalData::Volume(_))) {
        if dumping_service(other) == Some(service) && imported.iter().all(|one| one.id != other.id) {
            bail!(
                "the {} has other backup labels than the {}, and would keep its files. If the dump contains its data, give both \
                 the same labels. Otherwise, give it the label `{MODE_LABEL}: pause`. Then deploy, and repeat the command",
                other.data,
                copy.data
            );
        }
    }
    Ok(())
}

/// Returns an error if a task has an anonymous volume inside this one. The imported files would not be part of the volume.
fn check_nothing_is_hidden(tables: &Tables, copy: &VolumeCopy) -> anyhow::Result<()> {
    for user in users(tables, copy) {
        let data = LocalData::anonymous(&user.spec.name, user.slot);
        let anonymous = tables.copy_on(&data, copy.node);
        let mounts =
            user.spec.task.container.mounts.iter().filter(|mount| LocalData::of_mount(mount).is_some());
        let is_hidden =
            |path: &&String| mounts.clone().any(|mount| Path::new(path).starts_with(&mount.target));
        let mut paths =
            anonymous.iter().filter(|copy| !copy.is_outdated).flat_map(|copy| copy.anonymous.keys());
        if let Some(path) = paths.find(is_hidden) {
            bail!(
                "{} stores {path} in an anonymous volume, which a restore cannot replace. Mount a named volume at this path",
                user.name()
            );
        }
    }
    Ok(())
}

/// Returns the name of the volume that keeps what the restore of `copy` replaces on `node`, or `None` if no task has
/// written there.
pub fn kept_name(tables: &Tables, node: NodeId, copy: &VolumeCopy, began_at: Timestamp) -> Option<String> {
    let replaced = tables.copy_on(&copy.data, node)?;
    let has_content = replaced.is_outdated || !replaced.users.is_empty();
    has_content.then(|| format!("{}{REPLACED_INFIX}{}", copy.data.name(), began_at.to_compact()))
}

/// Adds the volumes with the previous content to the job, and returns the changes that record them as outdated copies.
pub(super) fn keep(
    tables: &Tables,
    stored: &mut StoredJob,
    began_at: Timestamp,
    now: Timestamp,
    random: &mut dyn Random,
) -> Vec<ProposedChange> {
    let restored = stored.copies.iter().map(|copy| (copy, stored.job.target));
    let replaced: Vec<_> = restored.chain(stored.members.iter().map(|copy| (copy, copy.node))).collect();
    let mut changes = Vec::new();
    for (copy, target) in replaced {
        let name = kept_name(tables, target, copy, began_at);
        let (Some(name), Some(replaced)) = (name, tables.copy_on(&copy.data, target)) else { continue };
        let data = LocalData::Volume(name.clone());
        // The kept volume may be recorded already, because the leader repeats a step whose outcome is unknown.
        if let VolumeJobKind::Restore(job) = &mut stored.job.kind
            && tables.copy_on(&data, target).is_none()
        {
            if !job.kept.contains(&name) {
                job.kept.push(name);
            }
            changes.push(ProposedChange::VolumeCopy(ObjectWrite::create(VolumeCopy {
                hostname: replaced.hostname.clone(),
                is_outdated: true,
                inherited_history: Some(replaced.history()),
                copied_at: if replaced.is_outdated { replaced.copied_at } else { Some(now) },
                ..VolumeCopy::new(VolumeCopyId::generate(random), data, target)
            })));
        }
    }
    changes
}

/// Returns `true` if the job is a restore whose node may have received the order to use the backup.
pub(super) fn may_have_changed_data(job: &VolumeJob) -> bool {
    matches!(job.kind, VolumeJobKind::Restore(_)) && job.phase == VolumeJobPhase::Stopped
}

/// Returns the end of the reason for a job that fails in its current phase.
pub(super) fn state_after_failure(job: &VolumeJob) -> &'static str {
    let has_members = matches!(&job.kind, VolumeJobKind::Restore(restore) if !restore.members.is_empty());
    match may_have_changed_data(job) {
        true if has_members => ". The members can have different data now: repeat the restore",
        true => ". All volumes have either their old content or the complete backup",
        false if matches!(job.kind, VolumeJobKind::Restore(_)) => ". The data is unchanged",
        false => "",
    }
}
