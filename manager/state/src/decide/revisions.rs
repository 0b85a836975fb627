//! Judges whether a revision of a stack has worked. Only such a revision is the target of a rollback.
//!
//! Pure. The services only show the state of the newest revision, so each revision records the result of its predecessor.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::lifecycle::UPDATE_MONITOR_DEFAULT;
use model::object::service::ServiceSpecVersion;
use model::object::stack::DeployedSpec;
use model::object::{Service, ServiceSpec, StackRevision, TaskState};
use model::time::Timestamp;

use super::roll::is_restart;
use super::up_to_date::has_same_program;
use crate::store::Tables;

/// The state of a stack that an automatic rollback restores: a revision, and the changes of commands while it was the newest.
pub(super) struct RestoredRevision<'a> {
    pub revision: &'a StackRevision,
    /// Time of the next deployment. `None` for the newest revision.
    pub replaced_at: Option<Timestamp>,
}

impl RestoredRevision<'_> {
    pub fn includes_change_at(&self, at: Timestamp) -> bool {
        self.revision.meta.created_at <= at && self.replaced_at.is_none_or(|end| at < end)
    }
}

/// Returns `true` if the deployment of a revision has failed, or if one of its services was rolled back.
pub fn is_failed_revision(tables: &Tables, revision: &StackRevision) -> bool {
    let mut revisions = tables.revisions_of_stack(&revision.stack).into_iter();
    match revisions.find(|next| next.number > revision.number) {
        Some(next) => next.follows_failure,
        None => revision.deployed.iter().any(|deployed| has_failed(tables, deployed)),
    }
}

fn has_failed(tables: &Tables, deployed: &DeployedSpec) -> bool {
    let Some(service) = tables.services.get(deployed.service) else { return false };
    let update = service.update.as_ref();
    if !is_version(&service.current, deployed) {
        let is_last = service.earlier.values().next_back().is_some_and(|newest| is_version(newest, deployed));
        // A command has repaired the service, so the revision itself has never worked.
        let is_repaired = service.version_at(deployed.number).is_some_and(|version| {
            !version.worked && service.job.is_none() && !has_same_program(&version.spec, service.spec())
        });
        return is_repaired || is_last && update.is_some_and(|update| update.state.is_rollback());
    }
    let run = service.job.filter(|_| service.schedule.is_none()).map(|job| job.iteration);
    let tasks =
        || tables.tasks_of_service(service.id).filter(|task| run.is_some() && task.job_iteration == run);
    let is_failed_job = tasks().next().is_some()
        && tasks().all(|task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected));
    is_failed_job || update.is_some_and(|update| update.state.is_paused() && update.failed > 0)
}

/// Returns `true` if the services of a revision have not converged, or had not when the next revision replaced it.
pub fn is_unfinished_revision(tables: &Tables, revision: &StackRevision, now: Timestamp) -> bool {
    let mut revisions = tables.revisions_of_stack(&revision.stack).into_iter();
    if let Some(next) = revisions.find(|next| next.number > revision.number) {
        return next.follows_unfinished;
    }
    // An unchanged service counts if the revision before has not worked either, because it may be the reason.
    let must_prove = |service: &Service| {
        revision.follows_unfinished || revision.deployed.iter().any(|deployed| deployed.service == service.id)
    };
    revision.services.iter().filter_map(|spec| tables.service_by_name(&spec.name)).any(|service| {
        service.update.as_ref().is_some_and(|update| update.state.is_unfinished())
            || must_prove(service) && !service.current.worked && !mostly_works(tables, service, now)
    })
}

/// Returns the revisions that an automatic rollback undoes, oldest first: the newest revision, and the unfinished and failed
/// ones before it. If no revision has ever worked, only the newest one is undone.
pub(super) fn undone_revisions<'a>(tables: &'a Tables, stack: &str) -> Vec<&'a Arc<StackRevision>> {
    let mut revisions = tables.revisions_of_stack(stack);
    let first = revisions
        .iter()
        .rposition(|revision| !revision.follows_unfinished && !revision.follows_failure)
        .filter(|first| *first > 0);
    revisions.split_off(first.unwrap_or(revisions.len().saturating_sub(1)))
}

/// Returns the spec in the form that revisions store. It refers to networks by name, because a network that is created
/// again has another ID. References that follow the newest version of a secret or config have no version, because old
/// versions are not kept for them.
pub fn portable(tables: &Tables, spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    for attachment in &mut spec.task.networks {
        if let Some(network) = attachment.network().and_then(|id| tables.networks.get(id)) {
            attachment.target = network.spec.name.clone();
        }
    }
    for (_, reference) in spec.task.container.references_mut() {
        if reference.refresh.is_some() {
            reference.version = 0;
        }
    }
    spec
}

pub(super) fn is_version(version: &ServiceSpecVersion, deployed: &DeployedSpec) -> bool {
    (version.number, version.at) == (deployed.number, deployed.at)
}

/// Returns `true` if most slots have a task with the current program that serves or has completed.
fn mostly_works(tables: &Tables, service: &Service, now: Timestamp) -> bool {
    let mut slots = BTreeMap::new();
    for task in tables.tasks_of_service(service.id).filter(|task| task.desired != TaskState::Remove) {
        let is_current =
            service.spec_at(task.spec).is_some_and(|spec| has_same_program(spec, service.spec()));
        // A task in a crash loop also serves for a moment.
        let is_stable = !is_restart(task) || now.since(task.state_since()) >= UPDATE_MONITOR_DEFAULT;
        let has_completed = task.status.state == TaskState::Complete;
        *slots.entry(task.slot).or_default() |=
            is_current && (has_completed || task.is_serving() && is_stable);
    }
    let working = slots.values().filter(|works: &&bool| **works).count();
    service.schedule.is_some() || slots.is_empty() || working * 2 > slots.len()
}
