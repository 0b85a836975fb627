//! Decides which service gets a domain: the one that has claimed it first. The services of a stack share their domains.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::stack::STACK_LABEL;
use model::object::stack_access::stack_in_labels;
use model::object::{Payload, PayloadKind, Service};
use model::policy::connections::PROXY_PROTOCOL_LABEL;
use model::policy::http_syntax::wildcard_of;
use model::wire::http::RouteSchemes;
use store::Tables;

use super::{RequestedRoute, SERVICE_ROUTES_MAX, has_labels, labels, settings, traefik};

/// Precedes the name of a stack in `HttpState::owners`. Other owners are IDs of services.
pub(super) const STACK_OWNER: &str = "stack ";

/// Maximum number of routes in a cluster. Further routes are rejected, those of the newest services first.
pub(super) const ROUTES_MAX: usize = 2_000;
/// Maximum number of routes of one sandboxed stack. Further routes are rejected, and do not count for `ROUTES_MAX`.
const STACK_ROUTES_MAX: usize = 200;

#[derive(Debug, Default)]
pub struct DomainClaims {
    /// The owner of each domain. The leader stores it, so that a later claim of an older service does not win.
    pub owners: BTreeMap<String, String>,
    /// The routes that nodes receive, in the order in which they are tried.
    pub(super) granted: Vec<(Arc<Service>, RequestedRoute)>,
    pub(super) rejected: Vec<(Arc<Service>, RequestedRoute)>,
}

impl DomainClaims {
    pub fn of(tables: &Tables) -> Self {
        let Some(cluster) = tables.cluster() else { return Self::default() };
        let requested = requested_routes(tables);
        let mut claims = Self::default();
        // A shared pattern can include a domain of the admins, whose passwords and cookies no operator may receive.
        let hosts_of = |is_selected: fn(&Service) -> bool| -> BTreeSet<String> {
            requested
                .iter()
                .filter(|(service, _)| is_selected(service))
                .map(|(_, one)| one.route.host.clone())
                .collect()
        };
        let of_admins = hosts_of(|service| service.sandboxed_stack().is_none());
        let privileged = hosts_of(Service::is_privileged);
        let is_reserved = |service: &Service, host: &str| {
            service.sandboxed_stack().is_some()
                && (of_admins.contains(host)
                    || wildcard_of(host).is_some_and(|pattern| privileged.contains(&pattern)))
        };
        for (service, RequestedRoute { route, .. }) in requested
            .iter()
            .filter(|(service, one)| !one.route.host.is_empty() && !is_reserved(service, &one.route.host))
        {
            let owner = owner_of(service);
            if cluster.http.owners.get(&route.host) == Some(&owner)
                || !claims.owners.contains_key(&route.host)
            {
                claims.owners.insert(route.host.clone(), owner);
            }
        }
        let mut counts = RouteCounts::default();
        let mut taken = BTreeSet::new();
        for (service, mut one) in requested {
            let route = &one.route;
            let owner = claims.owners.get(&one.route.host);
            let key = (route.host.clone(), route.path.clone(), route.path_match, route.schemes, one.priority);
            let rejection = match owner {
                _ if is_reserved(&service, &route.host) => {
                    Some("a service of the admins uses the domain: choose another domain".into())
                }
                None => Some("the route has no domain".into()),
                Some(owner) if *owner != owner_of(&service) => Some(format!(
                    "the domain belongs to {}: remove it there first",
                    owner_name(tables, owner)
                )),
                // Without the route of an admin's service, its requests could match the wildcard of an operator.
                _ if !counts.add(&service, 1) && service.sandboxed_stack().is_some() => {
                    Some(format!("a stack can have {STACK_ROUTES_MAX} routes, and a cluster {ROUTES_MAX}"))
                }
                _ if !taken.insert(key) && !route.is_closed => {
                    Some("another route has the same domain and path: change one of them".to_owned())
                }
                _ => None,
            };
            if service.spec().policy().proxy_protocol.get(route.port).is_some() {
                one.close(format!(
                    "routes send X-Forwarded-For instead of PROXY headers: remove {PROXY_PROTOCOL_LABEL}"
                ));
            }
            match rejection {
                Some(problem) => {
                    one.close(problem);
                    claims.rejected.push((service, one));
                }
                None => claims.granted.push((service, one)),
            }
        }
        let granted: BTreeSet<&String> = claims.granted.iter().map(|(_, one)| &one.route.host).collect();
        claims.owners.retain(|host, _| granted.contains(host));
        claims.granted.sort_by_key(|(_, one)| (Reverse(one.priority), !one.route.is_closed));
        claims
    }

