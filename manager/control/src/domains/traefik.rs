//! Converts the labels for the reverse proxy Traefik to routes.
//!
//! Whatever could protect a route and is not supported closes this route: middlewares, options of routers, conditions
//! and entry points. Ignoring `forwardauth` would open an admin page to everybody.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::object::Service;
use model::object::sensitive::Sensitive;
use model::policy::http_syntax::{is_route_path, parse_duration, parse_header, parse_ranges, parse_users};
use model::wire::http::{HttpRoute, PathMatch, RequestRate, RouteSchemes};

use super::traefik_rule::{self, RuleCase};
use super::{RequestedRoute, SERVICE_ROUTES_MAX, labels};

/// Maximum number of middlewares of a router. With more, its routes are closed.
const MIDDLEWARES_MAX: usize = 16;

/// Why labels for Traefik cannot be converted to a route.
#[derive(Debug, thiserror::Error)]
enum TraefikLabelError {
    #[error("the option {0}")]
    Option(String),
    #[error("the entry point {0}")]
    EntryPoint(String),
    #[error("the service {0}")]
    Service(String),
    #[error("several services without selecting one")]
    SeveralServices,
    #[error("an invalid port")]
    InvalidPort,
    #[error("the unknown middleware {0}")]
    UnknownMiddleware(String),
    #[error("more than {MIDDLEWARES_MAX} middlewares")]
    TooManyMiddlewares,
    #[error("a second list of users, or a hash that is neither bcrypt nor $apr1$ in middleware {middleware}")]
    Users { middleware: String },
    #[error("{option} in middleware {middleware}")]
    MiddlewareOption { option: String, middleware: String },
}

/// The options of a router, a service or a middleware, with their names in lower case.
type TraefikOptions<'a> = BTreeMap<String, &'a str>;
pub type TraefikObjects<'a> = BTreeMap<String, TraefikOptions<'a>>;
/// The middlewares of each sandboxed stack, and under `None` the middlewares of the admins.
pub type SharedMiddlewares<'a> = BTreeMap<Option<&'a str>, TraefikObjects<'a>>;

pub fn is_enabled(service: &Service) -> bool {
    let switch = labels_of(service).filter(|(label, _)| *label == "traefik.enable").last();
    switch.is_some_and(|(_, value)| is_true(value))
}

/// Returns the labels of the containers, where files for Docker Compose have them, and then the labels of the service,
/// which take precedence. A job inherits the labels of containers if it is a step of `pre_start`, so they are ignored.
pub fn labels_of(service: &Service) -> impl Iterator<Item = (&String, &String)> {
    let is_for_traefik =
        |label: &str| label.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("traefik."));
    let spec = service.spec();
    let of_containers = spec.task.container.labels.iter().filter(|_| !spec.mode.is_job());
    of_containers.chain(&spec.labels).filter(move |(label, _)| is_for_traefik(label))
}

fn is_true(value: &str) -> bool {
    value.eq_ignore_ascii_case("true")
}

/// Returns the middlewares that the routers of other services can use. The first definition of a name applies.
pub fn shared_middlewares<'a>(services: &[&'a Arc<Service>]) -> SharedMiddlewares<'a> {
    let mut shared = SharedMiddlewares::new();
    for service in services.iter().rev().filter(|service| is_enabled(service)) {
        shared.entry(service.sandboxed_stack()).or_default().extend(objects(service, "middlewares"));
    }
    shared
}

pub fn routes(service: &Service, shared: &SharedMiddlewares<'_>) -> Vec<RequestedRoute> {
    if !is_enabled(service) {
        return Vec::new();
    }
    let own = objects(service, "middlewares");
    let backends = objects(service, "services");
    // A middleware can contain passwords, or open a service, so it does not cross the boundary of a stack.
    let middleware = |name: &str| own.get(name).or_else(|| shared.get(&service.sandboxed_stack())?.get(name));
    let mut routes = Vec::new();
    let mut rule_problem = None;
    for (name, router) in objects(service, "routers") {
        if routes.len() > SERVICE_ROUTES_MAX {
            break;
        }
        let rule = router.get("rule").copied().unwrap_or_default();
        let mut template = RequestedRoute {
            route: HttpRoute {
                service: service.id,
                port: labels::default_port(service),
                ..HttpRoute::default()
            },
            priority: router
                .get("priority")
                .and_then(|number| number.parse().ok())
                .unwrap_or(rule.len() as i64),
            ..RequestedRoute::default()
        };
        let route = &mut template.route;
        let results = [
            set_router(route, &router),
            set_backend(route, &router, &backends),
            add_middlewares(route, &router, middleware),
        ];
        if let Some(what) = results.into_iter().find_map(Result::err) {
            let what: String = what.to_string().chars().take(200).collect();
            template.close(format!(
                "router {name:.64} uses {what}, which is not supported: see `swarm help https`"
            ));
        }
        let (cases, unsupported) =
            traefik_rule::parse(rule).unwrap_or((vec![RuleCase::default()], Some("invalid syntax".into())));
        let without_host = cases.iter().any(|case| case.host.is_none()).then(|| "no Host".to_owned());
        if let Some(what) = unsupported.or(without_host) {
            rule_problem.get_or_insert(format!(
                "the rule of router {name:.64} is not supported ({what}): see `swarm help https`"
            ));
        }
        for RuleCase { host, path } in cases {
            let (path_match, path) = path.unwrap_or((PathMatch::Prefix, String::new()));
            let route =
                HttpRoute { host: host.unwrap_or_default(), path, path_match, ..template.route.clone() };
            routes.push(RequestedRoute { route, ..template.clone() });
        }
    }
    // Another router of the service could otherwise serve the requests of this rule, with less protection.
    if let Some(problem) = rule_problem {
        routes.iter_mut().for_each(|route| route.close(&problem));
    }
    routes
}

