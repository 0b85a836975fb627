//! Stops the tasks whose volumes are about to move, to be backed up or to be restored, and records when all of them have ended.
//!
//! This is a step of the planner, so no task is assigned to the source at the same time. The replacements wait
//! (`placement::data`), and start on the target after the move, or on the source after an error.

use std::collections::BTreeSet;

use model::object::volume_job::{VolumeJob, VolumeJobPhase};
use model::object::{Service, ServiceId, ServiceMode, Task, TaskSlot};

use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::start::new_task::{self, NewTask, StartCondition};
use crate::volumes::StoredJob;
use crate::volumes::group::{main_tasks_using, tasks_using};

/// Adds the changed slots to `slots`. Returns `true` if a move still waits for a task, so that the next pass must call
/// this function again.
pub(crate) fn stop_tasks(pass: &mut PlanningPass, slots: &mut BTreeSet<(ServiceId, TaskSlot)>) -> bool {
    let jobs = pass.tables().volume_jobs.iter();
    let stopping: Vec<_> =
        jobs.filter(|job| job.phase == VolumeJobPhase::Stopping).map(|job| job.id).collect();
    let mut waits = false;
    for id in stopping {
        let Some(stored) = StoredJob::find(pass.tables(), id) else { continue };
        // The tasks on a lost node cannot be stopped.
        let own = stored.copies.iter().filter(|_| !stored.restores_elsewhere());
        let copies: Vec<_> = own.chain(&stored.members).collect();
        let mut tasks: Vec<_> = copies
            .iter()
            .flat_map(|copy| tasks_using(pass.tables(), &copy.data, copy.node))
            .cloned()
            .collect();
        tasks.extend(
            copies.iter().flat_map(|copy| main_tasks_using(pass.tables(), &copy.data, copy.node)).cloned(),
        );
        tasks.sort_by_key(|task| (task.meta.created_at, task.id));
        tasks.dedup_by_key(|task| task.id);
        for task in tasks.iter().filter(|task| task.should_run()) {
            replace_task(pass, task, "task stops because its volume is copied");
            slots.insert((task.service, task.slot));
        }
        waits |= !tasks.is_empty();
        if tasks.is_empty() {
            pass.draft.set_volume_job(VolumeJob {
                phase: VolumeJobPhase::Stopped,
                since: pass.now,
                ..stored.job
            });
        }
    }
    waits
}

/// Returns `true` if a job can stop the tasks of this service, and replace them afterwards. Labels of other schedulers can
/// make a replicated service a job.
pub(crate) fn can_stop_tasks(service: &Service) -> bool {
    service.job.is_none() && matches!(service.spec().mode, ServiceMode::Replicated { .. })
}

/// Replaces a task regardless of its restart policy, because it has not ended by itself. For a member, replaces its group.
pub(crate) fn replace_task(pass: &mut PlanningPass, task: &Task, reason: &str) {
    let task = pass.tables().main_task_or_self(task).clone();
    let Some(service) = pass.tables().services.get(task.service).cloned() else { return };
    // Skip services whose mode does not permit stopping tasks. Their tasks make a volume move fail
    // instead (see `rules`).
    if service.removed || !task.should_run() || task.main_task().is_some() || !can_stop_tasks(&service) {
        return;
    }
    pass.because(task.service, Some(task.id), reason);
    pass.stop(task.id);
    if !pass.tables().tasks_of_slot(task.service, task.slot).any(|other| other.should_run()) {
        let next = NewTask { spec: task.spec, start: StartCondition::AfterPredecessor, restarts: None };
        new_task::create(pass, &ServiceContext::new(service), task.slot, next);
    }
}
