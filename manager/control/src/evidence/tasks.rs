//! Decides whether a service has the requested number of working tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use model::limits::LOAD_VALID_TIME;
use model::object::doubt::{Claim, DoubtReason};
use model::object::service::RuntimeKind;
use model::object::{NodeAvailability, Service, ServiceId, ServiceMode, Task, TaskSlot, TaskState};
use model::time::Timestamp;
use model::wire::evidence::{PortRefusal, RefusalKind, TaskSymptom};
use store::Tables;

use super::{Observations, UnconfirmedClaims};
use crate::domains::is_server;
use crate::services::problems::slots::ServiceSlot;
use crate::services::start::eligibility::may_run_global_task;

/// How long a deployment may take to start a task if no client suffers. The node may have to pull a large image.
const START_TIME_MAX: Duration = Duration::from_secs(600);

/// The serving tasks of a service, divided by what their nodes report.
#[derive(Default)]
struct ExaminedTasks<'a> {
    working: BTreeSet<TaskSlot>,
    symptoms: Vec<(&'a Task, TaskSymptom)>,
    /// One entry for each task without a symptom.
    refusals: Vec<Option<PortRefusal>>,
}

/// Adds the claims about the tasks of a service that the observations do not confirm.
pub(super) fn compare(
    tables: &Tables,
    service: &Service,
    seen: &Observations,
    claims: &mut UnconfirmedClaims,
) {
    let wanted = wanted_tasks(tables, service);
    if wanted == 0 {
        return;
    }
    let tasks = examine(tables, service, seen);
    if let Some(refusal) = worst_refusal(&tasks.refusals) {
        claims.insert(Claim::ClientsSucceed(service.id), DoubtReason::RefusedConnections(refusal));
    }
    let Some(reason) = doubt(tables, service, wanted, &tasks, seen) else { return };
    if wanted > 1 && tasks.working.is_empty() {
        claims.insert(Claim::AnyTaskWorks(service.id), reason.clone());
    }
    claims.insert(Claim::TasksWork(service.id), reason);
}

fn examine<'a>(tables: &'a Tables, service: &Service, seen: &Observations) -> ExaminedTasks<'a> {
    let mut tasks = ExaminedTasks::default();
    // Fake tasks have no program that a node could examine.
    let has_program = service.spec().task.runtime != RuntimeKind::Fake;
    for task in serving(tables, service.id) {
        // If a node sends no reports, the doubt concerns the node, because its tasks usually keep working.
        let report = seen.reports.about(task, seen.now);
        let is_overdue = has_program && seen.wall.since(task.state_since()) > LOAD_VALID_TIME;
        let symptom = report.and_then(|report| {
            let unconfirmed = (is_overdue && report.lacks(task.id)).then_some(TaskSymptom::Unconfirmed);
            report.symptoms.get(&task.id).copied().or(unconfirmed)
        });
        if let Some(symptom) = symptom {
            tasks.symptoms.push((task, symptom));
        } else {
            tasks.working.insert(task.slot);
            tasks.refusals.push(report.and_then(|report| report.refusals.get(&task.id).copied()));
        }
    }
    tasks
}

/// A port that a task has never opened only counts if all tasks refuse connections. Some programs only listen on their leader.
fn worst_refusal(refusals: &[Option<PortRefusal>]) -> Option<PortRefusal> {
    let worst = refusals.iter().flatten().copied().max()?;
    (worst.kind == RefusalKind::LostPort || refusals.iter().all(Option::is_some)).then_some(worst)
}

