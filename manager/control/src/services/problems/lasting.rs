//! Lists the lasting problems of all services.
//!
//! Most services have no task with an unusual state. Their tasks are read only once, so that the cost is small in a large
//! cluster.

use std::collections::BTreeSet;

use model::engine_api::problem::Problem;
use model::object::{ServiceId, TaskState};
use store::Tables;

use super::causes::CauseFinder;
use super::slots::has_failed;
use super::{jobs, updates};
use crate::problems::ProblemView;
use crate::volumes::problems::data;

pub fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let tables = view.tables;
    let unusual = unusual_services(tables);
    let mut finder = CauseFinder::new(tables, view.now);
    let mut problems = Vec::new();
    for service in tables.services.iter().filter(|service| !service.removed) {
        let is_unusual = unusual.contains(&service.id)
            || service.waiting.is_some()
            || service.spec().never_restarts()
            || service.spec().has_primary()
            || service.schedule.is_some()
            || jobs::unusable_labels(tables, service).is_some()
            || updates::may_have_stopped(service)
            || finder.ports.problems(service).next().is_some();
        if is_unusual {
            let causes = finder.find(service).causes.into_iter();
            problems.extend(causes.filter(|cause| cause.is_lasting).map(|cause| cause.problem));
        }
    }
    problems
}

/// Returns the services with a task that has failed, is not ready yet, was created by a restart, or waits for its data.
/// The tasks of all other services have no problems.
fn unusual_services(tables: &Tables) -> BTreeSet<ServiceId> {
    let unusual = tables.tasks.iter().filter(|task| {
        let works = task.is_serving() && task.restarts.is_none();
        has_failed(task) || (task.should_run() && !works && task.status.state <= TaskState::Running)
    });
    unusual.map(|task| task.service).chain(data::services_on_down_nodes(tables)).collect()
}

#[cfg(test)]
mod tests;
