//! Services that run, but that no client can reach, because none of their containers has opened a port.
//!
//! Not here: a new task that lacks a port of its predecessor (`faults`).

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::Service;
use model::object::ports::PortConfig;
use model::object::service::RuntimeKind;
use model::time::Timestamp;
use store::Tables;

use super::advice::command;
use super::causes::problem;
use crate::domains;
use crate::problems::ProblemView;

/// How long a program may take to open its first port.
const LISTEN_WAIT: Duration = Duration::from_secs(60);

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let routes = LazyCell::new(|| domains::table(view.tables).routes);
    let describe = |service: &Service| {
        let since =
            closed_since(view.tables, service).filter(|since| view.now.since(*since) >= LISTEN_WAIT)?;
        let published = service.ports.iter().filter(|port| port.is_ingress_tcp()).map(|port| port.target);
        let routed = routes.iter().filter(|route| route.service == service.id).map(|route| route.port);
        let ports: Vec<String> =
            BTreeSet::from_iter(published.chain(routed)).iter().map(u16::to_string).collect();
        (!ports.is_empty()).then(|| Problem {
            summary: format!("no task listens on port {}", ports.join(" or ")),
            effect: "Clients cannot connect. The program may use another port, or listen only on 127.0.0.1."
                .into(),
            command: command("Logs", format!("swarm service logs --tail 20 {}", service.name())),
            ..problem(service, "task-not-listening", ProblemSeverity::Error, since)
        })
    };
    view.tables.services.iter().filter_map(|service| describe(service)).collect()
}

/// If the service has a route or a published port, but none of its tasks listens, returns when the oldest task started.
fn closed_since(tables: &Tables, service: &Service) -> Option<Timestamp> {
    let task = &service.spec().task;
    // `open_ports` can be 0 for two kinds of reachable tasks: process tasks, whose ports are not counted, and
    // containers on the host network that listen on 127.0.0.1.
    let is_reported = task.runtime == RuntimeKind::Container
        && task.networks.iter().all(|network| network.target != "host");
    let has_clients =
        || service.ports.iter().any(PortConfig::is_ingress_tcp) || domains::is_routed(tables, service);
    let serving =
        || tables.tasks_of_service(service.id).filter(|task| task.should_run() && task.is_serving());
    if !is_reported
        || !has_clients()
        || serving().any(|task| task.status.open_ports > 0 || task.status.listens)
    {
        return None;
    }
    serving().map(|task| task.state_since()).min()
}

#[cfg(test)]
mod tests {
    use model::object::{ServiceId, ServiceSpec, Task, TaskId, TaskSlot, TaskState};

    use super::*;
    use crate::problems::testing::{TestView, ago};

    #[test]
    fn service_without_any_listener_is_reported_after_a_minute() {
        #[rustfmt::skip]
        let cases = [ // runtime, is published, age, open ports, is reported
            (RuntimeKind::Container, true,  60, 0, true),
            (RuntimeKind::Container, true,  59, 0, false),
            (RuntimeKind::Container, true,  60, 1, false),
            (RuntimeKind::Container, false, 60, 0, false),
            (RuntimeKind::Process,   true,  60, 0, false),
        ];
        for case @ (runtime, is_published, age, open_ports, is_reported) in cases {
            let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
            spec.task.runtime = runtime;
            let mut service = Service::new(ServiceId(1), spec, ago(age));
            service.ports.extend(is_published.then(|| PortConfig { target: 80, ..PortConfig::default() }));
            let mut task = Task::new(TaskId(1), service.id, TaskSlot::Number(1), 1, TaskState::Running);
            task.status.state = TaskState::Running;
            task.status.ready = true;
            task.status.applied_at = ago(age);
            task.status.open_ports = open_ports;
            let mut view = TestView::new(1, 0);
            view.tables.set(service.id, Some(service.into()));
            view.tables.set(task.id, Some(task.into()));
            let expected = is_reported.then(|| ("web".into(), "no task listens on port 80".into(), age));
            assert_eq!(view.summaries(problems).pop(), expected, "{case:?}");
        }
    }
}
