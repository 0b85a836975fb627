//! Backups: the labels that apply to a volume, when a backup is due, and which task runs its command.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use model::object::backup_name::{BackupContent, BackupName};
use model::object::backup_target::{BackupLocation, BackupTarget};
use model::object::volume::local_data_of_slot;
use model::object::volume_job::{
    JobFailure, RestoreJob, RestoreOrigin, VolumeJob, VolumeJobKind, VolumeJobPhase,
};
use model::object::{LocalData, Service, Task, TaskState, VolumeCopy, VolumeJobId};
use model::policy::backup::{BACKUP_COMMAND_LABEL, BackupMode, BackupPolicy};
use model::time::Timestamp;
use model::wire::backups::TaskCommand;
use store::{ProposedChange, Tables};

use super::group::{group, tasks_using};
use super::rules::reachable;
use super::steps::{JobRequest, create_job, new_job, start};
use super::{StoredJob, active_jobs, members};
use crate::services::data::stop_for_job::can_stop_tasks;

/// Limits of the pause after a failed backup, which doubles with each failure. The schedule can start a backup earlier.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(5 * 60);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(6 * 3_600);
/// Pause after the job of a user, who needs time to read its result.
const RESULT_PAUSE: Duration = Duration::from_secs(30);
/// Number of backups and restores in progress at which scheduled backups wait and other backups are refused: in the cluster,
/// because all data passes through the leader, and on one node, so that a slow node does not delay the others.
const BACKUP_JOBS_MAX: usize = 16;
const BACKUP_JOBS_PER_NODE_MAX: usize = 2;

/// How long a command waits for the task of an idle service.
const WAKE_WAIT: Duration = Duration::from_secs(120);
/// Minimum age of the task in which a command runs. Without a check, a task counts as ready while its program still starts.
pub(super) const WARM_UP_TIME: Duration = Duration::from_secs(5);

/// Returns the service whose labels apply to a copy, and its policy.
///
/// If several services have a schedule for a shared volume, a service of the admins decides.
pub fn policy<'a>(tables: &'a Tables, copy: &VolumeCopy) -> Option<(&'a Arc<Service>, BackupPolicy)> {
    let policies = copy.users.iter().filter_map(|(name, slots)| {
        let service = tables.service_by_name(name).filter(|service| !service.removed)?;
        let uses = |slot: &u64| local_data_of_slot(service.spec(), service.id, *slot).contains(&copy.data);
        slots.iter().any(uses).then(|| (service, BackupPolicy::of(service.spec(), &copy.data)))
    });
    policies.min_by_key(|(service, policy)| {
        (policy.schedule.is_none(), service.sandboxed_stack().is_some(), policy.mode != BackupMode::Command)
    })
}

pub fn policy_or_default(tables: &Tables, copy: &VolumeCopy) -> BackupPolicy {
    policy(tables, copy).map(|(_, policy)| policy).unwrap_or_default()
}

pub fn target<'a>(tables: &'a Tables, name: &str) -> anyhow::Result<&'a BackupTarget> {
    let found = tables.cluster().and_then(|cluster| cluster.backup_targets.get(name));
    found.with_context(|| {
        format!("no backup target is named {name}. An admin can add it with `swarm volume target create`")
    })
}

/// Returns the time of the first scheduled backup that is still missing.
pub fn scheduled_at(tables: &Tables, copy: &VolumeCopy) -> Option<Timestamp> {
    if copy.is_outdated || matches!(copy.data, LocalData::Folder(_)) || tables.is_being_restored() {
        return None;
    }
    let (service, policy) = policy(tables, copy).filter(|_| !members::is_covered(tables, copy))?;
    let first = copy.meta.created_at.max(service.current.at);
    policy.schedule?.next_after(copy.backups.last_at.unwrap_or(first))
}

/// Returns the changes that start the most overdue backup with the ID `id`, or that record why it cannot start.
pub fn start_due(tables: &Tables, id: VolumeJobId, now: Timestamp) -> Option<Vec<ProposedChange>> {
    let copies = tables.volume_copies.iter();
    let due = copies.filter_map(|copy| Some((due_at(tables, copy).filter(|at| *at <= now)?, copy)));
    let (_, copy) = due.filter(|(_, copy)| may_start(tables, copy, now)).min_by_key(|(at, _)| *at)?;
    let BackupPolicy { target, mode, .. } = policy_or_default(tables, copy);
    let kind = VolumeJobKind::Backup { target, mode, is_scheduled: true };
    let request = || JobRequest { id, copy: copy.clone(), kind: kind.clone(), target: Some(copy.node) };
    Some(start(tables, request(), now).unwrap_or_else(|reason| {
        let mut failed = new_job(tables, &request(), now);
        failed.copies = vec![copy.clone()];
        failed.job.phase = VolumeJobPhase::Failed { reason: format!("{reason:#}") };
        record_result(tables, &mut failed, now);
        create_job(tables, failed)
    }))
}

