//! The changes that start a job and record its steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{anyhow, bail};
use model::foreign_text;
use model::object::volume_job::{VolumeJob, VolumeJobKind, VolumeJobPhase};
use model::object::{NodeId, ObjectMeta, VolumeCopy, VolumeCopyId, VolumeJobId};
use model::random::Random;
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use super::group::{group, tasks_using, users};
use super::importer::DumpImport;
use super::rules::check;
use super::{StoredJob, backup, importer, members, removal, restore, stamps, standby};
use crate::placement;

/// Maximum number of transfers of one job. If the leader changes more often, the job fails.
const ATTEMPTS_MAX: u32 = 5;
/// Maximum number of reasons that an error lists if no node is suitable.
const REFUSALS_MAX: usize = 3;
/// Length to which the reason of a failure is cut. It can contain text from a node.
const REASON_CHARS_MAX: usize = 600;

pub struct JobRequest {
    pub id: VolumeJobId,
    pub copy: Arc<VolumeCopy>,
    pub kind: VolumeJobKind,
    /// `None` selects a suitable node.
    pub target: Option<NodeId>,
}

/// What the leader has done or observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobStep {
    /// A transfer begins. The state of an earlier transfer is lost, so stopped tasks start again on the source.
    Begin,
    Progress {
        sent_bytes: u64,
        total_bytes: u64,
    },
    /// Only the last changes are missing, so the tasks of a move must stop.
    Stop,
    /// Stopped tasks can start again, because the node has a copy for a backup. Or the import of a dump begins.
    Finishing {
        total_bytes: u64,
    },
    /// The restore that has begun at this time keeps the previous content in new volumes.
    Keep {
        began_at: Timestamp,
    },
    /// A command has failed with this output.
    Output(String),
    /// The target has all data as it was at this time.
    Finish {
        copied_at: Timestamp,
    },
    Fail(String),
}

/// Returns the changes that start a job for a copy and for all volumes that belong to it. A job of a user replaces a
/// standby copy in progress.
pub fn start(tables: &Tables, request: JobRequest, now: Timestamp) -> anyhow::Result<Vec<ProposedChange>> {
    start_on_suitable_node(tables, &mut new_job(tables, &request, now), &request)
}

/// Sets the target of a new job, and returns the changes that start it.
pub(super) fn start_on_suitable_node(
    tables: &Tables,
    stored: &mut StoredJob,
    request: &JobRequest,
) -> anyhow::Result<Vec<ProposedChange>> {
    check_idle(tables, stored)?;
    let mut refusals = Vec::new();
    for target in request.target.map_or_else(|| candidates(tables, request), |node| vec![node]) {
        stored.job.target = target;
        match check(tables, stored)
            .and_then(|()| check_room(tables, stored))
            .map_err(|error| format!("{error:#}"))
        {
            Ok(()) => return Ok(create_job(tables, stored.clone())),
            Err(reason) if refusals.len() < REFUSALS_MAX && !refusals.contains(&reason) => {
                refusals.push(reason)
            }
            Err(_) => {}
        }
    }

    Err(match (refusals.join("; "), request.target) {
        (reason, Some(_)) => anyhow!(reason),
        (reasons, None) if reasons.is_empty() => anyhow!("the cluster has no other node"),
        (reasons, None) => anyhow!("no suitable node ({reasons})"),
    })
}

/// Returns an error if a job other than a standby copy is using the volumes.
pub(super) fn check_idle(tables: &Tables, stored: &StoredJob) -> anyhow::Result<()> {
    let mut jobs =
        stored.copies.iter().chain(&stored.members).filter_map(|copy| Some((copy, tables.active_job(copy)?)));
    let Some((copy, job)) = jobs.find(|(_, job)| job.kind != VolumeJobKind::Standby) else { return Ok(()) };
    let data = &copy.data;
    let name = copy.data.name();
    Err(match job.kind.backup_target() {
        Some(_) => anyhow!(
            "a backup or restore of the {data} is in progress. Wait, or use `swarm volume cancel {name}`"
        ),
        None => anyhow!("the {data} is already being copied to {}", tables.hostname_or_id(job.target)),
    })
}

