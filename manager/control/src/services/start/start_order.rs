//! Start order: delays the first start of a service until the services in its label `swarm.after` are started, healthy
//! or completed. An update only waits if one of these services is a job that has changed together with it, such as a
//! migration. A job, and a service with `restart`, also wait for the update of other services.
//!
//! Pure. `Service::waiting` stores whether a service still waits, so a new leader neither starts it too early nor
//! delays it again later. The new tasks of a waiting service stay in the state `New`: they get neither addresses nor a
//! node. Its old tasks keep running, as during a paused update.
//!
//! Not here: cycles, which the API rejects (`api::service::rules::start_order`).

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::task_error::{TaskCause, TaskError};
use model::object::{Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskState};
use model::policy::dependency::{DependencyCondition, ServiceDependency, WAITING_FOR, followed_dependencies};
use model::policy::group::main_service_name;
use store::Tables;

use super::hold::waits_for_service;
use crate::rollouts::is_at_rest;
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::spec::up_to_date::{SpecComparison, has_same_program};

/// A dependency whose condition is not met.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UnmetDependency {
    /// The other service that must first meet the condition, or `None` if no service with this name exists.
    pub service: Option<ServiceId>,
    pub reason: String,
}

/// Returns the error of the tasks of a service that waits for another one.
pub(crate) fn waiting_error(reason: Option<&str>) -> TaskError {
    TaskError::new(TaskCause::WaitingForService, reason.unwrap_or_default())
}

/// Starts a waiting service if its conditions are met. Otherwise, returns what it waits for.
pub(crate) fn check(pass: &mut PlanningPass, context: &mut ServiceContext) -> Option<UnmetDependency> {
    if context.service.is_halted {
        return None; // a waiting service keeps waiting
    }
    if context.service.waiting.is_none()
        && missing_main(pass.tables(), context.service.spec()).is_none()
        && !update_awaits_dependency(pass.tables(), context)
    {
        return None;
    }
    let id = context.service.id;
    let spec = context.service.current.number;
    let needs_tasks = needs_new_tasks(pass.tables(), context);
    let unmet = missing_main(pass.tables(), context.service.spec())
        .or_else(|| first_unmet(pass.tables(), &context.service))
        .filter(|unmet| needs_tasks && !is_rolled_back_from(pass.tables(), &context.service, unmet));
    let waiting = unmet.as_ref().map(|unmet| unmet.reason.as_str().into());
    context.edit(pass, |service| {
        service.waiting.clone_from(&waiting);
        // The waiting tasks get the newest spec below. If old tasks exist, their update begins after the wait.
        service.update.take_if(|update| {
            needs_tasks && update.paused_by().is_none() && (waiting.is_some() || !update.state.is_rollback())
        });
    });
    let tasks: Vec<_> =
        pass.tables().tasks_of_service(id).filter(|task| waits_for_service(task)).cloned().collect();
    for task in tasks {
        pass.draft.edit_task(task.id, |task| {
            task.spec = spec;
            task.status.error = waiting_error(waiting.as_deref());
        });
        if waiting.is_none() {
            pass.unaddressed.insert(task.id);
        }
    }
    if waiting.is_none() {
        pass.because(id, None, "the start conditions of the service are met");
    }
    unmet
}

/// Returns `true` if the update of a service has not begun, and must wait for a dependency that the same deployment has
/// changed. Two kinds of dependencies count: an unfinished job, and a server for which `follows_update` holds.
fn update_awaits_dependency(tables: &Tables, context: &mut ServiceContext) -> bool {
    let service = context.service.clone();
    let labels = &service.spec().labels;
    let is_awaited = |dependency: &ServiceDependency| {
        let other = dependency.full_names(labels).find_map(|name| tables.service_by_name(&name));
        other.is_some_and(|other| {
            let is_unfinished_job = dependency.condition == DependencyCondition::Completed
                && other.job.is_some()
                && other.schedule.is_none()
                && other.current.at == service.current.at
                && !has_completed(other, tables.tasks_of_service(other.id));
            is_unfinished_job || follows_update(&service, dependency, other)
        })
    };
    service.update.is_none()
        && service.previous.is_some()
        && labels.policy().dependencies.iter().any(is_awaited)
        && !tables.tasks_of_service(service.id).any(|task| task.spec == service.current.number)
        && needs_new_tasks(tables, context)
}

