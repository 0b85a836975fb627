//! Finds the services that must not be idle, because a task, a volume job or a deployment needs them.

use std::collections::BTreeSet;

use model::object::scaling::replicas;
use model::object::stack::DeploymentResult;
use model::object::task_error::TaskCause;
use model::object::{Service, ServiceId, Task};
use model::policy::placement::AffinityKind;
use store::{AppliedChange, Tables};

use crate::placement::service_of_rule;
use crate::services::spec::revisions::open_revisions;
use crate::volumes::{StoredJob, active_jobs, backup};

pub fn needed_services(tables: &Tables) -> BTreeSet<ServiceId> {
    let jobs = active_jobs(tables).filter_map(|job| StoredJob::find(tables, job.id));
    let of_jobs = jobs.filter_map(|stored| backup::idle_service(tables, &stored).map(|service| service.id));
    let of_tasks = tables.services.iter().flat_map(|service| awaited_neighbours(tables, service));
    let deployed = open_revisions(tables).filter(|revision| revision.result == DeploymentResult::InProgress);
    let tested = deployed
        .flat_map(|revision| &revision.awaited)
        .copied()
        .filter(|id| tables.services.get(*id).is_some_and(|service| replicas(service.spec()) > Some(0)));
    of_jobs.chain(of_tasks).chain(tested).collect()
}

/// Returns `true` if the change can add a service to the result of `needed_services`.
pub fn can_need_service(change: &AppliedChange) -> bool {
    matches!(change, AppliedChange::VolumeJob { before: None, .. })
        || matches!(change, AppliedChange::Task { after: Some(task), .. } if lacks_node(task))
}

/// Returns the services next to which a waiting task of this service must run.
fn awaited_neighbours(tables: &Tables, service: &Service) -> impl Iterator<Item = ServiceId> {
    let rules =
        service.spec().policy().placement.required_rules().filter(|rule| rule.kind == AffinityKind::Near);
    let scaled = rules
        .filter_map(|rule| service_of_rule(tables, service, rule))
        .filter(|other| super::is_scaled(other));
    scaled.filter(|_| tables.tasks_of_service(service.id).any(|task| lacks_node(task))).map(|other| other.id)
}

fn lacks_node(task: &Task) -> bool {
    let is_rejected = |cause: TaskCause| cause.is_placement() || cause == TaskCause::WaitingForData;
    task.node.is_none() && task.should_run() && task.status.error.cause().is_some_and(is_rejected)
}
