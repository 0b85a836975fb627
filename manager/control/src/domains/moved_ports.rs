//! Finds the ports that a new version of a service has changed. Old tasks keep getting their requests on the old port, so
//! a wrong port only fails the new tasks (G6).

use model::object::{Service, ServiceSpec};
use model::wire::http::ROUTE_PORT_DEFAULT;
use model::wire::mesh::MovedPort;

use super::labels::only_published_port;

/// Includes the ports of the spec before the current one, because routes and published ports follow a rollback with a delay.
pub fn moved_ports(service: &Service) -> Vec<MovedPort> {
    let replaced = service.earlier.values().max_by_key(|version| version.at);
    [&service.current]
        .into_iter()
        .chain(replaced)
        .flat_map(|version| moved_from(service, &version.spec))
        .collect()
}

fn moved_from(service: &Service, spec: &ServiceSpec) -> Vec<MovedPort> {
    let current = targets(service, spec);
    let mut moved = Vec::new();
    for version in service.versions() {
        let earlier = targets(service, &version.spec);
        let is_in = |targets: &[(Entrance, u16)], port| targets.iter().any(|(_, target)| *target == port);
        for (entrance, new) in current.iter().filter(|(_, new)| !is_in(&earlier, *new)) {
            let old = earlier.iter().find(|(other, old)| other == entrance && !is_in(&current, *old));
            moved.extend(old.map(|(_, old)| MovedPort {
                version: version.number,
                current: *new,
                earlier: *old,
            }));
        }
    }
    moved
}

#[derive(PartialEq)]
enum Entrance {
    Published(u16),
    /// The route whose labels have no port as their suffix.
    Route,
    RouteWithSuffix(u16),
}

fn targets(service: &Service, spec: &ServiceSpec) -> Vec<(Entrance, u16)> {
    let http = &spec.policy().http;
    let routed = http.port.map(u16::from).or(only_published_port(spec)).or(service.exposed_port);
    let route = http.hosts.general().map(|_| (Entrance::Route, routed.unwrap_or(ROUTE_PORT_DEFAULT)));
    let suffixes = spec.policy().route_suffixes().map(|(_, port)| (Entrance::RouteWithSuffix(port), port));
    let published =
        spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).filter(|port| port.is_ingress_tcp());
    published
        .map(|port| (Entrance::Published(port.published), port.target))
        .chain(route)
        .chain(suffixes)
        .collect()
}