/// Returns `true` if only the new tasks of the server `other` count for the dependency. The old ones are about to stop.
fn follows_update(service: &Service, dependency: &ServiceDependency, other: &Service) -> bool {
    other.job.is_none()
        && other.current.at == service.current.at
        && followed_dependencies(service.spec()).any(|followed| followed == dependency)
}

/// Returns `true` if the service was rolled back while it waits for a changed job, which only the newer spec needs.
fn is_rolled_back_from(tables: &Tables, service: &Service, unmet: &UnmetDependency) -> bool {
    let awaited = unmet.service.and_then(|id| tables.services.get(id));
    // A job has no status of its rollback. An automatic rollback leaves no previous spec.
    let is_automatic = service.previous.is_none() && !service.earlier.is_empty();
    (is_automatic || service.update.as_ref().is_some_and(|update| update.state.is_rollback()))
        && awaited.is_some_and(|job| job.job.is_some() && (job.previous.is_some() || job.is_halted))
}

/// Returns `false` if tasks have started and none of them must be replaced, for example after a rollback.
fn needs_new_tasks(tables: &Tables, context: &mut ServiceContext) -> bool {
    let tasks = tables.tasks_of_service(context.service.id);
    let mut started = tasks.filter(|task| task.should_run() && !waits_for_service(task)).peekable();
    context.service.job.is_some()
        || started.peek().is_none()
        || started.any(|task| context.comparison(task.spec) == SpecComparison::Different)
}

fn missing_main(tables: &Tables, spec: &ServiceSpec) -> Option<UnmetDependency> {
    let name = main_service_name(&spec.labels)?;
    tables.service_by_name(&name).is_none().then(|| missing_service(&name))
}

fn missing_service(name: &str) -> UnmetDependency {
    UnmetDependency { service: None, reason: format!("{WAITING_FOR} service {name} to be created") }
}

/// Returns the first dependency of a service whose condition is not met.
fn first_unmet(tables: &Tables, waiting: &Service) -> Option<UnmetDependency> {
    let spec = waiting.spec();
    spec.policy().dependencies.iter().find_map(|dependency| {
        let name = &dependency.name;
        let mut names = dependency.full_names(&spec.labels);
        let Some(service) = names.find_map(|name| tables.service_by_name(&name)) else {
            return Some(missing_service(name));
        };
        let only_new = follows_update(waiting, dependency, service);
        let is_new =
            |task: &Task| service.spec_at(task.spec).is_some_and(|old| has_same_program(old, service.spec()));
        let tasks = || tables.tasks_of_service(service.id).filter(|task| !only_new || is_new(task));
        let (is_met, goal) = match dependency.condition {
            DependencyCondition::Started => (tasks().any(|task| has_run(task)), "start"),
            DependencyCondition::Healthy => {
                // A main task is only ready after its members have started.
                let is_main = tables.main_service(spec).is_some_and(|main| main.id == service.id);
                let is_healthy =
                    |task: &Task| task.status.state == TaskState::Running && (task.status.ready || is_main);
                (tasks().any(|task| task.should_run() && is_healthy(task)), "be healthy")
            }
            DependencyCondition::Completed => (has_completed(service, tasks()), "complete"),
        };
        // Do not wait for a service that is scaled to 0 tasks: it is disabled, and its dependents would wait forever.
        // The next run of a scheduled job can be months away.
        let is_disabled = service.schedule.is_some()
            || matches!(
                service.spec().mode,
                ServiceMode::Replicated { replicas: 0 } | ServiceMode::ReplicatedJob { completions: 0, .. }
            );
        // A job that has run would prevent the automatic rollback of a version that fails its proof.
        let is_updating = service.update.as_ref().is_some_and(|update| update.state.is_unfinished());
        let (is_met, goal) = if only_new && is_updating && !is_at_rest(service) {
            (false, "be updated")
        } else {
            (is_met, goal)
        };
        let reason = || format!("{WAITING_FOR} {name} to {goal}");
        (!is_met && !is_disabled).then(|| UnmetDependency { service: Some(service.id), reason: reason() })
    })
}

