//! Returns moved volumes to their old node if a task cannot be started on the new one (G17).
//!
//! The way back is an ordinary move. It therefore loses nothing, whatever has happened to the new copy.

use std::sync::Arc;
use std::time::Duration;

use model::object::task_error::TaskCause;
use model::object::volume_job::{UndoneMove, VolumeJob, VolumeJobKind, VolumeJobPhase};
use model::object::{Task, TaskSlot, TaskState, VolumeJobId};
use model::time::Timestamp;
use store::{ProposedChange, Tables};

use super::steps::{JobRequest, check_idle, create_job, new_job};
use super::{StoredJob, check, users};

/// Time after a move in which the error of a task that has not been rejected may still end by itself.
const START_WAIT: Duration = Duration::from_secs(15);
/// Time after which a move is final, so that nothing moves unexpectedly days later. It includes a slow pull.
const UNDO_TIME_MAX: Duration = Duration::from_secs(3_600);

/// Returns the changes that start a move back with the ID `id`.
pub(super) fn start_due(tables: &Tables, id: VolumeJobId, now: Timestamp) -> Option<Vec<ProposedChange>> {
    tables
        .volume_jobs
        .iter()
        .filter(|job| due_at(job).is_some() && now.since(job.since) < UNDO_TIME_MAX)
        .find_map(|job| {
            let moved = StoredJob::find(tables, job.id)?;
            let received = moved.copies.iter().filter_map(|copy| tables.copy_on(&copy.data, job.target));
            let current: Vec<_> = received.filter(|copy| !copy.is_outdated).collect();
            // Skip volumes whose last job was a move back, so that a failed move back is not repeated.
            let copy = *current
                .first()
                .filter(|copy| tables.job_of(copy).is_none_or(|last| last.undoes.is_none()))?;
            let slots = current.iter().flat_map(|copy| users(tables, copy));
            let tasks: Vec<_> = slots
                .flat_map(|user| tables.tasks_of_slot(user.service.id, TaskSlot::Number(user.slot)))
                .collect();
            let failed = failed_start(job, &tasks, now)?;
            let reason = format!(
                "{}.{}: {}",
                tables.services.get(failed.service)?.name(),
                failed.slot,
                failed.status.error
            );

            let request =
                JobRequest { id, copy: copy.clone(), kind: VolumeJobKind::Move, target: Some(moved.source) };
            let mut back = new_job(tables, &request, now);
            back.job.target = moved.source;
            back.job.undoes = Some(UndoneMove { job: job.id, reason });
            check_idle(tables, &back).and_then(|()| check(tables, &back)).ok()?;
            Some(create_job(tables, back))
        })
}

/// Returns the end of `START_WAIT`, if the job is a move that can be undone.
pub(super) fn due_at(job: &VolumeJob) -> Option<Timestamp> {
    let is_complete = job.kind == VolumeJobKind::Move && job.phase == VolumeJobPhase::Done;
    (is_complete && job.undoes.is_none()).then(|| job.since.plus(START_WAIT))
}

/// Returns `true` if the node of a task reports an error, and has not run its program. A wait for a lease ends by itself.
pub(super) fn cannot_start(task: &Task) -> bool {
    let is_error = |cause| cause != TaskCause::WaitingForData;
    task.node.is_some() && task.status.container.is_none() && task.status.error.cause().is_some_and(is_error)
}

/// Returns a task that the move has created and that cannot start, if no task has run on the target.
fn failed_start<'a>(job: &VolumeJob, tasks: &[&'a Arc<Task>], now: Timestamp) -> Option<&'a Arc<Task>> {
    let mut on_target = tasks
        .iter()
        .copied()
        .filter(|task| task.node == Some(job.target) && task.status.applied_at >= job.since);
    if on_target.clone().any(|task| task.status.container.is_some()) {
        return None;
    }
    on_target.find(|task| {
        let is_lasting = matches!(task.status.state, TaskState::Rejected | TaskState::Failed)
            || task.should_run() && Some(now) >= due_at(job);
        task.meta.created_at <= job.since && cannot_start(task) && is_lasting
    })
}
