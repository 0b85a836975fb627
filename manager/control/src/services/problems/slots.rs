//! Groups the tasks of a service by slot. `swarm service explain` uses the same groups as the problems of services.

use model::object::stack::STACK_LABEL;
use model::object::{Service, Task, TaskSlot, TaskState};
use store::Tables;

use crate::services::progress::proof::lacks_listener;

/// Tasks of one slot. Tasks of earlier runs of a job are left out.
pub struct ServiceSlot<'a> {
    pub slot: TaskSlot,
    pub newest: &'a Task,
    /// The newest task that should run.
    pub wanted: Option<&'a Task>,
    /// `true` if an older task keeps running, because `wanted` does not serve clients.
    pub lacks_listener: bool,
    /// `true` if a task of the slot is running, or has completed as intended.
    pub runs: bool,
    /// The newest task that has failed, was rejected or has completed.
    pub last_end: Option<&'a Task>,
}

impl<'a> ServiceSlot<'a> {
    pub fn all(tables: &'a Tables, service: &Service) -> Vec<Self> {
        let run = service.job.map(|job| job.iteration);
        let mut slots: Vec<Self> = Vec::new();
        // The tasks are ordered by slot.
        for task in tables.tasks_of_service(service.id).filter(|task| task.job_iteration == run) {
            match slots.last_mut().filter(|last| last.slot == task.slot) {
                Some(last) => last.add(task),
                None => {
                    let mut slot = Self {
                        slot: task.slot,
                        newest: task,
                        wanted: None,
                        lacks_listener: false,
                        runs: false,
                        last_end: None,
                    };
                    slot.add(task);
                    slots.push(slot);
                }
            }
        }
        for slot in &mut slots {
            let Some(new) =
                slot.wanted.filter(|new| new.is_serving() && (new.is_unproven || !new.status.listens))
            else {
                continue;
            };
            let mut wanted = tables.tasks_of_slot(service.id, slot.slot).filter(|old| old.should_run());
            slot.lacks_listener = wanted.any(|old| lacks_listener(tables, service, new, old));
        }
        slots
    }

    /// Returns the task that has ended last, if it has failed.
    pub fn last_failure(&self) -> Option<&'a Task> {
        self.last_end.filter(|task| has_failed(task))
    }

    fn add(&mut self, task: &'a Task) {
        let is_newer = |than: &Task| task.meta.created_at >= than.meta.created_at;
        if is_newer(self.newest) {
            self.newest = task;
        }
        if task.should_run() && self.wanted.is_none_or(is_newer) {
            self.wanted = Some(task);
        }
        let has_ended = has_failed(task) || task.status.state == TaskState::Complete;
        if has_ended && self.last_end.is_none_or(is_newer) {
            self.last_end = Some(task);
        }
        self.runs |=
            task.should_run() && matches!(task.status.state, TaskState::Running | TaskState::Complete);
    }
}

/// Returns `true` if the service comes from a Compose file without `restart`. Docker Compose would not restart its tasks.
pub fn may_be_meant_as_job(service: &Service) -> bool {
    let spec = service.spec();
    service.job.is_none() && spec.task.restart.is_none() && spec.labels.contains_key(STACK_LABEL)
}

pub fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}