/// Collects the labels `traefik.http.KIND.NAME.OPTION`.
fn objects<'a>(service: &'a Service, kind: &str) -> TraefikObjects<'a> {
    let prefix = format!("traefik.http.{kind}.");
    let mut objects = TraefikObjects::new();
    for (label, value) in labels_of(service) {
        let label = label.to_ascii_lowercase();
        if let Some((name, option)) = label.strip_prefix(&prefix).and_then(|rest| rest.split_once('.')) {
            objects.entry(name.into()).or_default().insert(option.into(), value.trim());
        }
    }
    objects
}

fn names(options: &TraefikOptions<'_>, option: &str) -> Vec<String> {
    let names = options.get(option).into_iter().flat_map(|names| names.split(',')).map(str::trim);
    let names = names.map(|name| name.trim_end_matches("@docker").trim_end_matches("@swarm"));
    names.filter(|name| !name.is_empty()).map(str::to_ascii_lowercase).collect()
}

fn set_router(route: &mut HttpRoute, router: &TraefikOptions<'_>) -> Result<(), TraefikLabelError> {
    let mut has_tls = false;
    let mut is_plain = false;
    for (option, value) in router {
        match option.as_str() {
            "rule" | "entrypoints" | "middlewares" | "service" | "priority" => {}
            "tls" => has_tls |= !value.eq_ignore_ascii_case("false"),
            _ if option == "tls.certresolver" || option.starts_with("tls.domains[") => has_tls = true,
            _ => return Err(TraefikLabelError::Option(option.clone())),
        }
    }
    let mut is_secure = has_tls;
    for name in names(router, "entrypoints") {
        match name.as_str() {
            "web" | "http" => is_plain = !has_tls,
            "websecure" | "web-secure" | "https" => is_secure = true,
            _ => return Err(TraefikLabelError::EntryPoint(name)),
        }
    }
    route.schemes = match (is_plain, is_secure) {
        (true, true) => RouteSchemes::Both,
        (false, true) => RouteSchemes::Https,
        (_, false) => RouteSchemes::Http,
    };
    Ok(())
}

fn set_backend(
    route: &mut HttpRoute,
    router: &TraefikOptions<'_>,
    backends: &TraefikObjects<'_>,
) -> Result<(), TraefikLabelError> {
    let backend = match names(router, "service").first() {
        Some(name) => Some(backends.get(name).ok_or_else(|| TraefikLabelError::Service(name.clone()))?),
        None if backends.len() > 1 => return Err(TraefikLabelError::SeveralServices),
        None => backends.values().next(),
    };
    for (option, value) in backend.into_iter().flatten() {
        match (option.strip_prefix("loadbalancer.").unwrap_or_default(), *value) {
            ("server.port", port) => route.port = port.parse().map_err(|_| TraefikLabelError::InvalidPort)?,
            ("server.scheme", scheme @ ("http" | "h2c")) => route.is_h2c = scheme == "h2c",
            ("passhostheader", value) if is_true(value) => {}
            (name, value) if name.starts_with("sticky") => route.is_sticky |= value != "false",
            (name, _) if name.starts_with("healthcheck.") || name.starts_with("responseforwarding.") => {}
            _ => return Err(TraefikLabelError::Option(option.clone())),
        }
    }
    Ok(())
}

/// Applies the middlewares of a router in their order, and replaces each `chain` with its members.
fn add_middlewares<'a>(
    route: &mut HttpRoute,
    router: &TraefikOptions<'_>,
    find: impl Fn(&str) -> Option<&'a TraefikOptions<'a>>,
) -> Result<(), TraefikLabelError> {
    let mut waiting: Vec<String> = names(router, "middlewares").into_iter().rev().collect();
    for _ in 0..MIDDLEWARES_MAX {
        let Some(name) = waiting.pop() else { break };
        let options = find(&name).ok_or_else(|| TraefikLabelError::UnknownMiddleware(name.clone()))?;
        add_middleware(route, &name, options)?;
        waiting.extend(names(options, "chain.middlewares").into_iter().rev());
    }
    if waiting.is_empty() { Ok(()) } else { Err(TraefikLabelError::TooManyMiddlewares) }
}