pub(super) fn due_at(tables: &Tables, copy: &VolumeCopy) -> Option<Timestamp> {
    let scheduled = scheduled_at(tables, copy)?;
    let Some(JobFailure { first_at, last_at, .. }) = copy.backups.failure else { return Some(scheduled) };
    let retry = last_at.plus(last_at.since(first_at).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX));
    Some(policy_or_default(tables, copy).schedule?.next_after(last_at)?.min(retry).max(scheduled))
}

/// Returns the time until which no scheduled backup replaces the job of a user.
pub(super) fn result_kept_until(job: &VolumeJob) -> Option<Timestamp> {
    let is_automatic =
        matches!(job.kind, VolumeJobKind::Standby | VolumeJobKind::Backup { is_scheduled: true, .. });
    (!is_automatic && !job.is_active()).then(|| job.since.plus(RESULT_PAUSE))
}

fn may_start(tables: &Tables, copy: &Arc<VolumeCopy>, now: Timestamp) -> bool {
    let is_finished =
        |job: &Arc<VolumeJob>| !job.is_active() && result_kept_until(job).is_none_or(|until| now >= until);
    tables.is_ready(copy.node)
        && has_room(tables, copy)
        && group(tables, copy).iter().all(|other| tables.job_of(other).is_none_or(is_finished))
}

/// Returns `true` if a backup of `copy` may start. The commands of operators can be endless, so they do not count for admins,
/// and on a node, each of their stacks has its own limit.
pub fn has_room(tables: &Tables, copy: &VolumeCopy) -> bool {
    let stack_of =
        |copy: &VolumeCopy| tables.stack_access().stack_of_name(copy.data.name()).map(String::from);
    let stack = stack_of(copy);
    let jobs = active_jobs(tables).filter(|job| job.kind.backup_target().is_some());
    let running: Vec<_> = jobs
        .map(|job| (job.target, job.copies.iter().find_map(|id| stack_of(tables.volume_copies.get(*id)?))))
        .filter(|(_, other)| other.is_some() == stack.is_some())
        .collect();
    running.len() < BACKUP_JOBS_MAX
        && running.iter().filter(|(node, other)| *node == copy.node && *other == stack).count()
            < BACKUP_JOBS_PER_NODE_MAX
}

/// Returns the volumes of one backup: those that belong together and have the same policy. They are copied at the same
/// moment, because a database can have its log in a second volume.
pub(super) fn volumes_together(tables: &Tables, copy: &Arc<VolumeCopy>) -> Vec<Arc<VolumeCopy>> {
    let identify = |copy: &VolumeCopy| {
        // The output of a command only contains the data of its own service.
        policy(tables, copy)
            .map(|(service, policy)| ((policy.mode == BackupMode::Command).then_some(service.id), policy))
    };
    let own = identify(copy);
    let mut copies = group(tables, copy);
    copies.retain(|other| identify(other) == own);
    copies
}

/// Returns the name of the backup that a job writes, which has begun at `time`.
pub fn name(tables: &Tables, stored: &StoredJob, time: Timestamp) -> anyhow::Result<BackupName> {
    let first = stored.copies.first().context("the job has no volume")?;
    let user = first.users.iter().find_map(|(service, slots)| Some(format!("{service}.{}", slots.first()?)));
    let name = BackupName {
        time,
        volumes: stored.copies.iter().map(|copy| copy.data.name().into()).collect(),
        user: user.unwrap_or("unused".into()),
        history: members::backup_history(tables, first),
        content: if writes_dump(&stored.job.kind) { BackupContent::Dump } else { BackupContent::Files },
        is_manual: matches!(stored.job.kind, VolumeJobKind::Backup { is_scheduled: false, .. }),
    };
    BackupName::parse(&name.to_string())
        .with_context(|| format!("the names of the volumes are too long together: {}", name.folder()))
}