    /// Returns the domains that need a certificate from the ACME server.
    pub fn managed_domains(&self) -> BTreeSet<String> {
        let hosts = |has_secret: bool| -> BTreeSet<String> {
            let with_tls = self.granted.iter().filter(|(_, one)| one.route.schemes != RouteSchemes::Http);
            let selected = with_tls.filter(|(_, one)| one.tls_secrets.is_empty() != has_secret);
            selected.map(|(_, one)| one.route.host.clone()).collect()
        };
        &hosts(false) - &hosts(true)
    }
}

/// Returns the routes of all services, first those of the admins, and then those of the oldest service.
fn requested_routes(tables: &Tables) -> Vec<(Arc<Service>, RequestedRoute)> {
    let mut services: Vec<&Arc<Service>> =
        tables.services.iter().filter(|service| has_labels(service)).collect();
    services
        .sort_by_key(|service| (service.sandboxed_stack().is_some(), service.meta.created_at, service.id));
    let middlewares = settings(tables).traefik_labels.then(|| traefik::shared_middlewares(&services));
    let mut counts = RouteCounts::default();
    let mut requested = Vec::new();
    for service in services {
        let foreign = middlewares.iter().flat_map(|shared| traefik::routes(service, shared));
        let mut routes: Vec<RequestedRoute> = labels::routes(service).into_iter().chain(foreign).collect();
        // A part of the routes must not stay open, because a missing route could be the one that needs a password.
        if !counts.add(service, routes.len()) || routes.len() > SERVICE_ROUTES_MAX {
            let problem = format!(
                "a service can have {SERVICE_ROUTES_MAX} routes, a stack of operators {STACK_ROUTES_MAX}, and a cluster {ROUTES_MAX}"
            );
            routes.iter_mut().for_each(|route| route.close(&problem));
        }
        requested.extend(routes.into_iter().map(|route| (service.clone(), route)));
    }
    requested
}

#[derive(Default)]
struct RouteCounts {
    of_cluster: usize,
    of_stacks: BTreeMap<String, usize>,
}

impl RouteCounts {
    /// Counts routes of a service. Returns `false` if they exceed the limit of its stack or of the cluster.
    fn add(&mut self, service: &Service, routes: usize) -> bool {
        let mut permitted = routes;
        if let Some(stack) = service.sandboxed_stack() {
            let of_stack = self.of_stacks.entry(stack.into()).or_default();
            permitted = routes.min(STACK_ROUTES_MAX - *of_stack);
            *of_stack += permitted;
        }
        self.of_cluster += permitted;
        permitted == routes && self.of_cluster <= ROUTES_MAX
    }
}

fn owner_of(service: &Service) -> String {
    service
        .sandboxed_stack()
        .or(stack_in_labels(&service.spec().labels))
        .map_or_else(|| service.id.to_string(), |stack| format!("{STACK_OWNER}{stack:.128}"))
}

fn owner_name(tables: &Tables, owner: &str) -> String {
    let service = owner.parse().ok().and_then(|id| tables.services.get(id));
    service.map_or_else(|| owner.into(), |service| format!("service {}", service.name()))
}

/// Finds the secret that a label names, first in the stack of the service.
pub(super) fn find_secret<'a>(tables: &'a Tables, service: &Service, name: &str) -> Option<&'a Payload> {
    let in_stack = service.spec().labels.get(STACK_LABEL).map(|stack| format!("{stack}_{name}"));
    let mut names = in_stack.as_deref().into_iter().chain([name]);
    names.find_map(|name| tables.payload_by_name(PayloadKind::Secret, name)).map(|secret| &**secret)
}

/// Returns the domains and the existing secrets in the routes of a service, with any settings of the cluster.
pub fn domains_and_secrets<'a>(tables: &'a Tables, service: &Service) -> (Vec<String>, Vec<&'a Payload>) {
    let routes = [labels::routes(service), traefik::routes(service, &BTreeMap::new())].concat();
    let names = routes.iter().flat_map(|one| one.tls_secrets.iter().chain(&one.auth_secrets));
    let secrets = names.filter_map(|name| find_secret(tables, service, name)).collect();
    (routes.into_iter().map(|one| one.route.host).filter(|host| !host.is_empty()).collect(), secrets)
}
