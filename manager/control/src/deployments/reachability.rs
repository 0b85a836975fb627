//! Judges whether clients can use the new tasks of a deployment, also if no old task runs next to them.

use std::time::Duration;

use model::object::ports::PortConfig;
use model::object::route_check::RouteResponse;
use model::object::service::RuntimeKind;
use model::object::{Service, Task};
use model::time::Timestamp;
use store::Tables;

use super::progress::{ServiceFailure, ServiceProgress};
use crate::services::problems::slots::ServiceSlot;
use crate::services::progress::proof::{is_other_version, lacks_listener};
use crate::services::rollback::deployment::was_idle;
use crate::services::spec::up_to_date::has_same_program;

/// How long a running task can take to serve clients. A health check gives a slow program more time, because this time
/// only begins when the check has passed.
const PROOF_TIME_MAX: Duration = Duration::from_secs(90);
/// Time in which the nodes check a route that has changed without new tasks.
const CHECK_TIME: Duration = Duration::from_secs(3);

/// Returns `None` if all running tasks of the current version serve clients. `routed` are the ports of the routes.
pub(super) fn progress(
    tables: &Tables,
    service: &Service,
    slots: &[ServiceSlot<'_>],
    routed: &[u16],
    now: Timestamp,
) -> Option<ServiceProgress> {
    if service.job.is_some() || service.spec().task.runtime != RuntimeKind::Container {
        return None;
    }
    let is_current =
        |task: &Task| service.spec_at(task.spec).is_some_and(|spec| has_same_program(spec, service.spec()));
    let mut tasks =
        slots.iter().filter_map(|slot| slot.wanted).filter(|task| task.is_serving() && is_current(task));
    let task = tasks.find(|task| is_unreachable(tables, service, task, routed))?;
    let check = task.status.route.filter(|check| !check.response.is_good() && routed.contains(&check.port));
    let wait_after_change = if check.is_some() { CHECK_TIME } else { PROOF_TIME_MAX };
    if now.since(task.state_since()) < PROOF_TIME_MAX || now.since(service.current.at) < wait_after_change {
        return Some(ServiceProgress::Advancing);
    }
    let fault = check.map_or("has not opened its ports".into(), |check| check.to_string());
    let advice = match check.map(|check| check.response) {
        Some(RouteResponse::Closed) => {
            "Select the port with the label swarm.http.port, and listen on 0.0.0.0. A slow program needs a health check"
        }
        Some(_) => "A health check replaces this test",
        None => "Check the ports, and listen on 0.0.0.0. A slow program needs a health check",
    };
    let summary = format!("after {} s, its task {fault}. {advice}", PROOF_TIME_MAX.as_secs());
    Some(ServiceProgress::Failed(ServiceFailure { summary, task: Some(task.id) }))
}

fn is_unreachable(tables: &Tables, service: &Service, task: &Task, routed: &[u16]) -> bool {
    // For an unproven task, accept a check of any port: the route only switches to the port of a new image after the
    // task has proven to work.
    let check = task.status.route.filter(|check| task.is_unproven || routed.contains(&check.port));
    if !routed.is_empty() && check.is_none_or(|check| check.response == RouteResponse::Closed) {
        return true;
    }
    match predecessor(tables, service, task) {
        Some(old) => lacks_listener(tables, service, task, old),
        None if was_idle(service) => {
            let has_no_port = task.status.open_ports == 0 && !task.status.listens;
            has_no_port && service.ports.iter().any(PortConfig::is_ingress_tcp)
                || check.is_some_and(|check| !check.response.is_good())
        }
        None => false,
    }
}

/// Returns the task that shows what to expect of a task which the deployment has started.
fn predecessor<'a>(tables: &'a Tables, service: &Service, task: &Task) -> Option<&'a Task> {
    let has_worked =
        |old: &Task| old.should_run() || service.version_at(old.spec).is_some_and(|version| version.worked);
    let others = tables
        .tasks_of_slot(task.service, task.slot)
        .filter(|old| has_worked(old) && is_other_version(service, task, old));
    let old = others.max_by_key(|old| (old.should_run(), old.meta.created_at))?;
    (task.spec == service.current.number).then_some(old)
}
