//! Problems of services that mount a socket of the API.

use model::engine_api::problem::{Problem, ProblemObject, ProblemSeverity};
use model::object::Service;
use model::object::container::Mount;

use super::ProblemView;
use crate::placement::skipped_nodes;
use crate::services::problems::advice::command;

pub(super) fn skipping_services(view: &ProblemView<'_>) -> Vec<Problem> {
    let skipping = |service: &Service| {
        Some(Problem {
            summary: "The global service does not run on all nodes".into(),
            effect: format!("Currently, {}.", skipped_nodes(view.tables, service)?),
            ..problem(service, "nodes-skipped")
        })
    };
    view.tables
        .services
        .iter()
        .filter(|service| !service.removed)
        .filter_map(|service| skipping(service))
        .collect()
}

/// Only for the checklist for production, because some tools need this access.
pub(super) fn privileged_services(view: &ProblemView<'_>) -> Vec<Problem> {
    let has_socket =
        |service: &Service| service.spec().task.container.mounts.iter().any(Mount::is_docker_socket);
    let services = view.tables.services.iter().filter(|service| !service.removed && has_socket(service));
    let privileged = |service: &Service| {
        Problem {
        summary: "The service mounts docker.sock".into(),
        effect: "Its tasks have root access to their nodes, and on a manager to the whole cluster. A reverse proxy only \
                 needs `swarm stack deploy --grant viewer`."
            .into(),
        ..problem(service, "docker-socket")
    }
    };
    services.map(|service| privileged(service)).collect()
}

fn problem(service: &Service, kind: &str) -> Problem {
    Problem {
        kind: kind.into(),
        severity: ProblemSeverity::Warning,
        object: ProblemObject {
            kind: "service".into(),
            id: service.id.to_string(),
            name: service.name().into(),
        },
        since: service.current.at.to_rfc3339(),
        command: command("Read", "swarm help stacks".into()),
        ..Problem::default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::container::MountKind;
    use model::object::{ServiceId, ServiceMode, ServiceSpec};

    use super::super::testing::{NOW, TestView};
    use super::*;

    #[test]
    fn services_with_a_socket_are_reported() {
        #[rustfmt::skip]
        let cases = [ // source of the mount, mode, constraint, skips nodes, is privileged
            ("/run/swarm-api/admin",  ServiceMode::Global,    "node.role!=x",       true,  false),
            ("/run/swarm-api/admin",  ServiceMode::Global,    "node.role==manager", false, false),
            ("/run/swarm-api/admin",  ServiceMode::default(), "node.role!=x",       false, false),
            ("/run/swarm-api/viewer", ServiceMode::Global,    "node.role!=x",       false, false),
            ("/var/run/docker.sock",  ServiceMode::Global,    "node.role!=x",       false, true),
        ];
        for (source, mode, constraint, skips, is_privileged) in cases {
            let mut view = TestView::new(1, 1);
            let mut spec = ServiceSpec { name: "agent".into(), mode, ..ServiceSpec::default() };
            spec.task.placement.constraints = vec![constraint.into()];
            spec.task.container.mounts =
                vec![Mount { kind: MountKind::Bind, source: source.into(), ..Mount::default() }];
            view.tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, NOW))));
            let found = [skipping_services, privileged_services].map(|rule| !view.problems(rule).is_empty());
            assert_eq!(found, [skips, is_privileged], "{source} {mode:?} {constraint}");
        }
    }
}
