//! Invariant: at most one task per slot may run, or two if new tasks start first. Otherwise, a service would run more tasks
//! than requested, and two processes could write to the same data. One further task can wait for its start.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::lifecycle::UpdateOrder;
use model::object::{Service, ServiceId, ServiceMode, Task, TaskState};
use store::{ObjectWrite, ProposedChange, Tables};

/// Collects the services that can have two tasks per slot. A service remains in the set after its update order has
/// changed, because an earlier update may still be in progress.
#[derive(Debug, Default)]
pub struct OneTaskPerSlot {
    start_first: BTreeSet<ServiceId>,
}

impl OneTaskPerSlot {
    pub fn check(&mut self, after: &Tables, changes: &[ProposedChange]) -> Result<(), String> {
        let services = after.services.iter().filter(|service| may_start_first(service));
        self.start_first.extend(services.map(|service| service.id));
        for change in changes {
            let ProposedChange::Task(ObjectWrite::Create(task) | ObjectWrite::Update { value: task, .. }) =
                change
            else {
                continue;
            };
            let most = if self.start_first.contains(&task.service) { 2 } else { 1 };
            let in_slot = after.tasks_of_slot(task.service, task.slot);
            // A completed task of a job keeps its desired state, so it must not be counted.
            let wanted: Vec<_> =
                in_slot.filter(|task| task.should_run() && !task.status.state.is_final()).collect();
            let started = wanted.iter().filter(|task| has_started(task)).count();
            let moves_back =
                after.services.get(task.service).is_some_and(|service| may_move_back(service, &wanted));
            if started > most && !moves_back || wanted.len() > 2 {
                return Err(format!(
                    "{} tasks should run in slot {} of {}",
                    wanted.len(),
                    task.slot,
                    task.service
                ));
            }
        }
        Ok(())
    }
}

/// Returns `true` if the task was allowed to start. Excludes a task whose engine is dead, because nothing can stop such a
/// task before its successor starts.
pub fn has_started(task: &Task) -> bool {
    task.desired > TaskState::Ready && !task.status.is_impaired
}

pub fn may_start_first(service: &Service) -> bool {
    let spec = service.spec();
    [&spec.update, &spec.rollback].into_iter().any(|config| {
        match config.as_ref().and_then(|config| config.order) {
            Some(order) => order == UpdateOrder::StartFirst,
            None => spec.publishes_in_ingress() || spec.task.container.extra.ready.is_some(),
        }
    })
}

/// Returns `true` if a replica without data may be moving back to a node that has returned.
pub fn may_move_back(service: &Service, tasks: &[&Arc<Task>]) -> bool {
    let (spec, [one, other]) = (service.spec(), tasks) else { return false };
    matches!(spec.mode, ServiceMode::Replicated { .. })
        && spec.task.container.mounts.is_empty()
        && one.meta.created_at != other.meta.created_at
        && service.spec_at(one.spec).map(|spec| &spec.task.container)
            == service.spec_at(other.spec).map(|spec| &spec.task.container)
}
