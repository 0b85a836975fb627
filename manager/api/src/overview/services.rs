//! Services of the overview: which services a response contains, and their state. Pure.
//!
//! A response contains a limited number of services. Those that deviate come first, so that the limit never hides a
//! problem.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use control::services::commit_of_image;
use model::engine_api::overview::{ServiceOverview, StackOverview};
use model::engine_api::problem::{Problem, ServiceState};
use model::engine_api::service::ServiceStatus;
use model::object::release::GitCommit;
use model::object::stack::STACK_LABEL;
use model::object::{Service, ServiceId, ServiceMode, StackRevision};
use store::Tables;

use super::counts::ClusterCounts;
use crate::service::count::{TaskCounter, has_two_specs, updated_tasks};

/// Which services a client requests.
#[derive(Clone, Debug, Default)]
pub struct ServiceQuery {
    /// Part of the name, the stack or the image, in lower case. Empty to select all services.
    pub filter: String,
    /// Name of a stack, or empty to select the services of all stacks.
    pub stack: String,
    /// Number of services to skip.
    pub offset: usize,
    pub count_max: usize,
}

/// Services of a response, and the numbers of running and desired tasks of all services of the cluster.
#[derive(Debug, Default)]
pub struct ServiceSelection {
    /// Services that the response contains, ordered by name.
    pub shown: Vec<ServiceRow>,
    /// Number of services that match the query, including those that the response does not contain.
    pub count: u64,
    pub running_tasks: u64,
    pub desired_tasks: u64,
}

#[derive(Clone, Debug)]
pub struct ServiceRow {
    pub service: Arc<Service>,
    pub status: ServiceStatus,
}

/// Sort key that decides which services a response contains. The fields are compared in this order, and `false` comes
/// before `true`, so services with a problem come first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ServiceRank<'a> {
    has_no_problem: bool,
    is_complete: bool,
    is_not_updating: bool,
    name: &'a str,
}

/// Selects the services of a response. Services with problems take precedence, followed by those with missing tasks or
/// an update, and then by all others in the order of their names.
pub fn select(
    tables: &Tables,
    counts: &ClusterCounts<'_>,
    problems: &[Problem],
    query: &ServiceQuery,
) -> ServiceSelection {
    let with_problem: BTreeSet<ServiceId> =
        problems.iter().filter_map(|problem| problem.object.id.parse().ok()).collect();
    let services = tables.services.iter().filter(|service| !service.removed);
    let rows: Vec<ServiceRow> = services
        .map(|service| ServiceRow {
            service: service.clone(),
            status: status(service, counts.service(service.id)),
        })
        .collect();
    let mut matching: Vec<&ServiceRow> = rows.iter().filter(|row| matches(&row.service, query)).collect();
    matching.sort_by_cached_key(|row| ServiceRank {
        has_no_problem: !with_problem.contains(&row.service.id),
        is_complete: row.status.running_tasks >= row.status.desired_tasks,
        is_not_updating: !has_two_specs(&row.service),
        name: row.service.name(),
    });
    let mut shown: Vec<ServiceRow> =
        matching.iter().skip(query.offset).take(query.count_max).map(|row| (*row).clone()).collect();
    shown.sort_by(|one, other| one.service.name().cmp(other.service.name()));
    ServiceSelection {
        shown,
        count: matching.len() as u64,
        running_tasks: rows.iter().map(|row| row.status.running_tasks).sum(),
        desired_tasks: rows.iter().map(|row| row.status.desired_tasks).sum(),
    }
}

pub fn matches(service: &Service, ServiceQuery { filter, stack, .. }: &ServiceQuery) -> bool {
    let spec = service.spec();
    if !stack.is_empty() && spec.labels.get(STACK_LABEL) != Some(stack) {
        return false;
    }
    let texts = [Some(&spec.name), spec.labels.get(STACK_LABEL), Some(&spec.task.container.image)];
    filter.is_empty() || texts.into_iter().flatten().any(|text| text.to_lowercase().contains(filter))
}

/// Returns the status of a service. Unlike in Docker's API, the desired tasks of a replicated job do not include those
/// that have completed, so that a finished job is not shown as incomplete.
fn status(service: &Service, counter: TaskCounter) -> ServiceStatus {
    let status = counter.status(service);
    let desired_tasks = match service.spec().mode {
        _ if service.schedule.is_some() => status.desired_tasks,
        ServiceMode::ReplicatedJob { concurrent_max, completions } => {
            concurrent_max.min(completions.saturating_sub(status.completed_tasks))
        }
        ServiceMode::Replicated { .. } | ServiceMode::Global | ServiceMode::GlobalJob => status.desired_tasks,
    };
    ServiceStatus { desired_tasks, ..status }
}

pub fn describe(tables: &Tables, row: &ServiceRow, state: ServiceState) -> ServiceOverview {
    let ServiceRow { service, status } = row;
    let spec = service.spec();
    let mut shown = ServiceOverview {
        id: service.id.to_string(),
        name: spec.name.clone(),
        mode: spec.mode.name().into(),
        image: without_digest(&spec.task.container.image).into(),
        spec_number: service.current.number,
        commit: commit_of_image(tables, spec).map(GitCommit::short).unwrap_or_default(),
        running_tasks: status.running_tasks,
        desired_tasks: status.desired_tasks,
        created_at: service.meta.created_at.to_rfc3339(),
        state,
        completed_tasks: status.completed_tasks,
        stack: spec.labels.get(STACK_LABEL).cloned().unwrap_or_default(),
        ..ServiceOverview::default()
    };
    if let Some(update) = &service.update {
        shown.update_state = Some(update.state);
        shown.update_started_at = update.started_at.to_rfc3339();
    }
    if has_two_specs(service) {
        let previous = service.previous.and_then(|number| service.spec_at(number));
        shown.previous_image =
            previous.map(|spec| without_digest(&spec.task.container.image).into()).unwrap_or_default();
        shown.updated_tasks = updated_tasks(tables, service);
    }
    shown
}

/// Removes the digest from the image of a service.
fn without_digest(image: &str) -> &str {
    image.split_once('@').map_or(image, |(name, _)| name)
}

/// Returns the stacks of the services, ordered by name.
pub fn stacks(tables: &Tables, services: &[ServiceRow]) -> Vec<StackOverview> {
    let mut revisions: BTreeMap<&str, &StackRevision> = BTreeMap::new();
    for revision in tables.stack_revisions.iter().filter(|revision| !revision.result.is_rolled_back()) {
        let newest = revisions.entry(&revision.stack).or_insert(revision);
        if revision.number > newest.number {
            *newest = revision;
        }
    }
    let mut stacks: BTreeMap<&str, StackOverview> = BTreeMap::new();
    for service in services.iter().map(|row| &row.service) {
        let Some(name) = service.spec().labels.get(STACK_LABEL) else { continue };
        let revision = revisions.get(&**name);
        let changed_at =
            revision.map_or(service.current.at, |revision| revision.meta.created_at).to_rfc3339();
        let stack = stacks.entry(name).or_default();
        stack.name.clone_from(name);
        stack.revision = revision.map_or(0, |revision| revision.number);
        // If the stack has no stored revision, its deployment time is the time of the newest spec among its services.
        stack.deployed_at = changed_at.max(std::mem::take(&mut stack.deployed_at));
    }
    stacks.into_values().collect()
}
