//! Replicated jobs: runs a total number of tasks to completion, a limited number of them at a time.
//!
//! Pure. Only tasks of the job's current run count, and tasks of earlier runs are stopped. If the restart policy does
//! not allow another attempt, the slot has failed permanently: a new task there would exceed the policy's number of
//! attempts. Tasks on lost and draining nodes restart elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{ServiceMode, Task, TaskSlot, TaskState};

use super::replicated::{by_slot, slots};
use super::{ModeProgress, ModeRules};
use crate::services::modes;
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, WakeTarget};
use crate::services::replace::slot;
use crate::services::start::new_task::{self, NewTask};

pub(super) struct ReplicatedJob;

impl ModeRules for ReplicatedJob {
    fn reconcile(
        &self,
        pass: &mut PlanningPass,
        context: &mut ServiceContext,
    ) -> Option<Box<dyn ModeProgress>> {
        let mut progress = JobProgress::default();
        let tasks = by_slot(pass, context.service.id);
        for tasks in slots(&tasks) {
            let slot = tasks[0].slot;
            if !slot::is_quiet(pass, context, tasks) {
                modes::check_slot(pass, context, slot);
            }
            progress.sync(pass, context, slot);
        }
        Some(Box::new(progress))
    }

    fn reconcile_slot(&self, pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
        stop_earlier_runs(pass, context, slot);
        slot::advance(pass, context, slot);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JobSlotState {
    Active,
    Complete,
    Failed,
}

/// Progress of one replicated job, derived slot by slot from its tasks.
#[derive(Default)]
struct JobProgress {
    slots: BTreeMap<u64, JobSlotState>,
    active: u64,
    /// Every slot below this number already has a task of the current run, so the search for a free slot starts here.
    free_from: u64,
}

impl ModeProgress for JobProgress {
    fn sync(&mut self, pass: &PlanningPass, context: &ServiceContext, slot: TaskSlot) {
        let TaskSlot::Number(number) = slot else { return };
        let tasks = of_current_run(context, pass.tasks_of_slot(context.service.id, slot));
        let is = |test: &dyn Fn(&Task) -> bool| tasks.iter().any(|task| test(task));
        let progress = if is(&|task| task.status.state == TaskState::Complete) {
            Some(JobSlotState::Complete)
        } else if is(&|task| task.should_run() && !task.status.state.is_final()) {
            Some(JobSlotState::Active)
        } else {
            tasks.first().map(|_| JobSlotState::Failed)
        };
        self.put(number, progress);
    }

    /// Creates tasks until the maximum number of concurrent tasks is active or every slot has been used.
    fn advance(&mut self, pass: &mut PlanningPass, context: &ServiceContext) {
        let ServiceMode::ReplicatedJob { concurrent_max, completions } = context.service.spec().mode else {
            return;
        };
        while self.active < concurrent_max && !context.service.is_halted {
            let number = self.next_free();
            if number >= completions {
                return;
            }
            if pass.is_full() {
                return pass.wake(pass.now, WakeTarget::Progress(context.service.id));
            }
            let slot = TaskSlot::Number(number);
            let alive = pass.tasks_of_slot(context.service.id, slot).iter().any(|task| pass.is_alive(task));
            new_task::create(pass, context, slot, NewTask::current(context, alive));
            self.put(number, Some(JobSlotState::Active));
        }
    }
}

impl JobProgress {
    fn put(&mut self, slot: u64, progress: Option<JobSlotState>) {
        let before = match progress {
            Some(progress) => self.slots.insert(slot, progress),
            None => self.slots.remove(&slot),
        };
        self.active -= u64::from(before == Some(JobSlotState::Active));
        self.active += u64::from(progress == Some(JobSlotState::Active));
        if progress.is_none() {
            self.free_from = self.free_from.min(slot);
        }
    }

    /// Returns the lowest slot that has had no task in the current run of the job.
    fn next_free(&mut self) -> u64 {
        while self.slots.contains_key(&self.free_from) {
            self.free_from += 1;
        }
        self.free_from
    }
}

/// Stops and deletes the tasks of earlier runs of the job that still run in a slot. Tasks that have already ended stay
/// in the history.
pub(super) fn stop_earlier_runs(pass: &mut PlanningPass, context: &ServiceContext, slot: TaskSlot) {
    let run = context.service.job.map(|job| job.iteration);
    for task in pass.tasks_of_slot(context.service.id, slot).iter().filter(|task| task.job_iteration != run) {
        if task.status.state.is_final() {
            pass.stop(task.id);
        } else {
            pass.stop_and_delete(task.id);
        }
    }
}

/// Returns the tasks of the current run of the job.
pub(super) fn of_current_run(context: &ServiceContext, tasks: Vec<Arc<Task>>) -> Vec<Arc<Task>> {
    let run = context.service.job.map(|job| job.iteration);
    tasks.into_iter().filter(|task| task.job_iteration == run).collect()
}
