//! Whether a job is safe. The rules are checked before each step, because services and nodes change during a job.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{anyhow, bail};
use model::object::container::MountKind;
use model::object::data_stamp::DataFault;
use model::object::service::RuntimeKind;
use model::object::volume::{is_volume_name, local_data};
use model::object::volume_job::VolumeJobKind;
use model::object::{LocalData, Node, NodeAvailability, NodeId, NodeState, Task, VolumeCopy};
use model::policy::data::LostDataPolicy;
use model::policy::slot_order::SlotOrder;
use store::Tables;

use super::group::{CopyUser, group, moving_slots, tasks_using};
use super::importer::DumpImport;
use super::{StoredJob, backup};
use crate::placement;
use crate::services::data::stop_for_job::can_stop_tasks;

/// Maximum number of volumes in one job, whose last step must fit into one proposal. Larger jobs are refused.
const JOB_VOLUMES_MAX: usize = 64;

/// Returns the reason if the job must not start or continue.
pub fn check(tables: &Tables, stored: &StoredJob) -> anyhow::Result<()> {
    let StoredJob { job, source, copies, .. } = stored;
    if !stored.restores_elsewhere() {
        reachable(tables, *source)?;
    } else if !tables.is_lost(*source) {
        bail!("{} has returned, and its data is newer than the backup", tables.hostname_or_id(*source));
    }
    let target = reachable(tables, job.target)?;
    let hostname = target.hostname_or_id();
    let mut runtimes = target.description.iter().flat_map(|description| &description.runtimes);
    if !runtimes.any(|runtime| runtime == RuntimeKind::Container.node_runtime()) {
        bail!("{hostname} has no Docker Engine");
    }
    if copies.len() > JOB_VOLUMES_MAX {
        bail!("more than {JOB_VOLUMES_MAX} volumes belong together");
    }
    for copy in copies {
        match &copy.data {
            data if copy.is_outdated => {
                bail!("the {data} on {} is outdated", copy.hostname);
            }
            LocalData::Volume(name) if is_volume_name(name) => {}
            data => {
                bail!("the {data} belongs to its node: only named volumes can be copied");
            }
        }
    }
    if let Some(name) = job.kind.backup_target() {
        backup::check(tables, stored, name)?;
        DumpImport::of(tables, stored)?;
        if !stored.restores_elsewhere() {
            return Ok(());
        }
        return check_new_place(tables, stored, target);
    }
    // A transfer issues a new generation, which would win against the newer data of a missing node.
    if let Some(copy) = copies.iter().find(|copy| copy.expected.is_unconfirmed) {
        bail!("the {} on {} {}", copy.data, copy.hostname, DataFault::Unconfirmed);
    }
    copies.iter().try_for_each(|copy| check_vacant(tables, stored, copy))?;
    if matches!(job.kind, VolumeJobKind::Clone { .. }) {
        return Ok(());
    }
    check_tasks_fit(tables, stored, target)?;
    let needed = copies.first().map(|first| group(tables, first)).unwrap_or_default();
    if let Some(new) = needed.iter().find(|needed| !copies.iter().any(|copy| copy.id == needed.id)) {
        bail!("a service now also uses the {}. Try again to include it", new.data);
    }
    let moved = copies.iter().filter(|_| job.kind == VolumeJobKind::Move);
    for user in moved.flat_map(|copy| moving_slots(tables, copy)) {
        check_movable(tables, &user, reachable(tables, *source)?)?;
    }
    Ok(())
}

fn check_tasks_fit(tables: &Tables, stored: &StoredJob, target: &Node) -> anyhow::Result<()> {
    let hostname = target.hostname_or_id();
    if target.spec.availability != NodeAvailability::Active {
        bail!("{hostname} has the availability {}", target.spec.availability);
    }
    for user in stored.copies.iter().flat_map(|copy| moving_slots(tables, copy)) {
        placement::fits(target, user.service.spec())
            .map_err(|failure| anyhow!("{} cannot run on {hostname}: {failure}", user.name()))?;
    }
    Ok(())
}

/// Checks the node on which the volumes of a lost node are restored.
fn check_new_place(tables: &Tables, stored: &StoredJob, target: &Node) -> anyhow::Result<()> {
    check_tasks_fit(tables, stored, target)?;
    for copy in &stored.copies {
        check_vacant(tables, stored, copy)?;
        // An earlier restore or recovery can already have moved other volumes of the same tasks.
        for user in moving_slots(tables, copy) {
            let is_elsewhere = |other: &&Arc<VolumeCopy>| {
                !other.is_outdated
                    && other.is_used_by(&user.spec.name, user.slot)
                    && other.node != target.id
                    && !tables.is_lost(other.node)
            };
            if let Some(other) = user.data().iter().find_map(|data| tables.copies_of(data).find(is_elsewhere))
            {
                bail!("{} also needs the {} on {}", user.name(), other.data, other.hostname);
            }
        }
    }
    Ok(())
}

pub(super) fn reachable(tables: &Tables, id: NodeId) -> anyhow::Result<&Node> {
    match tables.nodes.get(id) {
        Some(node) if node.status.state != NodeState::Down => Ok(node),
        Some(node) => Err(anyhow!("{} is down", node.hostname_or_id())),
        None => Err(anyhow!("node {id} was removed from the cluster")),
    }
}