/// Returns the changes that record a step. They fail the job if it is no longer safe, and are empty if it has ended.
pub fn advance(
    tables: &Tables,
    id: VolumeJobId,
    step: JobStep,
    now: Timestamp,
    random: &mut dyn Random,
) -> Vec<ProposedChange> {
    let Some(mut stored) = StoredJob::find(tables, id).filter(|stored| stored.job.is_active()) else {
        return Vec::new();
    };
    let step = match check(tables, &stored).and_then(|()| check_step(tables, &stored, &step)) {
        Err(reason) if !matches!(step, JobStep::Fail(_)) => JobStep::Fail(format!("{reason:#}")),
        Ok(()) | Err(_) => step,
    };
    match step {
        JobStep::Begin => stamps::reserve(&mut stored, now),
        JobStep::Fail(_) => stamps::record_failure(&mut stored),
        JobStep::Finish { .. } => stamps::record_success(&mut stored),
        JobStep::Progress { .. }
        | JobStep::Stop
        | JobStep::Finishing { .. }
        | JobStep::Keep { .. }
        | JobStep::Output(_) => {}
    }
    // The importer is needed until the node has taken its files, which is before the tasks stop.
    let ends_import =
        matches!(step, JobStep::Begin | JobStep::Stop | JobStep::Finish { .. } | JobStep::Fail(_));
    let mut changes = Vec::from_iter(importer::remove(tables, &stored.job).filter(|_| ends_import));
    let stays_on_its_node = stored.job.kind.backup_target().is_some() && !stored.restores_elsewhere();
    let job = &mut stored.job;
    match step {
        JobStep::Begin => {
            job.phase = VolumeJobPhase::Copying;
            job.since = now;
            job.attempts += 1;
            job.sent_bytes = 0;
            // `check` has already failed the job if the dump cannot be imported.
            let import = DumpImport::of(tables, &stored).ok().flatten();
            changes.extend(import.map(|import| import.create(tables, &stored.job, now)));
        }
        JobStep::Progress { sent_bytes, total_bytes } => {
            (job.sent_bytes, job.total_bytes) = (sent_bytes, total_bytes)
        }
        JobStep::Stop => (job.phase, job.since) = (VolumeJobPhase::Stopping, now),
        JobStep::Finishing { total_bytes } => {
            job.phase = VolumeJobPhase::Finishing;
            job.since = now;
            job.sent_bytes = 0;
            job.total_bytes = total_bytes;
        }
        JobStep::Keep { began_at } => {
            changes.extend(restore::keep(tables, &mut stored, began_at, now, random))
        }
        JobStep::Output(output) => {
            job.output =
                output.chars().skip(output.chars().count().saturating_sub(REASON_CHARS_MAX)).collect()
        }
        JobStep::Finish { copied_at } if stays_on_its_node => {
            job.phase = VolumeJobPhase::Done;
            job.since = now;
            backup::record_result(tables, &mut stored, copied_at);
        }
        JobStep::Fail(reason) => {
            let mut reason: String = foreign_text::clean(&reason, REASON_CHARS_MAX);
            reason.push_str(restore::state_after_failure(job));
            if matches!(job.kind, VolumeJobKind::Restore(_))
                && stored.copies.iter().all(|copy| copy.users.is_empty())
            {
                reason.push_str(
                    ". Services would start with this volume: restore it again, or use `swarm volume rm`",
                );
            }
            job.phase = VolumeJobPhase::Failed { reason };
            job.since = now;
            backup::record_result(tables, &mut stored, now);
        }
        JobStep::Finish { copied_at } => {
            job.phase = VolumeJobPhase::Done;
            job.since = now;
            backup::record_result(tables, &mut stored, now);
            changes
                .extend(stored.copies.iter().map(|copy| received(tables, &stored, copy, copied_at, random)));
            let is_move = stored.job.kind == VolumeJobKind::Move;
            let replaces_source = is_move || stored.restores_elsewhere();
            for copy in stored.copies.iter_mut().filter(|_| replaces_source).map(Arc::make_mut) {
                copy.is_outdated = true;
                copy.copied_at = is_move.then_some(copied_at);
            }
        }
    }
    standby::record_result(&mut stored, now);
    if !stored.job.is_active() {
        stored.members = members::with_result(tables, &stored, stored.job.phase == VolumeJobPhase::Done);
    }
    changes.extend(changed_copies(tables, [stored.copies, stored.members].concat()));
    changes.push(ProposedChange::VolumeJob(ObjectWrite::update(stored.job)));
    changes
}

