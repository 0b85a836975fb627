//! Invariants that are checked after every write, and the record of how many tasks have served.

use std::sync::Arc;

use model::object::{Task, TaskState};
use model::policy::rollout::CANARY_LABEL;
use store::{ObjectWrite, ProposedChange};

use super::cluster::{ServiceWorld, serves};
use crate::invariants::one_task_per_slot::may_move_back;
use crate::invariants::{addresses_are_given_once, has_started, may_start_first};

impl ServiceWorld {
    /// Checks the invariants that must hold after every write.
    pub(super) fn check(&mut self, changes: &[ProposedChange]) {
        let tables = self.store.snapshot();
        addresses_are_given_once::check(&tables).unwrap_or_else(|broken| panic!("{broken}"));
        for change in changes {
            let ProposedChange::Task(ObjectWrite::Create(task) | ObjectWrite::Update { value: task, .. }) =
                change
            else {
                continue;
            };
            let Some(service) = tables.services.get(task.service) else { continue };
            // Runs of a scheduled job can overlap, and each group has its own members.
            let is_rival = |other: &Task| {
                (service.schedule.is_none() || other.job_iteration == task.job_iteration)
                    && other.main_task() == task.main_task()
            };
            let main = tables.main_task_or_self(task);
            assert!(
                !task.is_on_node() || task.node == main.node,
                "{task:?} is not on the node of its main task"
            );
            let in_slot = tables.tasks_of_slot(service.id, task.slot);
            let wanted: Vec<_> = in_slot.filter(|task| should_still_run(task) && is_rival(task)).collect();
            let has_pairs = may_start_first(service)
                || service.spec().labels.contains_key(CANARY_LABEL)
                || may_move_back(service, &wanted);
            // The old and the new task of a rollout can each have a successor on another node.
            let wanted_max = if service.spec().labels.contains_key(CANARY_LABEL) && may_start_first(service) {
                4
            } else {
                2
            };
            let started = wanted.iter().filter(|task| has_started(task)).count();
            assert!(
                wanted.len() <= wanted_max && (started <= 1 || has_pairs),
                "{} tasks should run in {} {}",
                wanted.len(),
                service.name(),
                task.slot
            );
        }
        for service in tables.services.iter() {
            // While an update waits, the tasks of earlier specs keep running.
            let started = |task: &Arc<Task>| {
                let is_new = service.earlier.is_empty()
                    || task.spec == service.current.number && task.meta.created_at > service.current.at;
                is_new && (TaskState::Pending..=TaskState::Running).contains(&task.status.state)
            };
            // The tasks of a member can still be stopping after the removal of their main service.
            let waits = service.waiting.is_some() && !service.spec().policy().group.is_member();
            assert!(
                !waits || !tables.tasks_of_service(service.id).any(started),
                "{} has started too early",
                service.name()
            );
            let serving = tables.tasks_of_service(service.id).filter(|task| serves(&tables, task)).count();
            let (fewest, most) = self.served.entry(service.id).or_insert((serving, serving));
            *fewest = (*fewest).min(serving);
            *most = (*most).max(serving);
        }
    }

    pub fn forget_served(&mut self) {
        self.served.clear();
        self.check(&[]);
    }
}

/// Returns `true` if the task should run and has not ended. A completed task of a job keeps its desired state, so it
/// must not be counted.
fn should_still_run(task: &Task) -> bool {
    task.should_run() && !task.status.state.is_final()
}