fn doubt(
    tables: &Tables,
    service: &Service,
    wanted: usize,
    ExaminedTasks { working, symptoms, .. }: &ExaminedTasks<'_>,
    seen: &Observations,
) -> Option<DoubtReason> {
    let others_work = !working.is_empty();
    let describe = |&(task, symptom): &(&Task, TaskSymptom)| DoubtReason::Symptom {
        task: task.id,
        symptom,
        others_work,
    };
    if let Some(broken) =
        symptoms.iter().find(|(_, symptom)| !matches!(symptom, TaskSymptom::PortUnopened(_)))
    {
        return Some(describe(broken));
    }
    if working.len() >= wanted || working.len() + finished_slots(tables, service) >= wanted {
        return None;
    }

    let unready = tables.tasks_of_service(service.id).filter(|task| task.should_run() && !task.is_serving());
    let mut new_tasks = unready.map(|task| &**task).chain(symptoms.iter().map(|(task, _)| *task));
    let is_deploying = new_tasks.any(|task| is_starting(task, seen.wall))
        || service.waiting.is_some() && seen.wall.since(service.current.at) < START_TIME_MAX;
    if is_deploying && (others_work || has_no_waiting_clients(tables, service)) {
        return match symptoms.first() {
            // If clients already try to connect, the start is no longer harmless.
            Some(first) if !others_work && is_refusing(first.0, seen) => Some(describe(first)),
            Some((_, TaskSymptom::PortUnopened(port))) if !others_work => {
                Some(DoubtReason::SlowStart { port: *port })
            }
            _ => None,
        };
    }
    Some(symptoms.first().map_or(DoubtReason::MissingTasks, describe))
}

fn is_refusing(task: &Task, seen: &Observations) -> bool {
    seen.reports.about(task, seen.now).is_some_and(|report| report.refusals.contains_key(&task.id))
}

/// Returns the number of tasks that must run all the time. A global service needs a task even if no node is suitable.
pub(super) fn wanted_tasks(tables: &Tables, service: &Service) -> usize {
    match service.spec().mode {
        _ if service.removed || service.schedule.is_some() => 0,
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => 0,
        ServiceMode::Replicated { replicas } => replicas as usize,
        ServiceMode::Global => {
            // The members of a group run wherever its main service runs.
            let spec = tables.main_service(service.spec()).map_or(service.spec(), |main| main.spec());
            let active =
                tables.nodes.iter().filter(|node| node.spec.availability == NodeAvailability::Active);
            active.filter(|node| may_run_global_task(node, spec)).count().max(1)
        }
    }
}

/// Returns the tasks that receive traffic according to the store.
pub(super) fn serving(tables: &Tables, service: ServiceId) -> impl Iterator<Item = &Task> {
    let tasks = tables.tasks_of_service(service).map(|task| &**task);
    tasks.filter(|task| {
        task.should_run() && task.is_serving() && task.node.is_some_and(|node| !tables.is_lost(node))
    })
}

pub(super) fn serving_since(tables: &Tables, service: ServiceId) -> Option<Timestamp> {
    serving(tables, service).map(Task::state_since).min()
}

/// Counts the slots whose program has succeeded and is not restarted, such as a migration. A server must not end like this.
fn finished_slots(tables: &Tables, service: &Service) -> usize {
    if is_server(tables, service) {
        return 0;
    }
    ServiceSlot::all(tables, service)
        .iter()
        .filter(|slot| slot.newest.status.state == TaskState::Complete)
        .count()
}

/// Returns `true` for the first attempt to start a task, as long as no step has failed.
fn is_starting(task: &Task, now: Timestamp) -> bool {
    let is_on_its_way = match task.status.state {
        TaskState::Running => true,
        state => !state.is_final() && task.status.error.is_empty(),
    };
    is_on_its_way && task.restarts.is_none() && now.since(task.meta.created_at) < START_TIME_MAX
}

/// Returns `true` during the first deployment, and while a background worker finishes its work before it is replaced.
fn has_no_waiting_clients(tables: &Tables, service: &Service) -> bool {
    let earlier = || tables.tasks_of_service(service.id).filter(|task| !task.should_run());
    let is_stopping = |task: &Task| {
        task.status.state == TaskState::Running && task.node.is_some_and(|node| tables.is_ready(node))
    };
    earlier().next().is_none() || !is_server(tables, service) && earlier().any(|task| is_stopping(task))
}
