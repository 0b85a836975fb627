//! Which spec the tasks of a service get after a failed deployment has halted the service.

use model::object::{Service, Task, TaskSlot};
use store::Tables;

use crate::services::spec::up_to_date::{SpecComparison, likeness_of};

/// Returns `true` if no successor with another version may replace a task of the service or of its group.
pub(crate) fn keeps_old_tasks(tables: &Tables, service: &Service) -> bool {
    service.is_halted || tables.member_services(service.name()).any(|member| member.is_halted)
}

/// Returns the old spec if a halted service gets an additional slot, for example by scaling or on a new node.
pub(crate) fn spec_of_new_slot(tables: &Tables, service: &Service, slot: TaskSlot) -> Option<u64> {
    let applies =
        service.is_halted && service.job.is_none() && tables.tasks_of_slot(service.id, slot).next().is_none();
    applies.then(|| outdated_task(tables, service))?.map(|task| task.spec)
}

pub(crate) fn outdated_task<'a>(tables: &'a Tables, service: &Service) -> Option<&'a Task> {
    let mut tasks = tables.tasks_of_service(service.id).map(|task| &**task);
    tasks.find(|task| task.should_run() && likeness_of(service, task.spec) == SpecComparison::Different)
}