/// Returns a job that is not stored yet. Its target is the source until a target is selected.
pub(super) fn new_job(tables: &Tables, request: &JobRequest, now: Timestamp) -> StoredJob {
    let copies = match request.kind {
        VolumeJobKind::Clone { .. } | VolumeJobKind::Restore(_) => vec![request.copy.clone()],
        VolumeJobKind::Backup { .. } => backup::volumes_together(tables, &request.copy),
        VolumeJobKind::Move | VolumeJobKind::Standby => group(tables, &request.copy),
    };
    let job = VolumeJob {
        id: request.id,
        meta: ObjectMeta::default(),
        copies: Vec::new(),
        kind: request.kind.clone(),
        target: request.copy.node,
        phase: VolumeJobPhase::Copying,
        since: now,
        attempts: 0,
        sent_bytes: 0,
        total_bytes: 0,
        generation: 0,
        output: String::new(),
        undoes: None,
    };
    StoredJob { job, source: request.copy.node, copies, members: Vec::new() }
}

/// Returns the changes that store a new job, and delete the standby jobs in progress that it replaces.
pub(super) fn create_job(tables: &Tables, stored: StoredJob) -> Vec<ProposedChange> {
    let StoredJob { mut job, mut copies, mut members, .. } = stored;
    let replaced: BTreeMap<_, _> =
        copies.iter().filter_map(|copy| tables.active_job(copy)).map(|job| (job.id, removal(job))).collect();
    copies.sort_by(|one, other| one.data.cmp(&other.data));
    for copy in &mut copies {
        Arc::make_mut(copy).job = Some(job.id);
        job.copies.push(copy.id);
    }
    for copy in &mut members {
        Arc::make_mut(copy).job = Some(job.id);
    }
    let mut changes = changed_copies(tables, [copies, members].concat());
    changes.push(ProposedChange::VolumeJob(ObjectWrite::create(job)));
    changes.extend(replaced.into_values());
    changes
}

fn changed_copies(tables: &Tables, copies: Vec<Arc<VolumeCopy>>) -> Vec<ProposedChange> {
    let write = |copy: Arc<VolumeCopy>| match tables.volume_copies.get(copy.id) {
        None => Some(ObjectWrite::Create(copy)),
        Some(stored) if *stored == copy => None,
        Some(_) => Some(ObjectWrite::update(Arc::unwrap_or_clone(copy))),
    };
    copies.into_iter().filter_map(write).map(ProposedChange::VolumeCopy).collect()
}

/// Returns all other nodes, the best target first.
fn candidates(tables: &Tables, JobRequest { copy, kind, .. }: &JobRequest) -> Vec<NodeId> {
    let failed = tables.job_of(copy).filter(|job| matches!(job.phase, VolumeJobPhase::Failed { .. }));
    let mut nodes: Vec<NodeId> =
        tables.nodes.iter().map(|node| node.id).filter(|id| *id != copy.node).collect();
    nodes.sort_by_cached_key(|node| {
        let has_failed = failed.is_some_and(|job| job.target == *node);
        let present = tables.copy_on(&copy.data, *node);
        let copied_at = present.and_then(|there| there.copied_at);
        (
            // A transfer only sends the differences to an earlier copy, but a restore would displace it.
            present.is_some() && matches!(kind, VolumeJobKind::Restore(_)),
            std::cmp::Reverse(copied_at),
            has_failed,
            tables.tasks_on_node(*node).filter(|task| task.is_on_node()).count(),
            // No task runs yet while a cluster is restored.
            tables.volume_copies.iter().filter(|copy| copy.node == *node && !copy.is_outdated).count(),
        )
    });
    nodes
}

