//! Routing by domain: converts the labels of services to the routes of all nodes. This folder is pure.
//!
//! - `labels`, `traefik`: the routes that one service requests. `traefik_rule`: the syntax of Traefik's rules.
//! - `claims`: decides which service gets a domain. `table`: adds secrets and certificates, and finds problems.
//! - `orders`: decides when certificates are ordered. `moved_ports`: the ports of old tasks.
//!
//! Not here: sending the table (`dispatch`), ACME (`effects::acme` of the manager), and requests (`traffic::http`).

mod claims;
mod labels;
pub mod moved_ports;
pub mod orders;
mod problems;
pub mod table;
#[cfg(test)]
mod tests;
pub(crate) mod topic;
mod traefik;
mod traefik_rule;

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::http::HttpSettings;
use model::object::ports::{PortProtocol, PublishMode};
use model::object::{Node, NodeAvailability, Service, ServiceId};
use model::wire::http::HttpRoute;

pub use self::claims::{DomainClaims, domains_and_secrets};
pub use self::labels::uses_exposed_port;
pub use self::moved_ports::moved_ports;
pub use self::table::{status, table};
use store::{AppliedChange, Tables};

/// Maximum number of routes of a service. With more, all of them are closed.
const SERVICE_ROUTES_MAX: usize = 100;

/// A route that the labels of a service request.
#[derive(Clone, Debug, Default)]
pub struct RequestedRoute {
    route: HttpRoute,
    /// Routes with a higher number are tried first.
    priority: i64,
    /// Secrets with the certificate and its key. Empty if the certificate is ordered.
    tls_secrets: Vec<String>,
    auth_secrets: Vec<String>,
    /// Why the route is closed.
    problem: Option<String>,
}

impl RequestedRoute {
    fn close(&mut self, problem: impl Into<String>) {
        self.route.is_closed = true;
        self.problem.get_or_insert(problem.into());
    }
}

/// Returns `true` if the labels of the service request routes in this cluster.
pub fn is_routed(tables: &Tables, service: &Service) -> bool {
    let reads_traefik = tables.cluster().is_some_and(|cluster| cluster.http.settings.traefik_labels);
    !service.removed
        && (service.spec().policy().requests_routes() || (reads_traefik && traefik::is_enabled(service)))
}

/// Returns `true` if the service has a route or a published port.
pub(crate) fn is_server(tables: &Tables, service: &Service) -> bool {
    !service.ports.is_empty() || is_routed(tables, service)
}

/// Returns `true` if the labels of the service can concern routes, with any settings of the cluster.
pub fn has_labels(service: &Service) -> bool {
    !service.removed
        && (service.spec().policy().requests_routes() || traefik::labels_of(service).next().is_some())
}

/// Returns the labels that decide whether the service has routes.
pub fn routing_labels(service: &Service) -> BTreeMap<String, String> {
    let labels = traefik::labels_of(service).chain(&service.spec().labels);
    labels.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns the ports of the tasks to which the `swarm.http` labels of a service lead.
pub fn routed_ports(service: &Service) -> impl Iterator<Item = u16> + use<> {
    labels::routes(service).into_iter().map(|requested| requested.route.port)
}

/// Returns the routes that the nodes serve, without their secrets.
pub fn granted_routes(tables: &Tables) -> Vec<HttpRoute> {
    DomainClaims::of(tables).granted.into_iter().map(|(_, granted)| granted.route).collect()
}

/// Returns `true` if the change can affect the result of `table`.
pub fn is_affected(tables: &Tables, change: &AppliedChange) -> bool {
    match change {
        AppliedChange::Cluster { before, after } => {
            let [before, after] = [before, after]
                .map(|cluster| cluster.as_ref().map(|cluster| (&cluster.http, &cluster.stack_access)));
            before != after
        }
        AppliedChange::Service { before, after } => {
            let ports = settings(tables).ports();
            let matters = |service: &Arc<Service>| {
                has_labels(service) || ports.iter().any(|port| publishes(service, *port))
            };
            before.iter().chain(after).any(matters)
        }
        AppliedChange::Payload { .. } | AppliedChange::ManagedCertificate { .. } => true,
        AppliedChange::Node { before, after } => {
            before.as_deref().is_some_and(is_drained) != after.as_deref().is_some_and(is_drained)
        }
        AppliedChange::Task { .. }
        | AppliedChange::Network { .. }
        | AppliedChange::StackRevision { .. }
        | AppliedChange::Attachment { .. }
        | AppliedChange::VolumeCopy { .. }
        | AppliedChange::VolumeJob { .. }
        | AppliedChange::Doubt { .. }
        | AppliedChange::NotificationTarget { .. }
        | AppliedChange::Maintenance { .. }
        | AppliedChange::TrialRecord { .. } => false,
    }
}

/// Returns `true` if the change can affect the owners of domains, or the orders of certificates.
pub fn affects_domains(change: &AppliedChange) -> bool {
    matches!(change, AppliedChange::Cluster { .. } | AppliedChange::ManagedCertificate { .. })
        || matches!(change, AppliedChange::Service { before, after } if before.iter().chain(after).any(|service| has_labels(service)))
}

/// Returns `true` if nodes listen on this TCP port for the routes of a service other than `except`.
pub fn uses_port(tables: &Tables, port: u16, except: Option<ServiceId>) -> bool {
    settings(tables).ports().contains(&port)
        && publisher(tables, port).is_none()
        && tables.services.iter().any(|service| Some(service.id) != except && is_routed(tables, service))
}

/// Returns the service that publishes a TCP port, which routes then cannot use.
fn publisher(tables: &Tables, port: u16) -> Option<&Arc<Service>> {
    tables.services_publishing(PortProtocol::Tcp, port).find(|service| publishes(service, port))
}

fn publishes(service: &Service, number: u16) -> bool {
    let requested = service.spec().endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let mut ports = requested.chain(service.ports.iter().filter(|port| port.mode == PublishMode::Ingress));
    !service.removed && ports.any(|port| (port.protocol, port.published) == (PortProtocol::Tcp, number))
}

fn is_drained(node: &Node) -> bool {
    node.spec.availability == NodeAvailability::Drain
}

fn settings(tables: &Tables) -> HttpSettings {
    tables.cluster().map(|cluster| cluster.http.settings.clone()).unwrap_or_default()
}

/// Entry point for the fuzz program: each line is a label of a service.
pub fn fuzz(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let labels = text.lines().filter_map(|line| line.split_once('='));
    let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let spec = model::object::ServiceSpec { labels, ..Default::default() };
    let _ = model::policy::conflicts::check_spec(&spec, Default::default());
    let service = Service::new(ServiceId(1), spec, Default::default());
    let routes = labels::routes(&service).into_iter().chain(traefik::routes(&service, &BTreeMap::new()));
    routes.for_each(|route| assert_eq!(route.route.is_closed, route.problem.is_some()));
    let _ = model::identity::domain::DomainCertificate::from_pem(&text);
}

pub fn fuzz_seeds() -> Vec<Vec<u8>> {
    let own =
        "swarm.http.host=a.example\nswarm.http.path.81=/a\nswarm.http.allow=::1\nswarm.http.max-body=1m";
    let traefik = "traefik.enable=true\ntraefik.http.routers.a.rule=(Host(`a`,`b`) || !Path(`/a`)) && PathPrefix(`/b`)\n\
        traefik.http.routers.a.middlewares=m\ntraefik.http.middlewares.m.ratelimit.average=1\n\
        traefik.http.middlewares.m.basicauth.users=a:$apr1$saltsalt$NBMPZFGR7yazCdGvlWJji1";
    vec![own.into(), traefik.into()]
}