/// Returns the name of an option that is not supported, or whose value is not.
fn add_middleware(
    route: &mut HttpRoute,
    name: &str,
    options: &TraefikOptions<'_>,
) -> Result<(), TraefikLabelError> {
    for (option, value) in options {
        add_option(route, options, option, value).ok_or_else(|| match option.as_str() {
            "basicauth.users" => TraefikLabelError::Users { middleware: name.into() },
            _ => TraefikLabelError::MiddlewareOption { option: option.clone(), middleware: name.into() },
        })?;
    }
    Ok(())
}

fn add_option(route: &mut HttpRoute, options: &TraefikOptions<'_>, option: &str, value: &str) -> Option<()> {
    let (kind, name) = option.split_once('.').unwrap_or((option, ""));
    match (kind, name) {
        ("redirectscheme", "scheme") if value == "https" => route.redirects = true,
        ("stripprefix", "prefixes") if route.stripped.is_empty() => {
            let prefix = |path: &str| is_route_path(path.trim()).then(|| path.trim().to_owned());
            route.stripped = value.split(',').map(prefix).collect::<Option<_>>()?;
        }
        ("basicauth", "users") if route.users.is_empty() => {
            route.users =
                parse_users(value)?.into_iter().map(|(user, hash)| (user, Sensitive::new(hash))).collect();
        }
        ("basicauth", "realm" | "removeheader") if options.contains_key("basicauth.users") => {}
        ("ipallowlist" | "ipwhitelist", "sourcerange") if route.allowed.is_empty() => {
            route.allowed = parse_ranges(value)?
        }
        ("ratelimit", "average") if route.rate.is_none() => {
            let period = options
                .get("ratelimit.period")
                .map_or(Some(Duration::from_secs(1)), |text| parse_duration(text))?;
            let burst =
                options.get("ratelimit.burst").map_or(Some(1), |text| text.parse::<u32>().ok())?.max(1);
            route.rate = Some(RequestRate { requests: value.parse().ok()?, period, burst })
                .filter(|rate| rate.requests > 0);
        }
        ("buffering", "maxrequestbodybytes") => {
            route.body_bytes_max = Some(value.parse().ok()?).filter(|bytes| *bytes > 0)
        }
        ("chain", "middlewares") => {} // `add_middlewares` applies the members
        ("headers", "sslredirect") => route.redirects |= is_true(value),
        ("headers", "sslhost" | "ssltemporaryredirect") => {} // redirects are permanent, and keep the domain
        ("headers", _) => add_header(route, options, name, value)?,
        // These options change the speed or details of a response, but not who receives it.
        ("compress", _)
        | ("redirectscheme", "permanent" | "port")
        | ("stripprefix", "forceslash")
        | ("ratelimit", "burst" | "period")
        | ("buffering", "memrequestbodybytes" | "memresponsebodybytes") => {}
        _ => return None,
    }
    Some(())
}

fn add_header(route: &mut HttpRoute, options: &TraefikOptions<'_>, name: &str, value: &str) -> Option<()> {
    let flag =
        |option: &str, text| if options.get(option).is_some_and(|value| is_true(value)) { text } else { "" };
    let (header, value) = match name.split_once('.').unwrap_or((name, "")) {
        ("customrequestheaders", header) => {
            route.request_headers.push(parse_header(header, value)?);
            return Some(());
        }
        ("customresponseheaders", header) => (header, value.to_owned()),
        ("stsincludesubdomains" | "stspreload" | "forcestsheader", "") => return Some(()),
        ("framedeny" | "contenttypenosniff" | "browserxssfilter", "") if !is_true(value) => return Some(()),
        ("framedeny", "") if options.contains_key("headers.customframeoptionsvalue") => return Some(()),
        ("framedeny", "") => ("x-frame-options", "DENY".into()),
        ("contenttypenosniff", "") => ("x-content-type-options", "nosniff".into()),
        ("browserxssfilter", "") => ("x-xss-protection", "1; mode=block".into()),
        ("customframeoptionsvalue", "") => ("x-frame-options", value.into()),
        ("contentsecuritypolicy", "") => ("content-security-policy", value.into()),
        ("referrerpolicy", "") => ("referrer-policy", value.into()),
        ("permissionspolicy", "") => ("permissions-policy", value.into()),
        ("stsseconds", "") => {
            let subdomains = flag("headers.stsincludesubdomains", "; includeSubDomains");
            let preload = flag("headers.stspreload", "; preload");
            ("strict-transport-security", format!("max-age={value}{subdomains}{preload}"))
        }
        _ => return None,
    };
    route.response_headers.push(parse_header(header, &value)?);
    Some(())
}
