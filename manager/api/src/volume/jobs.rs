//! Starts, shows and cancels moves and clones of volumes. The leader carries them out (`manager/effects/src/volume_jobs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use control::placement;
use control::volumes::{self, JobRequest, JobStep, StoredJob};
use model::engine_api::volume::{
    VolumeJobStarted, VolumeJobStatus, VolumeOperation, VolumeOperationPhase, VolumeRequest,
};
use model::object::volume_job::{VolumeJob, VolumeJobKind, VolumeJobPhase};
use model::object::{Task, TaskSlot, TaskState, VolumeCopy, VolumeJobId};
use model::random::SystemRandom;
use store::Tables;

use super::{find, ready_node, select_copy};
use crate::access::caller::ApiCaller;
use crate::access::redact;
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

pub(crate) async fn start_move(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request = call.json(context).await?;
    start(context, &call.caller, &request, VolumeJobKind::Move).await
}

pub(crate) async fn start_clone(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    start(context, &call.caller, &request, VolumeJobKind::Clone { name: request.new_name.clone() }).await
}

async fn start(
    context: &ApiContext,
    caller: &ApiCaller,
    request: &VolumeRequest,
    kind: VolumeJobKind,
) -> ApiResult {
    let control = context.control()?;
    let id = VolumeJobId::generate(&mut SystemRandom);
    change(&*control, caller, |tables| {
        let copy = select_copy(tables, request, "--from", |copy| !copy.is_outdated)?;
        let target = match request.to.as_str() {
            "" => (kind != VolumeJobKind::Move).then_some(copy.node),
            name => Some(ready_node(tables, name)?.id),
        };
        let action = format!("cannot {} the {}", operation(&kind), copy.data);
        let changes =
            volumes::start(tables, JobRequest { id, copy, kind: kind.clone(), target }, control.now());
        Ok((changes.map_err(|reason| ApiError::conflict(format!("{action}: {reason:#}")))?, ()))
    })
    .await?;
    started(id)
}

pub(super) fn started(id: VolumeJobId) -> ApiResult {
    response::created(&VolumeJobStarted { id: id.to_string() })
}

pub(crate) async fn cancel(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: VolumeRequest = call.json(context).await?;
    let control = context.control()?;
    change(&*control, &call.caller, |tables| {
        let data = find(tables, &request.name)?;
        let mut jobs = tables.copies_of(&data).filter_map(|copy| tables.active_job(copy));
        let job = jobs.next().ok_or_else(|| ApiError::conflict(format!("the {data} is not being copied")))?;
        let step = JobStep::Fail("cancelled by a user".into());
        Ok((volumes::advance(tables, job.id, step, control.now(), &mut SystemRandom), ()))
    })
    .await?;
    Ok(response::no_content())
}

pub(crate) async fn inspect_job(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let stored = call.name.parse().ok().and_then(|id| {
        // If another job undoes the requested move, return that job, so that a waiting client also waits
        // for the move back.
        let back = view
            .tables
            .volume_jobs
            .iter()
            .find(|job| job.undoes.as_ref().is_some_and(|undone| undone.job == id));
        StoredJob::find(&view.tables, back.map_or(id, |back| back.id))
    });
    let stored =
        stored.ok_or_else(|| ApiError::not_found("the job is no longer known: see `swarm volume ls`"))?;
    let mut status = status(&view.tables, &stored.job);
    status.output = redact::output(call.role(), &stored.job.output);
    status.volumes = stored.copies.iter().map(|copy| copy.data.name().into()).collect();
    let restarts_tasks = matches!(stored.job.kind, VolumeJobKind::Move | VolumeJobKind::Restore(_));
    if restarts_tasks && stored.job.phase == VolumeJobPhase::Done && !view.tables.is_being_restored() {
        add_starting_tasks(&view.tables, &stored.job, &stored.copies, &mut status);
        if let Some(undone) = stored.job.undoes.filter(|_| status.starting.is_empty()) {
            status.phase = VolumeOperationPhase::Failed;
            status.error = format!(
                "A task could not start there, so the tasks run on {} again. {}",
                status.target, undone.reason
            );
            status.target = view.tables.hostname_or_id(stored.source);
        }
    }
    Ok(view.add_consistency_headers(response::json(&status)?))
}

