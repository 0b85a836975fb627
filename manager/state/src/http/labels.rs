//! Converts the `swarm.http.*` labels of a service to routes. The API has checked their values.

use std::collections::BTreeSet;
use std::time::Duration;

use common::object::Service;
use common::object::http_labels::{
    HTTP_PREFIX, parse_duration, parse_headers, parse_hosts, parse_ranges, parse_secrets, parse_size,
};
use common::object::ports::{PortProtocol, label_value};
use common::wire::http::{HttpRoute, PathMatch, RequestRate, RouteSchemes};

use super::{RequestedRoute, SERVICE_ROUTES_MAX};

/// Returns one route for each domain and port. A port has routes if it is the default port, or the suffix of a label
/// for a host or a path.
pub fn routes(service: &Service) -> Vec<RequestedRoute> {
    let labels = &service.spec().labels;
    let own = || labels.keys().filter_map(|label| label.strip_prefix(HTTP_PREFIX));
    let suffixes = || own().filter_map(|label| label.split_once('.'));
    let routing = suffixes().filter(|(name, _)| matches!(*name, "host" | "path"));
    let mut ports: BTreeSet<u16> = routing.filter_map(|(_, port)| port.parse().ok()).collect();
    if labels.contains_key("swarm.http.host") || (ports.is_empty() && own().next().is_some()) {
        let port = labels.get("swarm.http.port").and_then(|port| port.parse().ok());
        ports.insert(port.unwrap_or_else(|| default_port(service)));
    }
    let mut routes: Vec<_> =
        ports.iter().flat_map(|port| routes_of_port(service, *port)).take(SERVICE_ROUTES_MAX + 1).collect();
    // A label with a wrong port could be the one that should protect a route.
    let known: BTreeSet<String> = ports.iter().map(u16::to_string).collect();
    if let Some((name, port)) = suffixes().find(|(_, port)| !known.contains(*port)) {
        let problem =
            format!("the label {HTTP_PREFIX}{name}.{port} is for a port without a route: correct it");
        routes.iter_mut().for_each(|route| route.close(&problem));
    }
    routes
}

/// Returns the only TCP port of the tasks that the service publishes, or else 80.
pub fn default_port(service: &Service) -> u16 {
    let ports = service.spec().endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports: BTreeSet<u16> =
        ports.filter(|port| port.protocol == PortProtocol::Tcp).map(|port| port.target).collect();
    ports.first().copied().filter(|_| ports.len() == 1).unwrap_or(80)
}

fn routes_of_port(service: &Service, port: u16) -> Vec<RequestedRoute> {
    let text = |name: &str| {
        label_value::<String>(&service.spec().labels, &format!("{HTTP_PREFIX}{name}"), port)
            .unwrap_or_default()
    };
    let path = text("path").trim_end_matches('/').to_owned();
    let has_tls = text("tls") != "off";
    let rate = |requests: u32| RequestRate { requests, period: Duration::from_secs(1), burst: requests };
    let mut template = RequestedRoute {
        priority: path.len() as i64,
        tls_secrets: parse_secrets(&text("tls")).unwrap_or_default(),
        auth_secrets: parse_secrets(&text("auth")).unwrap_or_default(),
        problem: None,
        route: HttpRoute {
            host: String::new(),
            path_match: PathMatch::Segments,
            schemes: if has_tls { RouteSchemes::Both } else { RouteSchemes::Http },
            service: service.id,
            port,
            is_closed: false,
            is_h2c: text("scheme") == "h2c",
            redirects: text("redirect").parse().unwrap_or(has_tls),
            is_sticky: text("sticky") == "true",
            is_logged: text("log") == "true",
            stripped: if text("strip") == "true" && !path.is_empty() {
                vec![path.clone()]
            } else {
                Vec::new()
            },
            users: Vec::new(),
            allowed: parse_ranges(&text("allow")).unwrap_or_default(),
            rate: text("rate").parse().ok().map(rate),
            body_bytes_max: parse_size(&text("max-body")),
            response_wait: parse_duration(&text("timeout")),
            request_headers: parse_headers(&text("request-headers")).unwrap_or_default(),
            response_headers: parse_headers(&text("response-headers")).unwrap_or_default(),
            path,
        },
    };
    let Some(hosts) = parse_hosts(&text("host")) else {
        template.close("the route has no domain: add the label swarm.http.host");
        return vec![template];
    };
    let with_host =
        |host| RequestedRoute { route: HttpRoute { host, ..template.route.clone() }, ..template.clone() };
    hosts.into_iter().map(with_host).collect()
}
