//! Decides when a task with a new version can replace the old task of its slot (G6).
//!
//! Pure. An open port proves little: servers such as gunicorn open it before they load the application.
//!
//! Not here: stopping the old task (`handover`), and the time limit of a deployment (`crate::deployments`).

use std::time::Duration;

use model::object::ports::PublishMode;
use model::object::stack::STACK_LABEL;
use model::object::{Service, Task, TaskSlot};
use model::time::Timestamp;
use model::wire::http::ROUTE_PORT_DEFAULT;
use store::Tables;

use crate::domains::{is_routed, uses_exposed_port};
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::spec::up_to_date::{SpecComparison, has_same_program};
use crate::services::spec::update_order::{OrderReason, is_rolling_back};

/// How long the first task of a version without a check must stay up, unless the user has set `healthy_min`.
const UNCHECKED_UP_TIME: Duration = Duration::from_secs(5);
/// Number of tasks among which the first task of a version is searched. An update begins with the lowest slots.
const SEARCHED_TASKS_MAX: usize = 64;

/// Returns `true` if two tasks of a service run different programs, or have different members.
pub fn is_other_version(service: &Service, one: &Task, other: &Task) -> bool {
    let specs = service.spec_at(one.spec).zip(service.spec_at(other.spec));
    let is_same = one.spec == other.spec || specs.is_some_and(|(one, other)| has_same_program(one, other));
    !is_same || one.members() != other.members()
}

/// Returns when the new task may take over, or `None` if it does not serve clients as well as the old task.
pub(crate) fn proven_at(
    tables: &Tables,
    context: &ServiceContext,
    new: &Task,
    old: &Task,
) -> Option<Timestamp> {
    let service = &context.service;
    if !new.is_serving()
        || lacks_listener(tables, service, new, old)
        || member_lacks_listener(tables, new, old)
    {
        return None;
    }
    let since = new.status.applied_at;
    Some(match context.update_config().healthy_min {
        Some(configured) => since.plus(configured),
        None if is_other_version(service, new, old) && needs_up_time(tables, service) => {
            let tasks = tables.tasks_of_service(service.id).take(SEARCHED_TASKS_MAX);
            let alike = tasks
                .filter(|task| task.is_serving() && (task.spec, task.members()) == (new.spec, new.members()));
            alike.map(|task| task.status.applied_at).fold(since, Timestamp::min).plus(UNCHECKED_UP_TIME)
        }
        None => since,
    })
}

/// An explicit `start-first` keeps Docker's meaning, unless `swarm stack deploy` has deployed the service.
fn needs_up_time(tables: &Tables, service: &Service) -> bool {
    let spec = service.spec();
    let has_revisions =
        || spec.labels.get(STACK_LABEL).is_some_and(|stack| !tables.revisions_of_stack(stack).is_empty());
    !spec.task.has_check(&spec.labels)
        && !is_rolling_back(service)
        && (!matches!(OrderReason::of(tables, service), OrderReason::Configured(_)) || has_revisions())
}

/// Returns `true` if the new task has opened fewer ports than the old task, or responds worse to requests for its route.
/// Some programs never open their ports, so only the old task shows what to expect.
pub fn lacks_listener(tables: &Tables, service: &Service, new: &Task, old: &Task) -> bool {
    let [new_response, old_response] =
        [new, old].map(|task| task.status.route.map(|check| check.response).unwrap_or_default());
    let has_fewer_ports = new.status.open_ports < old.status.open_ports && !new.status.listens;
    let is_published = service.ports.iter().any(|port| port.mode == PublishMode::Ingress);
    if new_response.is_good() || !is_routed(tables, service) {
        return has_fewer_ports && is_published;
    }
    has_fewer_ports || new_response < old_response && is_other_version(service, new, old)
}

/// Like `lacks_listener`, for the members of two main tasks. Only a member with a network of its own can have ports.
fn member_lacks_listener(tables: &Tables, new: &Task, old: &Task) -> bool {
    tables.member_tasks(new).filter(|new| new.should_run()).any(|new| {
        let old = tables.member_tasks(old).find(|old| old.should_run() && old.service == new.service);
        old.zip(tables.services.get(new.service))
            .is_some_and(|(old, service)| lacks_listener(tables, service, new, old))
    })
}

/// Leads a route without a port to the port that the image exposes. The port of a new image only applies after its proof.
pub(crate) fn adopt_exposed_port(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
    if !uses_exposed_port(&context.service) || context.phase().is_canary() {
        return;
    }
    let mut proven = pass
        .tasks_of_slot(context.service.id, slot)
        .into_iter()
        .filter(|task| task.should_run() && !task.is_unproven);
    let current = proven.find(|task| context.comparison(task.spec) != SpecComparison::Different);
    if let Some(check) = current.and_then(|task| task.status.route) {
        let port = Some(check.port).filter(|port| *port != ROUTE_PORT_DEFAULT);
        context.edit(pass, |service| service.exposed_port = port);
    }
}
