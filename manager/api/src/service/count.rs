//! Counts running, desired, completed and updated tasks of a service. Pure.

use control::services::is_up_to_date;
use model::engine_api::service::ServiceStatus;
use model::object::{NodeState, Service, ServiceMode, Task, TaskState};
use store::Tables;

/// Counts tasks of one service. For a job, only tasks of the current run count.
///
/// Tasks on lost nodes do not count as running, although this is their last known state, because replacements run on
/// other nodes. Otherwise, a cluster that was restored from a backup would show more running than desired tasks. Tasks
/// that are stopping are counted separately.
#[derive(Clone, Copy, Debug, Default)]
pub struct TaskCounter {
    running: u64,
    stopping: u64,
    completed: u64,
    /// Tasks that should run and have not completed.
    wanted: u64,
}

impl TaskCounter {
    /// Adds a task of `service` to the counts. `is_lost` is `true` if the task's node is down or was removed.
    pub fn add(&mut self, service: &Service, task: &Task, is_lost: bool) {
        let state = task.status.state;
        if service.job.is_none() {
            self.wanted += u64::from(task.desired == TaskState::Running);
        } else if task.job_iteration == service.job.map(|job| job.iteration) {
            self.completed += u64::from(state == TaskState::Complete);
            self.wanted += u64::from(task.desired == TaskState::Complete && state != TaskState::Complete);
        } else {
            return;
        }
        if state == TaskState::Running && !is_lost && !task.status.is_impaired {
            let count = if task.should_run() { &mut self.running } else { &mut self.stopping };
            *count += 1;
        }
    }

    pub fn status(self, service: &Service) -> ServiceStatus {
        let desired_tasks = match service.spec().mode {
            _ if service.schedule.is_some() => self.wanted,
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { concurrent_max, .. } => concurrent_max,
            ServiceMode::Global | ServiceMode::GlobalJob => self.wanted,
        };
        ServiceStatus { running_tasks: self.running, desired_tasks, completed_tasks: self.completed }
    }
}

/// Returns the numbers of running, desired and completed tasks of a service.
pub fn status(tables: &Tables, service: &Service) -> ServiceStatus {
    count(tables, service).status(service)
}

/// Returns the same numbers as Docker, which counts tasks that are stopping as running. Scripts depend on this: they
/// wait for `0/0` before they use the data of a service.
pub fn docker_status(tables: &Tables, service: &Service) -> ServiceStatus {
    let counter = count(tables, service);
    let status = counter.status(service);
    ServiceStatus { running_tasks: status.running_tasks + counter.stopping, ..status }
}

fn count(tables: &Tables, service: &Service) -> TaskCounter {
    let is_up = |node| tables.nodes.get(node).is_some_and(|node| node.status.state != NodeState::Down);
    let mut counter = TaskCounter::default();
    for task in tables.tasks_of_service(service.id) {
        counter.add(service, task, task.node.is_some_and(|node| !is_up(node)));
    }
    counter
}

/// Returns `true` if tasks with the old and with the new spec can run at the same time, because of an update or
/// rollback that has not reached its end.
pub fn has_two_specs(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|update| update.state.is_unfinished())
}

/// Returns the number of running tasks that match the current spec.
pub fn updated_tasks(tables: &Tables, service: &Service) -> u64 {
    let running = tables.tasks_of_service(service.id).filter(|task| task.status.state == TaskState::Running);
    running.filter(|task| task.should_run() && matches_spec(tables, service, task)).count() as u64
}

/// Returns `true` if the task already matches the current spec of the service, so that an update does not have to
/// replace the task.
pub fn matches_spec(tables: &Tables, service: &Service, task: &Task) -> bool {
    let node = task.node.and_then(|node| tables.nodes.get(node));
    is_up_to_date(service, task, node.map(|node| &**node))
}
