//! Completes the routes with passwords and certificates, for the nodes and for `swarm http ls`.
//!
//! The value of a secret is only used if it has the expected format, and no problem quotes it. A label therefore cannot
//! reveal other secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use model::engine_api::http::{HttpRouteState, HttpRouteStatus, HttpStatus};
use model::identity::domain::DomainCertificate;
use model::object::http::HttpSettings;
use model::object::node::NodeProblemKind;
use model::object::ports::PortProtocol;
use model::object::sensitive::Sensitive;
use model::object::{Service, TaskState};
use model::policy::http_syntax::parse_users;
use model::time::Timestamp;
use model::wire::codec::encoded_bytes;
use model::wire::http::{HttpDomain, HttpTable, RouteSchemes};
use store::Tables;
use zeroize::Zeroizing;

use super::claims::{DomainClaims, find_secret};
use super::{RequestedRoute, is_drained, orders, publisher, settings};
use crate::boundary::{ObjectReference, may_use};

/// Maximum size of the options of all routes, and of all certificates from secrets. All routes of a domain then fit into
/// one message. Further routes are closed, and further certificates are not used.
const OPTIONS_BYTES_MAX: usize = 3 << 20;
const SECRET_CERTIFICATES_BYTES_MAX: usize = 3 << 20;
/// How much of each of the two limits above one sandboxed stack can use. The routes of admins come first.
const STACK_BYTES_MAX: usize = 256 << 10;
/// Maximum size of the secrets in one label.
const SECRET_BYTES_MAX: usize = 32 << 10;

/// The certificate of a domain. It can have a problem and still be in use.
#[derive(Default)]
struct CertificateStatus {
    current: Option<(Sensitive, Timestamp)>,
    problem: Option<String>,
}

/// Returns what all nodes receive.
pub fn table(tables: &Tables) -> HttpTable {
    let (claims, mut certificates) = resolve(tables);
    let Some(cluster) = tables.cluster().filter(|_| !claims.granted.is_empty()) else {
        return HttpTable::default();
    };
    let state = &cluster.http;
    let is_free = |port: &u16| publisher(tables, *port).is_none();
    let has_tls = !certificates.is_empty();
    let managed = claims.managed_domains();
    let mut routes: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for (_, RequestedRoute { route, .. }) in claims.granted {
        routes.entry(route.host.clone()).or_default().push(route);
    }
    let domain = |(host, routes): (String, _)| {
        let is_managed = managed.contains(&host);
        let order = tables.certificate(&host).filter(|_| is_managed);
        let challenge = order.and_then(|order| order.challenge.clone());
        let certificate = certificates.remove(&host).and_then(|found| Some(found.current?.0));
        (Arc::<str>::from(host), Arc::new(HttpDomain { routes, certificate, is_managed, challenge }))
    };
    HttpTable {
        http_port: Some(state.settings.http_port).filter(is_free),
        https_port: Some(state.settings.https_port).filter(|port| is_free(port) && has_tls),
        trusted_proxies: state.settings.trusted_proxies.clone(),
        drained: tables.nodes.iter().filter(|node| is_drained(node)).map(|node| node.id).collect(),
        domains: routes.into_iter().map(domain).collect(),
    }
}

/// Returns the settings, and for each route whether it works.
pub fn status(tables: &Tables, now: Timestamp) -> HttpStatus {
    let (claims, certificates) = resolve(tables);
    let HttpSettings { http_port, https_port, trusted_proxies, traefik_labels, acme } = settings(tables);
    let http_problem = port_problem(tables, http_port);
    let https_problem = port_problem(tables, https_port);
    let mut routes = Vec::new();
    for (service, RequestedRoute { route, problem, .. }) in claims.granted.into_iter().chain(claims.rejected)
    {
        let has_tls = route.schemes != RouteSchemes::Http;
        let certificate = certificates.get(&route.host).filter(|_| has_tls && !route.is_closed);
        let expires_at = certificate.and_then(|found| found.current.as_ref()).map(|(_, end)| *end);
        let has_task = tables
            .tasks_of_service(service.id)
            .any(|task| task.should_run() && task.status.state == TaskState::Running && task.status.ready);
        let problem = problem
            .or_else(|| https_problem.clone().filter(|_| has_tls))
            .or_else(|| http_problem.clone())
            .or_else(|| {
                (!has_task)
                    .then(|| format!("no task is ready: run `swarm service explain {}`", service.name()))
            })
            .or_else(|| certificate?.problem.clone())
            .or_else(|| expires_at.filter(|end| *end < now).map(|_| "the certificate has expired".into()));
        let state = match &problem {
            _ if route.is_closed => HttpRouteState::Closed,
            Some(_) => HttpRouteState::Impaired,
            None => HttpRouteState::Ready,
        };
        let schemes = match route.schemes {
            RouteSchemes::Both if !route.redirects => "http,https",
            RouteSchemes::Both | RouteSchemes::Https => "https",
            RouteSchemes::Http => "http",
        };
        routes.push(HttpRouteStatus {
            host: route.host,
            path: if route.path.is_empty() { "/".into() } else { route.path },
            schemes: schemes.into(),
            service: service.name().into(),
            port: route.port,
            state,
            expires_at: expires_at.map(Timestamp::to_rfc3339).unwrap_or_default(),
            problem: problem.unwrap_or_default(),
        });
    }
    routes.sort_by_cached_key(|route| (route.host.clone(), route.path.clone()));
    HttpStatus {
        http_port,
        https_port,
        traefik_labels,
        trusted_proxies: trusted_proxies.iter().map(ToString::to_string).collect(),
        acme_directory: acme.map(|account| account.directory).unwrap_or_default(),
        routes,
    }
}

