//! Judges one service of a deployment: whether its requested version works, has failed, or needs more time.

use std::cell::OnceCell;
use std::time::Duration;

use model::engine_api::problem::{ServiceState, ServiceVerdict};
use model::limits::CONVERGE_BLOCKED_MAX;
use model::object::service::UpdateCause;
use model::object::stack::DeploymentResult;
use model::object::{Service, StackRevision, Task, TaskId, TaskState};
use model::time::Timestamp;
use model::wire::http::HttpRoute;
use store::Tables;

use super::reachability;
use crate::problems::{ServiceJudge, changed_copy, task_reason};
use crate::rollouts::is_at_rest;
use crate::services::problems::slots::{ServiceSlot, has_failed};
use crate::services::rollback::deployment::was_idle;
use crate::{domains, placement};

/// Number of attempts of a job whose restart policy has no limit. The first attempt often finds no database yet.
const JOB_ATTEMPTS: u64 = 3;
/// How long a service waits for a dependency that the deployment has not changed.
const DEPENDENCY_WAIT: Duration = Duration::from_secs(120);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ServiceProgress {
    Advancing,
    /// The service waits for another service, a node or a user.
    Blocked,
    /// A canary or blue-green rollout waits, possibly for days.
    Resting,
    Done,
    /// The tasks do not work, but may only need another service that is still starting.
    Failing(ServiceFailure),
    Failed(ServiceFailure),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ServiceFailure {
    pub summary: String,
    pub task: Option<TaskId>,
}

pub(super) struct DeploymentJudge<'a> {
    tables: &'a Tables,
    revision: &'a StackRevision,
    now: Timestamp,
    services: ServiceJudge<'a>,
    routes: OnceCell<Vec<HttpRoute>>,
}

impl<'a> DeploymentJudge<'a> {
    pub fn new(tables: &'a Tables, revision: &'a StackRevision, now: Timestamp) -> Self {
        Self {
            tables,
            revision,
            now,
            services: ServiceJudge::new(tables, now, true),
            routes: OnceCell::new(),
        }
    }

    pub fn progress(&mut self, service: &Service) -> ServiceProgress {
        if let Some(update) = service.update.as_ref().filter(|update| update.state.is_paused()) {
            return self.of_paused_update(update.cause.as_ref());
        }
        let main = self.tables.main_service(service.spec()).map_or(service, |main| main);
        if is_at_rest(main) {
            return ServiceProgress::Resting;
        }
        let verdict = self.services.verdict(service);
        let has_converged = verdict.state.has_converged(service.job.is_some());
        if self.revision.result == DeploymentResult::Waiting {
            // `stack deploy` no longer waits, so only the settings of the rollout can still fail the deployment.
            return if has_converged { ServiceProgress::Done } else { ServiceProgress::Advancing };
        }
        if service.waiting.is_some() && !verdict.needs_action {
            let is_overdue = !self.revision.waits_for_nodes
                && self.now.since(self.revision.meta.created_at) >= DEPENDENCY_WAIT
                && !self.awaits_member(service);
            return first_cause(&verdict)
                .filter(|_| is_overdue)
                .map_or(ServiceProgress::Blocked, ServiceProgress::Failing);
        }
        if let Some(summary) = changed_copy(self.tables, service.spec()) {
            return ServiceProgress::Failed(ServiceFailure { summary, task: None });
        }
        let slots = ServiceSlot::all(self.tables, service);
        if let Some(task) = slots.iter().find_map(|slot| last_attempt(service, slot)) {
            return ServiceProgress::Failed(failure_of(task));
        }
        let of_tasks =
            self.of_unplaced_tasks(service, &slots, &verdict).or_else(|| of_causes(service, &verdict));
        let of_ports =
            || reachability::progress(self.tables, service, &slots, &self.routed_ports(service), self.now);
        of_tasks.or_else(of_ports).unwrap_or(if has_converged {
            ServiceProgress::Done
        } else {
            ServiceProgress::Advancing
        })
    }