/// Returns `true` if the task is running or has been running. While a health check has not passed yet, the task is in
/// the state `Starting`, but its container is already running.
fn has_run(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Running | TaskState::Complete) || task.status.container.is_some()
}

/// Returns `true` if a job has completed, or if each replica of a service that is not a job has completed successfully.
pub(crate) fn has_completed<'a>(service: &Service, tasks: impl Iterator<Item = &'a Arc<Task>>) -> bool {
    let run = service.job.map(|job| job.iteration);
    let tasks: Vec<_> = tasks.filter(|task| task.job_iteration == run).collect();
    let is_complete = |task: &&&Arc<Task>| task.status.state == TaskState::Complete;
    let completed: BTreeSet<_> = tasks.iter().filter(is_complete).map(|task| task.slot).collect();
    let wanted = match service.spec().mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        // A global service has one slot per node. Count only slots with a task that should run or has completed. Other
        // tasks are being stopped, for example because their node must no longer run the service.
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let slots =
                tasks.iter().filter(|task| task.should_run() || is_complete(task)).map(|task| task.slot);
            slots.collect::<BTreeSet<_>>().len().max(1) as u64
        }
    };
    completed.len() as u64 >= wanted
}

#[cfg(test)]
mod tests {
    use TaskState::*;
    use model::object::stack::STACK_LABEL;
    use model::object::task::ContainerStatus;
    use model::object::{NodeId, TaskId, TaskSlot};
    use model::policy::dependency::AFTER_LABEL;
    use model::random::SeededRandom;
    use model::time::Timestamp;

    use super::*;
    use crate::services::pass::Ctx;
    use crate::services::planner::Planner;
    use store::{ObjectWrite, ProposedChange};