/// Checks that the target has no data that the job would overwrite. The target also checks the files themselves.
fn check_vacant(tables: &Tables, stored: &StoredJob, copy: &VolumeCopy) -> anyhow::Result<()> {
    let (target, (data, history)) = (stored.job.target, stored.on_target(copy));
    let name = data.name();
    let hostname = tables.hostname_or_id(target);
    if let VolumeJobKind::Clone { .. } = stored.job.kind {
        let mut specs = tables.services.iter().map(|service| &service.spec().task.container);
        if !is_volume_name(name) {
            bail!("invalid name: use at least two letters, digits, '_', '.' or '-'");
        } else if tables.copies_of(&data).next().is_some()
            || specs.any(|spec| local_data(spec).contains(&data))
        {
            bail!("the {data} already exists, or a service uses this name");
        }
    }
    let writes_there = |other: &VolumeCopy| {
        other.id != copy.id
            && tables.active_job(other).is_some_and(|job| {
                let written =
                    if let VolumeJobKind::Clone { name } = &job.kind { name } else { other.data.name() };
                job.target == target && written == name
            })
    };
    // A restore keeps an outdated copy under another name.
    let is_restore = matches!(stored.job.kind, VolumeJobKind::Restore(_));
    let present = tables.copy_on(&data, target).filter(|there| !(is_restore && there.is_outdated));
    if present.is_some_and(|there| !there.is_outdated) || tasks_using(tables, &data, target).next().is_some()
    {
        Err(anyhow!("the {data} is already in use on {hostname}"))
    } else if present
        .is_some_and(|there| there.is_standby && there.history() != history && there.users != copy.users)
    {
        Err(anyhow!("{hostname} has the standby copy of another replica's {data}"))
    } else if present.is_some_and(|there| there.history() != history) {
        Err(anyhow!(
            "{hostname} has an outdated copy of the {data} with changes that the current copy lacks. If they are not \
             needed, delete it with `swarm volume rm {name} --node {target}`"
        ))
    } else if tables.volume_copies.iter().any(|other| writes_there(other)) {
        Err(anyhow!("another {data} is being copied to {hostname}"))
    } else {
        Ok(())
    }
}

/// Like an update, a move only stops a ready member of a quorum while all other members are ready.
fn check_other_members(tables: &Tables, user: &CopyUser<'_>) -> anyhow::Result<()> {
    let slot_of = |task: &Arc<Task>| task.slot.number();
    let tasks = || tables.tasks_of_service(user.service.id).filter(|task| task.should_run());
    let ready: BTreeSet<u64> = tasks().filter(|task| tables.is_working(task)).map(slot_of).collect();
    if SlotOrder::of(user.spec).is_some()
        && ready.contains(&user.slot)
        && let Some(other) = tasks().map(slot_of).find(|slot| !ready.contains(slot))
    {
        bail!(
            "{} must keep running while {}.{other} is not ready. Try again when it is",
            user.name(),
            user.spec.name
        );
    }
    Ok(())
}

/// Checks that the slot can start on another node with all of its data.
fn check_movable(tables: &Tables, user: &CopyUser<'_>, source: &Node) -> anyhow::Result<()> {
    let service = &user.spec.name;
    let name = user.name();
    if !can_stop_tasks(user.service) {
        let mut tasks = tables.tasks_of_service(user.service.id);
        if tasks.any(|task| task.is_on_node() && task.node == Some(source.id)) {
            bail!("{service} is using the volume, and tasks of jobs and global services cannot move");
        }
    }
    check_other_members(tables, user)?;
    let mut mounts = user.spec.task.container.mounts.iter();
    if let Some(mount) = mounts.find(|mount| mount.kind == MountKind::Volume && mount.source.is_empty()) {
        let path = &mount.target;
        bail!("{name} has an anonymous volume at {path}, which would be left behind. Use a named volume");
    }
    let anonymous = LocalData::anonymous(service, user.slot);
    let waits = placement::policy_of(user.service, user.spec, &anonymous) == LostDataPolicy::Wait;
    if let Some(copy) = tables.copy_on(&anonymous, source.id).filter(|copy| waits && !copy.is_outdated) {
        let paths = Vec::from_iter(copy.anonymous.keys().map(String::as_str)).join(", ");
        bail!(
            "{name} would wait for its anonymous volume at {paths}, which cannot move. Mount a named volume there"
        );
    }
    for data in user.data() {
        if data.is_project() {
            if tables.copy_on(&data, source.id).is_some_and(|copy| !copy.is_outdated) {
                bail!("{name} has changed the {data}, which would be left behind");
            }
            continue;
        }
        let is_shared = source.description.as_ref().is_some_and(|node| data.is_on_network(node));
        if matches!(data, LocalData::Folder(_)) && !is_shared {
            bail!("{name} also writes to the {data}, which would be left behind. Use a named volume");
        }
        let is_unrecorded = !is_shared && tables.copy_on(&data, source.id).is_none();
        if is_unrecorded && tasks_using(tables, &data, source.id).next().is_some() {
            bail!("{name} is starting with the new {data}. Try again when it is running");
        }
    }
    Ok(())
}
