//! Converts the `swarm.http.*` labels of a service to routes. The API has checked their values.

use std::collections::BTreeSet;
use std::time::Duration;

use model::object::ports::PortProtocol;
use model::object::{Service, ServiceSpec};
use model::policy::PerPort;
use model::policy::http::{TaskScheme, TlsSource};
use model::wire::http::{HttpRoute, PathMatch, ROUTE_PORT_DEFAULT, RequestRate, RouteSchemes};

use super::{RequestedRoute, SERVICE_ROUTES_MAX};

/// Returns one route for each domain and port. A port has routes if it is the default port, or if a label such as
/// `swarm.http.host.8080` or `swarm.http.path.8080` names it.
pub fn routes(service: &Service) -> Vec<RequestedRoute> {
    let policy = service.spec().policy();
    let http = &policy.http;
    let mut ports: BTreeSet<u16> = http.hosts.ports().chain(http.path.ports()).collect();
    if http.hosts.general().is_some() || (ports.is_empty() && policy.requests_routes()) {
        ports.insert(http.port.map_or_else(|| default_port(service), u16::from));
    }
    let mut routes: Vec<_> =
        ports.iter().flat_map(|port| routes_of_port(service, *port)).take(SERVICE_ROUTES_MAX + 1).collect();
    // A label with a wrong port could be the one that should protect a route.
    if let Some((name, port)) = policy.route_suffixes().find(|(_, port)| !ports.contains(port)) {
        let problem = format!("the label {name}.{port} is for a port without a route: correct it");
        routes.iter_mut().for_each(|route| route.close(&problem));
    }
    routes
}

/// Returns the port of a route whose labels select none.
pub fn default_port(service: &Service) -> u16 {
    let exposed = service.exposed_port.filter(|_| uses_exposed_port(service));
    only_published_port(service.spec()).or(exposed).unwrap_or(ROUTE_PORT_DEFAULT)
}

/// Returns `true` if only the image can determine the port of the service's route.
pub fn uses_exposed_port(service: &Service) -> bool {
    let policy = service.spec().policy();
    policy.requests_routes()
        && policy.http.port.is_none()
        && policy.route_suffixes().next().is_none()
        && only_published_port(service.spec()).is_none()
}

pub fn only_published_port(spec: &ServiceSpec) -> Option<u16> {
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports: BTreeSet<u16> =
        ports.filter(|port| port.protocol == PortProtocol::Tcp).map(|port| port.target).collect();
    ports.first().copied().filter(|_| ports.len() == 1)
}

fn routes_of_port(service: &Service, port: u16) -> Vec<RequestedRoute> {
    let http = &service.spec().policy().http;
    let path = or_default(&http.path, port).trim_end_matches('/').to_owned();
    let (has_tls, tls_secrets) = match http.tls.get(port) {
        None | Some(TlsSource::Acme) => (true, Vec::new()),
        Some(TlsSource::Secrets(names)) => (true, names.clone()),
        Some(TlsSource::Off) => (false, Vec::new()),
    };
    let rate = |requests: u32| RequestRate { requests, period: Duration::from_secs(1), burst: requests };
    let is_stripped = or_default(&http.strips_path, port) && !path.is_empty();
    let mut template = RequestedRoute {
        priority: path.len() as i64,
        tls_secrets,
        auth_secrets: or_default(&http.auth_secrets, port),
        problem: None,
        route: HttpRoute {
            host: String::new(),
            path_match: PathMatch::Segments,
            schemes: if has_tls { RouteSchemes::Both } else { RouteSchemes::Http },
            service: service.id,
            port,
            uses_exposed_port: uses_exposed_port(service),
            is_closed: false,
            is_h2c: http.scheme.get(port) == Some(&TaskScheme::H2c),
            redirects: http.redirects.get(port).copied().unwrap_or(has_tls),
            is_sticky: or_default(&http.is_sticky, port),
            is_logged: or_default(&http.is_logged, port),
            stripped: if is_stripped { vec![path.clone()] } else { Vec::new() },
            users: Vec::new(),
            allowed: or_default(&http.allowed, port),
            rate: http.rate.get(port).map(|requests| rate(requests.get())),
            body_bytes_max: http.body_bytes_max.get(port).copied(),
            response_wait: http.response_wait.get(port).copied(),
            request_headers: or_default(&http.request_headers, port),
            response_headers: or_default(&http.response_headers, port),
            path,
        },
    };
    let Some(hosts) = http.hosts.get(port) else {
        template.close("the route has no domain: add the label swarm.http.host");
        return vec![template];
    };
    let with_host =
        |host| RequestedRoute { route: HttpRoute { host, ..template.route.clone() }, ..template.clone() };
    hosts.iter().cloned().map(with_host).collect()
}

fn or_default<T: Clone + Default>(setting: &PerPort<T>, port: u16) -> T {
    setting.get(port).cloned().unwrap_or_default()
}