/// Checks that the node to which the tasks move has the resources and ports for one more task of each service.
fn check_room(tables: &Tables, stored: &StoredJob) -> anyhow::Result<()> {
    let moves_tasks = stored.job.kind == VolumeJobKind::Move || stored.restores_elsewhere();
    let moved = stored.copies.iter().filter(|_| moves_tasks);
    let mut users: Vec<_> = moved.flat_map(|copy| users(tables, copy)).collect();
    users.sort_by_key(|user| user.service.id);
    users.dedup_by_key(|user| user.service.id);
    for user in users {
        let mut nodes =
            placement::explain(tables, None, user.service, user.service.current.number).into_iter();
        if let Some(failure) = nodes.find(|node| node.node == stored.job.target).and_then(|node| node.failure)
        {
            bail!("{} cannot run on {}: {failure}", user.name(), tables.hostname_or_id(stored.job.target));
        }
    }
    Ok(())
}

fn check_step(tables: &Tables, stored: &StoredJob, step: &JobStep) -> anyhow::Result<()> {
    let is_used =
        || stored.copies.iter().any(|copy| tasks_using(tables, &copy.data, copy.node).next().is_some());
    let may_switch = || stored.job.phase == VolumeJobPhase::Stopped && !is_used();
    match step {
        JobStep::Begin if stored.job.attempts >= ATTEMPTS_MAX => {
            Err(anyhow!("the leader has changed too often"))
        }
        // Tasks may have written to the restored data already, so a second restore could lose their changes.
        JobStep::Begin if restore::may_have_changed_data(&stored.job) => {
            Err(anyhow!("the leader has changed"))
        }
        JobStep::Finish { .. } if stored.job.kind == VolumeJobKind::Move && !may_switch() => {
            Err(anyhow!("a task has used the volume during the last pass"))
        }
        JobStep::Begin
        | JobStep::Progress { .. }
        | JobStep::Stop
        | JobStep::Finishing { .. }
        | JobStep::Keep { .. }
        | JobStep::Output(_)
        | JobStep::Finish { .. }
        | JobStep::Fail(_) => Ok(()),
    }
}

/// Returns the change that records what the target has received for one copy.
fn received(
    tables: &Tables,
    stored: &StoredJob,
    copy: &VolumeCopy,
    copied_at: Timestamp,
    random: &mut dyn Random,
) -> ProposedChange {
    let (target, (data, history)) = (stored.job.target, stored.on_target(copy));
    let present = tables.copy_on(&data, target);
    let is_standby = stored.job.kind == VolumeJobKind::Standby;
    let id = present.map_or_else(|| VolumeCopyId::generate(random), |present| present.id);
    let next = VolumeCopy {
        meta: present.map(|present| present.meta.clone()).unwrap_or_default(),
        hostname: tables.hostname_or_id(target),
        users: if data == copy.data { copy.users.clone() } else { Default::default() },
        is_outdated: is_standby,
        is_standby,
        // Keep the record of an earlier move away from this node, because `swarm volume move` may still wait for its result.
        job: present.filter(|_| is_standby).and_then(|present| present.job),
        inherited_history: Some(history),
        expected: stamps::on_target(&stored.job, copy),
        copied_at: is_standby.then_some(copied_at),
        backups: if data == copy.data { copy.backups.clone() } else { Default::default() },
        ..VolumeCopy::new(id, data.clone(), target)
    };
    ProposedChange::VolumeCopy(if present.is_some() {
        ObjectWrite::update(next)
    } else {
        ObjectWrite::create(next)
    })
}