    const ONE: ServiceMode = ServiceMode::Replicated { replicas: 1 };
    const TWO: ServiceMode = ServiceMode::Replicated { replicas: 2 };
    const JOB: ServiceMode = ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 2 };

    /// Tasks of the service `shop_db`: slot, run of the job, state, and whether the task is ready.
    type TaskCases<'a> = &'a [(u128, u64, TaskState, bool)];

    fn tables(mode: ServiceMode, tasks: TaskCases) -> Tables {
        let mut tables = Tables::default();
        for (id, name) in [(1, "shop_db"), (2, "db"), (3, "cache")] {
            let spec = ServiceSpec { name: name.into(), mode, ..ServiceSpec::default() };
            let mut service = Service::new(ServiceId(id), spec, Timestamp(1));
            service.job.iter_mut().for_each(|job| job.iteration = 1);
            tables.set(service.id, Some(Arc::new(service)));
        }
        for (id, (slot, run, state, ready)) in (1..).zip(tasks) {
            let slot =
                if mode.is_global() { TaskSlot::Node(NodeId(*slot)) } else { TaskSlot::Number(*slot as u64) };
            let mut task = Task::new(TaskId(id), ServiceId(1), slot, 1, Running);
            task.job_iteration = mode.is_job().then_some(*run);
            task.status.state = *state;
            task.status.ready = *ready;
            // A task has a container status as soon as its container runs. In these cases, a `Starting` task with
            // `ready` has a running container, but its health check has not passed yet.
            task.status.container = (*state > Starting || *ready).then(Box::<ContainerStatus>::default);
            tables.set(task.id, Some(Arc::new(task)));
        }
        tables
    }

    #[test]
    fn service_waits_for_the_first_dependency_whose_condition_is_not_met() {
        #[rustfmt::skip]
        let cases: [(&str, ServiceMode, TaskCases, Option<&str>); 26] = [
            // dependencies of the service `shop_web`, mode and tasks of `shop_db`, expected reason
            ("db",             ONE, &[],                                           Some("waiting for db to start")),
            ("db",             ServiceMode::Replicated { replicas: 0 }, &[],       None),
            ("db",             ONE, &[(1, 0, Starting, false)],                    Some("waiting for db to start")),
            ("db",             ONE, &[(1, 0, Starting, true)],                     None), // the health check has not passed
            ("db",             ONE, &[(1, 0, Running, false)],                     None),
            ("db",             ONE, &[(1, 0, Failed, false), (1, 0, New, false)],  None),
            ("shop_db",        ONE, &[(1, 0, Running, false)],                     None),
            ("cache",          ONE, &[(1, 0, Running, false)],                     Some("waiting for cache to start")),
            ("db:healthy",     TWO, &[(1, 0, Running, false)],                     Some("waiting for db to be healthy")),
            ("db:healthy",     TWO, &[(1, 0, Running, true)],                      None),
            ("db:healthy",     TWO, &[(1, 0, Failed, false)],                      Some("waiting for db to be healthy")),
            ("db:completed",   TWO, &[(1, 0, Running, true)],                      Some("waiting for db to complete")),
            ("db:completed",   TWO, &[(1, 0, Complete, false)],                    Some("waiting for db to complete")),
            ("db:completed",   TWO, &[(1, 0, Complete, false); 2],                 Some("waiting for db to complete")),
            ("db:completed",   TWO, &[(1, 0, Complete, false), (2, 0, Complete, false)], None),
            ("db:completed",   JOB, &[(0, 1, Complete, false)],                    Some("waiting for db to complete")),
            ("db:completed",   JOB, &[(0, 1, Complete, false), (1, 1, Complete, false)], None),
            ("db:completed",   JOB, &[(0, 1, Complete, false), (1, 0, Complete, false)], Some("waiting for db to complete")),
            ("db:completed",   ServiceMode::GlobalJob, &[],                        Some("waiting for db to complete")),
            ("db:completed",   ServiceMode::GlobalJob, &[(1, 1, Complete, false), (2, 1, Running, true)], Some("waiting for db to complete")),
            ("db:completed",   ServiceMode::GlobalJob, &[(1, 1, Complete, false), (2, 1, Complete, false)], None),
            ("db:completed",   ServiceMode::Global,    &[(1, 0, Complete, false)], None),
            ("gone:healthy",   ONE, &[],                                           Some("waiting for service gone to be created")),
            ("db,gone",        ONE, &[(1, 0, Running, true)],                      Some("waiting for service gone to be created")),
            ("db:healthy,gone", ONE, &[(1, 0, Running, false)],                    Some("waiting for db to be healthy")),
            ("",               ONE, &[],                                           None), // an update has removed the label
        ];
        for (after, mode, tasks, expected) in cases {
            let mut spec = ServiceSpec { name: "shop_web".into(), ..ServiceSpec::default() };
            spec.labels.insert(STACK_LABEL.into(), "shop".into());
            spec.labels.insert(AFTER_LABEL.into(), after.into());
            let service = Service::new(ServiceId(9), spec, Default::default());
            let unmet = first_unmet(&tables(mode, tasks), &service).map(|unmet| unmet.reason);
            assert_eq!(unmet.as_deref(), expected, "{after} {mode:?} {tasks:?}");
        }
    }

    /// A service and its tasks can be too large for one proposal. If the leader fails after it has written only the
    /// first proposal, the service no longer waits, but some of its tasks are still in the state `New`.
    #[test]
    fn new_leader_starts_the_remaining_tasks() {
        let mut tables = tables(ONE, &[(1, 0, New, false)]);
        let mut service = Service::clone(tables.services.get(ServiceId(1)).expect("the service exists"));
        Arc::make_mut(&mut service.current.spec).labels.insert(AFTER_LABEL.into(), "db".into());
        tables.set(service.id, Some(Arc::new(service)));
        let mut random = SeededRandom::new(1, "start order");
        let mut ctx = Ctx { now: Timestamp(2), random: &mut random, tasks_max: 10 };
        let changes = Planner::new(&tables).decide(&tables, &mut ctx).proposals.concat();
        let state = changes.iter().find_map(|change| match change {
            ProposedChange::Task(ObjectWrite::Update { value, .. }) => Some(value.status.state),
            _ => None,
        });
        assert_eq!(state, Some(Pending), "{changes:?}");
    }
}