fn port_problem(tables: &Tables, port: u16) -> Option<String> {
    if let Some(service) = publisher(tables, port) {
        let name = service.name();
        return Some(format!(
            "service {name} publishes port {port}: remove it there, or change it with `swarm http`"
        ));
    }
    let descriptions = tables.nodes.iter().filter_map(|node| node.description.as_ref());
    let mut problems = descriptions.flat_map(|description| &description.problems);
    problems
        .find(|problem| problem.kind == NodeProblemKind::Port(PortProtocol::Tcp, port))
        .map(|problem| problem.text.clone())
}

/// Returns the routes with their users, and the certificate of each domain with TLS.
fn resolve(tables: &Tables) -> (DomainClaims, BTreeMap<String, CertificateStatus>) {
    let mut claims = DomainClaims::of(tables);
    let managed: BTreeSet<String> = claims.managed_domains();
    let mut certificates: BTreeMap<_, _> =
        managed.iter().map(|host| (host.clone(), ordered_certificate(tables, host))).collect();
    let mut option_bytes = 0;
    let mut certificate_bytes = 0;
    let mut bytes_of_stacks: BTreeMap<&str, usize> = BTreeMap::new();
    let mut routes: Vec<_> = claims.granted.iter_mut().collect();
    routes.sort_by_key(|(service, _)| service.sandboxed_stack().map(|_| service.meta.created_at));
    for (service, one) in routes {
        let bytes_before = option_bytes + certificate_bytes;
        let of_stack = service.sandboxed_stack().map(|stack| bytes_of_stacks.entry(stack).or_default());
        let room = of_stack.as_deref().map_or(usize::MAX, |used| STACK_BYTES_MAX.saturating_sub(*used));
        if !one.auth_secrets.is_empty() {
            let users = read_secrets(tables, service, &one.auth_secrets).and_then(|text| {
                parse_users(text.reveal()).ok_or_else(|| {
                    let name = one.auth_secrets.join(",");
                    anyhow!("secret {name} is no list of users: create it with `htpasswd -nB USER`")
                })
            });
            match users {
                Ok(users) => {
                    one.route.users.extend(users.into_iter().map(|(user, hash)| (user, Sensitive::new(hash))))
                }
                Err(problem) => one.close(format!("{problem:#}")),
            }
        }
        let bytes = encoded_bytes(&one.route);
        if option_bytes + bytes > OPTIONS_BYTES_MAX || bytes > room {
            one.close("the options of all routes are too large: remove headers or users");
        }
        if one.route.is_closed {
            let route = &mut one.route;
            (route.users, route.allowed, route.stripped) = Default::default();
            (route.request_headers, route.response_headers) = Default::default();
        } else {
            option_bytes += bytes;
        }
        if !one.tls_secrets.is_empty() && !certificates.contains_key(&one.route.host) {
            let found = secret_certificate(
                tables,
                service,
                one,
                room.min(SECRET_CERTIFICATES_BYTES_MAX - certificate_bytes),
            )
            .unwrap_or_else(|problem| CertificateStatus {
                current: None,
                problem: Some(format!("{problem:#}")),
            });
            certificate_bytes += found.current.as_ref().map_or(0, |(pem, _)| pem.reveal().len());
            certificates.insert(one.route.host.clone(), found);
        }
        if let Some(used) = of_stack {
            *used += option_bytes + certificate_bytes - bytes_before;
        }
    }
    (claims, certificates)
}

fn ordered_certificate(tables: &Tables, host: &str) -> CertificateStatus {
    let issued = tables.certificate(host).and_then(|managed| managed.issued.as_ref());
    CertificateStatus {
        current: issued.map(|issued| (issued.pem.clone(), issued.expires_at)),
        problem: orders::problem(tables, host),
    }
}

fn secret_certificate(
    tables: &Tables,
    service: &Service,
    one: &RequestedRoute,
    bytes_max: usize,
) -> anyhow::Result<CertificateStatus> {
    let pem = read_secrets(tables, service, &one.tls_secrets)?;
    let name = one.tls_secrets.join(",");
    if pem.reveal().len() > bytes_max {
        bail!("the certificates of all routes are too large: remove some domains");
    }
    let certificate = DomainCertificate::from_pem(pem.reveal()).map_err(|reason| {
        anyhow!("secret {name} is no certificate: {reason}. Replace it with `swarm secret rotate`")
    })?;
    let problem = (!certificate.is_for(&one.route.host))
        .then(|| format!("the certificate in secret {name} is for other domains"));
    Ok(CertificateStatus { current: Some((pem, certificate.not_after)), problem })
}

/// Returns the newest values of the secrets, one after the other.
fn read_secrets(tables: &Tables, service: &Service, names: &[String]) -> anyhow::Result<Sensitive> {
    let mut values = Vec::new();
    for name in names {
        // A secret of another stack can have got the name after the route was admitted.
        let secret = find_secret(tables, service, name)
            .filter(|secret| may_use(tables, service.owner.as_deref(), &ObjectReference::to_payload(secret)))
            .with_context(|| format!("secret {name} does not exist: run `swarm secret create`"))?;
        values.push(secret.newest().data.reveal());
    }
    let bytes = Zeroizing::new(values.join(&b'\n'));
    let text = std::str::from_utf8(&bytes).ok().filter(|text| text.len() <= SECRET_BYTES_MAX);
    text.map(|text| Sensitive::new(text.into())).with_context(|| {
        format!("secret {} must be a text of at most {SECRET_BYTES_MAX} bytes", names.join(","))
    })
}