/// Returns the status of a job, without its volumes and tasks.
pub(super) fn status(tables: &Tables, job: &VolumeJob) -> VolumeJobStatus {
    let (phase, error) = match &job.phase {
        VolumeJobPhase::Copying => (VolumeOperationPhase::Copying, ""),
        VolumeJobPhase::Stopping => (VolumeOperationPhase::Stopping, ""),
        VolumeJobPhase::Stopped => (VolumeOperationPhase::Stopped, ""),
        VolumeJobPhase::Finishing => (VolumeOperationPhase::Finishing, ""),
        VolumeJobPhase::Done => (VolumeOperationPhase::Done, ""),
        VolumeJobPhase::Failed { reason } => (VolumeOperationPhase::Failed, reason.as_str()),
    };
    VolumeJobStatus {
        id: job.id.to_string(),
        kind: operation(&job.kind),
        phase,
        target: job.kind.backup_target().map_or_else(|| tables.hostname_or_id(job.target), Into::into),
        sent_bytes: job.sent_bytes,
        total_bytes: job.total_bytes,
        error: error.into(),
        kept: if let VolumeJobKind::Restore(restore) = &job.kind { restore.kept.clone() } else { Vec::new() },
        ..VolumeJobStatus::default()
    }
}

fn operation(kind: &VolumeJobKind) -> VolumeOperation {
    match kind {
        VolumeJobKind::Move => VolumeOperation::Move,
        VolumeJobKind::Clone { .. } => VolumeOperation::Clone,
        VolumeJobKind::Standby => VolumeOperation::Standby,
        VolumeJobKind::Backup { .. } => VolumeOperation::Backup,
        VolumeJobKind::Restore(_) => VolumeOperation::Restore,
    }
}

/// Adds the slots of a completed move or restore whose tasks do not serve on the target yet.
fn add_starting_tasks(
    tables: &Tables,
    job: &VolumeJob,
    copies: &[Arc<VolumeCopy>],
    status: &mut VolumeJobStatus,
) {
    let mut starting = BTreeSet::new();
    let mut waiting = BTreeSet::new();
    for user in copies.iter().flat_map(|copy| volumes::users(tables, copy)) {
        let tasks = || tables.tasks_of_slot(user.service.id, TaskSlot::Number(user.slot));
        let wanted = tasks().find(|task| task.should_run());
        let awaited = wanted.and_then(|task| placement::awaited_data(tables, task));
        if let Some((data, node)) = awaited.filter(|(_, node)| *node != job.target) {
            waiting.insert(format!("{} {}", user.name(), placement::awaited_data_text(tables, &data, node)));
            continue;
        }
        // The last known state of a task on a lost node can be `running`.
        let serves = |task: &Task| task.is_serving() && task.node.is_some_and(|node| !tables.is_lost(node));
        if wanted.is_some_and(|task| serves(task) || task.status.state == TaskState::Complete) {
            continue;
        }
        let failed = tasks().find(|task| {
            let has_failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
            has_failed && task.node == Some(job.target) && task.status.applied_at >= job.since
        });
        let Some(task) = failed.or(wanted) else { continue };
        let name = user.name();
        let error = &task.status.error;
        status.blocked |= failed.is_some() || !error.is_empty();
        starting.insert(if error.is_empty() {
            format!("{name}: {}", task.status.state)
        } else {
            format!("{name}: {error}")
        });
    }
    status.starting = starting.into_iter().collect();
    status.waiting = waiting.into_iter().collect();
}