    /// Returns `true` if a dependency of the service is part of the deployment, and therefore reports its own failure.
    fn awaits_member(&self, service: &Service) -> bool {
        let labels = &service.spec().labels;
        let names = labels.policy().dependencies.iter().flat_map(|dependency| dependency.full_names(labels));
        names
            .filter_map(|name| self.tables.service_by_name(&name))
            .any(|other| self.revision.awaited.contains(&other.id))
    }

    fn of_paused_update(&self, cause: Option<&UpdateCause>) -> ServiceProgress {
        let (cause, task) = match cause {
            None | Some(UpdateCause::User(_)) => return ServiceProgress::Blocked,
            Some(cause @ UpdateCause::FailedTask { task, .. }) => (cause, self.tables.tasks.get(*task)),
            Some(cause) => (cause, None),
        };
        let without_task = || ServiceFailure { summary: cause.to_string(), task: None };
        ServiceProgress::Failed(task.map_or_else(without_task, |task| failure_of(task)))
    }

    /// Judges a service with a task that waits for a suitable node, or for the node with its data.
    fn of_unplaced_tasks(
        &self,
        service: &Service,
        slots: &[ServiceSlot<'_>],
        verdict: &ServiceVerdict,
    ) -> Option<ServiceProgress> {
        let lacks_node = |task: &&Task| {
            task.status.state < TaskState::Assigned && !task.status.error.is_empty()
                || placement::awaited_data(self.tables, task).is_some()
        };
        let task = slots
            .iter()
            .filter_map(|slot| slot.wanted)
            .find(lacks_node)
            .filter(|_| service.waiting.is_none())?;
        let is_impossible = !self.tables.nodes.iter().any(|node| placement::could_run(node, service.spec()));
        let waited = self.now.since(task.state_since().max(self.revision.meta.created_at));
        if self.revision.waits_for_nodes || !is_impossible && waited < CONVERGE_BLOCKED_MAX {
            return Some(ServiceProgress::Blocked);
        }
        Some(ServiceProgress::Failing(first_cause(verdict).unwrap_or_else(|| failure_of(task))))
    }

    fn routed_ports(&self, service: &Service) -> Vec<u16> {
        if !domains::is_routed(self.tables, service) {
            return Vec::new();
        }
        let routes = self.routes.get_or_init(|| domains::granted_routes(self.tables));
        routes.iter().filter(|route| route.service == service.id).map(|route| route.port).collect()
    }
}

/// Returns the failed task after which the slot gets no further attempt. An update counts the failures of other slots.
fn last_attempt<'a>(service: &Service, slot: &ServiceSlot<'a>) -> Option<&'a Task> {
    let failed = slot.last_failure().filter(|task| task.spec == service.current.number)?;
    let attempts = 1 + failed.restarts.as_ref().map_or(0, |restarts| restarts.count);
    let has_own_limit = service.spec().task.restart.as_ref().is_some_and(|policy| policy.attempts_max() > 0);
    let is_last = match service.job {
        _ if service.schedule.is_some() => false,
        Some(_) => slot.wanted.is_none() || !has_own_limit && attempts >= JOB_ATTEMPTS,
        None => was_idle(service),
    };
    is_last.then_some(failed)
}

/// Returns a failure if the managers cannot solve a problem of the service.
fn of_causes(service: &Service, verdict: &ServiceVerdict) -> Option<ServiceProgress> {
    // A crash loop of a job is not a failure here, because `last_attempt` counts the failed attempts of jobs.
    let is_repeated_job = service.job.is_some() && verdict.causes.first()?.kind == "crash-loop";
    let has_failed = verdict.needs_action && !is_repeated_job && verdict.state != ServiceState::Updating;
    first_cause(verdict).filter(|_| has_failed).map(ServiceProgress::Failing)
}

fn first_cause(verdict: &ServiceVerdict) -> Option<ServiceFailure> {
    let cause = verdict.causes.first()?;
    Some(ServiceFailure {
        summary: cause.summary.trim_end_matches('.').into(),
        task: cause.task_id.parse().ok(),
    })
}

fn failure_of(task: &Task) -> ServiceFailure {
    let event = if has_failed(task) { "has failed" } else { "does not run" };
    ServiceFailure { summary: format!("a new task {event}: {}", task_reason(task)), task: Some(task.id) }
}