/// Returns the command of a backup with its task, or `None` if the job copies files.
pub fn command(tables: &Tables, stored: &StoredJob) -> anyhow::Result<Option<TaskCommand>> {
    let Some(copy) = stored.copies.first().filter(|_| writes_dump(&stored.job.kind)) else {
        return Ok(None);
    };
    let found = policy(tables, copy)
        .and_then(|(service, _)| Some((service, service.spec().policy().backup.command.as_ref()?)));
    let (service, line) = found.with_context(|| {
        format!("the service of the {} needs the label {BACKUP_COMMAND_LABEL}", copy.data)
    })?;
    let mut tasks = tasks_using(tables, &copy.data, copy.node).filter(|task| task.service == service.id);
    let name = service.name();
    let task = tasks.find(|task| task.should_run() && task.status.state == TaskState::Running);
    let task = task.with_context(|| format!("no task of {name} is running with the {}", copy.data))?;
    if service.spec().has_primary()
        && tables.primary_task(service.id).is_none_or(|primary| primary.id != task.id)
    {
        bail!("{name}.{} is not the primary task, so its data can be incomplete", task.slot);
    }
    // An operator can have set the label, and a change of labels replaces no task.
    if service.sandboxed_stack().is_some() && !service.is_spec_sandboxed(task.spec) {
        bail!(
            "an operator has changed {name} since the start of its task. Restart it with `swarm service update --force {name}`"
        );
    }
    Ok(Some(TaskCommand { task: task.id, line: line.clone() }))
}

/// Returns the service that runs the command of a backup, if it stops while it is idle. The job then starts it.
pub fn idle_service<'a>(tables: &'a Tables, stored: &StoredJob) -> Option<&'a Arc<Service>> {
    let (service, _) = policy(tables, stored.copies.first().filter(|_| writes_dump(&stored.job.kind))?)?;
    service.spec().policy().scaling.range.is_some_and(|range| range.min() == 0).then_some(service)
}

/// Returns `true` if a job cannot begin yet, because its idle service is starting.
pub fn awaits_task(tables: &Tables, stored: &StoredJob, now: Timestamp) -> bool {
    let works = |task: &Arc<Task>| {
        task.should_run() && task.is_serving() && now.since(task.state_since()) >= WARM_UP_TIME
    };
    now.since(stored.job.since) < WAKE_WAIT
        && idle_service(tables, stored).is_some_and(|service| !tables.tasks_of_service(service.id).any(works))
}

fn writes_dump(kind: &VolumeJobKind) -> bool {
    matches!(kind, VolumeJobKind::Backup { mode: BackupMode::Command, .. })
}

/// Returns the reason if a backup or a restore must not start or continue.
pub(super) fn check(tables: &Tables, stored: &StoredJob, target_name: &str) -> anyhow::Result<()> {
    if let BackupLocation::Folder { node, .. } = target(tables, target_name)?.location {
        reachable(tables, node)?;
    }
    let stops_tasks = match &stored.job.kind {
        VolumeJobKind::Backup { mode, .. } => *mode == BackupMode::Stop,
        _ => !stored.restores_elsewhere(),
    };
    stored.copies.iter().filter(|_| stops_tasks).try_for_each(|copy| check_can_stop(tables, copy))?;
    members::check(tables, stored)
}

pub(super) fn check_can_stop(tables: &Tables, copy: &VolumeCopy) -> anyhow::Result<()> {
    let tasks = tasks_using(tables, &copy.data, copy.node);
    let mut services = tasks.filter_map(|task| tables.services.get(task.service));
    match services.find(|service| !can_stop_tasks(service)) {
        Some(service) => Err(anyhow!(
            "{} is using the volume, and tasks of jobs and global services cannot be stopped",
            service.name()
        )),
        None => Ok(()),
    }
}

/// Records the result of a backup or a restore that has ended in its copies. `at` is the time of the backup or the failure.
pub(super) fn record_result(tables: &Tables, stored: &mut StoredJob, at: Timestamp) {
    let job = &stored.job;
    for copy in &mut stored.copies {
        let planned = policy_or_default(tables, copy);
        let shared_history = members::service_of(tables, copy).map(|_| members::backup_history(tables, copy));
        let record = &mut Arc::make_mut(copy).backups;
        record.shared_history = shared_history;
        match &job.kind {
            // An additional backup in another place or mode does not replace a scheduled one.
            VolumeJobKind::Backup { target, mode, .. }
                if planned.schedule.is_none() || (target, *mode) == (&planned.target, planned.mode) =>
            {
                record.failure = job.failure(record.failure.as_ref(), at);
                if record.failure.is_none() {
                    record.last_at = Some(at);
                    record.last_target = Some(target.clone());
                }
            }
            VolumeJobKind::Restore(RestoreJob { target, backup, .. }) => {
                record.restore_failure = job.failure(None, at);
                if record.restore_failure.is_none() {
                    record.restored_from =
                        Some(RestoreOrigin { target: target.clone(), backup: backup.clone() });
                }
            }
            VolumeJobKind::Backup { .. }
            | VolumeJobKind::Move
            | VolumeJobKind::Clone { .. }
            | VolumeJobKind::Standby => {}
        }
    }
}
