//! Tests of routes, from the labels of services to the table and the status, and of the times of orders.

use std::collections::BTreeSet;
use std::time::Duration;

use model::object::http::{AcmeAccount, ChallengeKind, IssuedCertificate, ManagedCertificate};
use model::object::payload::PayloadSpec;
use model::object::ports::{EndpointSpec, PortConfig};
use model::object::sensitive::{Sensitive, SensitiveBytes};
use model::object::service::ServiceMode;
use model::object::{Payload, PayloadId, PayloadKind, ServiceSpec};
use model::time::Timestamp;
use model::wire::http::RouteSchemes;

use super::orders::{OrderFailure, begin, due, finish, unused};
use super::*;
use crate::problems::testing::{NOW, TestView};

/// Adds or replaces the service `s<id>`. A service with a lower ID is older. `labels` are separated by spaces.
fn put(view: &mut TestView, id: u128, labels: &str, change: impl FnOnce(&mut Service)) {
    let labels = labels.split_whitespace().map(|label| label.split_once('=').unwrap());
    let name = |name: &str| match name.split_once('.') {
        Some(("routers" | "services" | "middlewares", _)) => format!("traefik.http.{name}"),
        Some(("traefik" | "com", _)) => name.to_owned(),
        _ => format!("swarm.http.{name}"),
    };
    let labels = labels.map(|(label, value)| (name(label), value.to_owned())).collect();
    let mut service = Service::new(
        ServiceId(id),
        ServiceSpec { name: format!("s{id}"), labels, ..Default::default() },
        NOW,
    );
    change(&mut service);
    view.tables.set(service.id, Some(Arc::new(service)));
}

fn secret(view: &mut TestView, id: u128, name: &str, value: &str) {
    let spec = PayloadSpec { name: name.into(), ..PayloadSpec::default() };
    let secret =
        Payload::new(PayloadId(id), PayloadKind::Secret, spec, SensitiveBytes::new(value.into()), NOW);
    view.tables.set(secret.id, Some(Arc::new(secret)));
}

/// Describes the routes that nodes receive, in their order.
fn routes(view: &TestView) -> String {
    let describe = |route: &HttpRoute| {
        let closed = if route.is_closed { " closed" } else { "" };
        format!("{}{} s{}:{}{closed}", route.host, route.path, route.service.0, route.port)
    };
    table(&view.tables).routes().map(describe).collect::<Vec<_>>().join(", ")
}

fn problem(view: &TestView, service: &str) -> String {
    status(&view.tables, NOW).routes.into_iter().find(|route| route.service == service).unwrap().problem
}

fn user() -> String {
    format!("alice:$2y$05${}", "a".repeat(53))
}

#[test]
fn labels_result_in_routes_with_the_longest_path_first() {
    #[rustfmt::skip]
    let cases = [
        ("host=a,b",                          "a s1:80, b s1:80"),
        ("host=a port=3000 path.81=/api/",    "a/api s1:81, a s1:3000"),
        ("host.81=a host.82=b auth.82=secret:missing", "a s1:81, b s1:82 closed"),
        ("host=a auth.8080=secret:users",     "a s1:80 closed"),
        ("path=/api",                         ""),
    ];
    for (labels, expected) in cases {
        let mut view = TestView::new(1, 0);
        put(&mut view, 1, labels, |_| ());
        assert_eq!(routes(&view), expected, "{labels}");
    }
    fuzz_seeds().iter().for_each(|seed| fuzz(seed));
}

#[test]
fn ports_are_open_only_for_routes_and_never_taken_from_a_service() {
    let mut view = TestView::new(1, 0);
    let ports = |view: &TestView| (table(&view.tables).http_port, table(&view.tables).https_port);
    assert_eq!((ports(&view), uses_port(&view.tables, 80, None)), ((None, None), false));
    put(&mut view, 1, "host=a tls=off", |_| ());
    assert_eq!((ports(&view), uses_port(&view.tables, 80, None)), ((Some(80), None), true));
    put(&mut view, 1, "host=a", |_| ());
    assert_eq!(ports(&view), (Some(80), Some(443)));
    let endpoint = EndpointSpec {
        ports: vec![PortConfig { published: 443, ..Default::default() }],
        ..Default::default()
    };
    put(&mut view, 2, "", |service| Arc::make_mut(&mut service.current.spec).endpoint = Some(endpoint));
    assert_eq!((ports(&view), uses_port(&view.tables, 443, None)), ((Some(80), None), false));
    assert!(problem(&view, "s1").starts_with("service s2 publishes port 443"));
}

fn sandbox(service: &mut Service) {
    service.owner = Some("shop".into());
    service.first_sandboxed_spec = Some(0);
}

#[test]
fn large_routes_of_an_operator_close_only_its_own() {
    let mut view = TestView::new(1, 0);
    let users: Vec<String> = (0..60).map(|number| format!("u{number}{}", user())).collect();
    secret(&mut view, 1, "users", &users.join("\n"));
    for id in 1..900 {
        put(&mut view, id, &format!("host=a path=/{id} tls=off auth=secret:users"), sandbox);
    }
    put(&mut view, 900, "host=admin tls=off auth=secret:users", |_| ());
    assert!(routes(&view).ends_with("admin s900:80"));
    assert!(problem(&view, "s199").contains("too large"));
    assert!(problem(&view, "s899").contains("200"));
}

#[test]
fn first_claim_owns_a_domain_for_its_stack() {
    let mut view = TestView::new(1, 0);
    put(&mut view, 2, "host=a com.docker.stack.namespace=shop", |_| ());
    let owners = DomainClaims::of(&view.tables).owners;
    view.cluster(|cluster| cluster.http.owners = owners);
    put(&mut view, 1, "host=a path=/login", |_| ());
    put(&mut view, 3, "host=a path=/api com.docker.stack.namespace=shop", |_| ());
    put(&mut view, 4, "host=a com.docker.stack.namespace=shop", |_| ());
    assert_eq!(routes(&view), "a/api s3:80, a s2:80");
    assert!(problem(&view, "s1").starts_with("the domain belongs to stack shop"));
    assert!(problem(&view, "s4").starts_with("another route has the same domain and path"));
    put(&mut view, 3, "host=a path=/api com.docker.stack.namespace=shop", sandbox);
    assert_eq!(routes(&view), "a s2:80", "an operator cannot take a part of an admin's domain");
    (2..=4).for_each(|id| put(&mut view, id, "", |_| ()));
    assert_eq!(routes(&view), "a/login s1:80");
    put(&mut view, 1, "host=*.ops", |service| service.current.privileged = true);
    put(&mut view, 2, "host=login.ops", sandbox);
    assert_eq!(routes(&view), "*.ops s1:80");
    put(&mut view, 1, "host=panel.ops,*.ops", sandbox);
    put(&mut view, 2, "host=panel.ops", |service| service.current.privileged = true);
    assert!(routes(&view).contains("panel.ops s2:80"), "the earlier claim of an operator does not count");
}

#[test]
fn secrets_with_other_content_reach_neither_nodes_nor_users() {
    let mut view = TestView::new(1, 0);
    secret(&mut view, 1, "password", "admin:hunter2");
    secret(&mut view, 2, "shop_users", &user());
    put(&mut view, 1, "host=a auth=secret:password tls=secret:password", |_| ());
    put(&mut view, 2, "host=b auth=secret:users com.docker.stack.namespace=shop", |_| ());
    assert_eq!(routes(&view), "a s1:80 closed, b s2:80");
    let sent = table(&view.tables);
    assert_eq!(Vec::from_iter(sent.routes().map(|route| route.users.len())), [0, 1]);
    assert!(sent.domains.values().all(|domain| domain.certificate.is_none()));
    assert!(!format!("{:?}", status(&view.tables, NOW)).contains("hunter2"));
    let managed = sent.domains.iter().filter(|(_, domain)| domain.is_managed);
    assert_eq!(Vec::from_iter(managed.map(|(name, _)| &**name)), ["b"]);
}

#[test]
fn traefik_labels_are_converted_or_close_their_route() {
    let auth = format!(
        "routers.r.rule=Host(`a`) routers.r.middlewares=m@swarm middlewares.m.basicAuth.users={}",
        user()
    );
    #[rustfmt::skip]
    let cases = [
        ("routers.r.rule=Host(`A`,`b`) services.x.loadBalancer.server.port=81",            "a s1:81, b s1:81"),
        ("routers.r.rule=(Host(`a`)||Host(\"b\"))&&PathPrefix(`/x`)",                      "a/x s1:80, b/x s1:80"),
        ("routers.r.rule=Host(`a`) routers.s.rule=Host(`a`)&&Path(`/x`)",                  "a/x s1:80, a s1:80"),
        ("routers.r.rule=Host(`a`) routers.r.priority=99 routers.s.rule=Host(`a`)&&Path(`/x`)", "a s1:80, a/x s1:80"),
        (auth.as_str(),                                                                    "a s1:80"),
        ("routers.r.rule=Host(`a`) routers.r.middlewares=c middlewares.c.chain.middlewares=m middlewares.m.compress=true", "a s1:80"),
        ("routers.r.rule=Host(`a`) routers.r.middlewares=c middlewares.c.chain.middlewares=sso", "a s1:80 closed"),
        ("routers.r.rule=Host(`a`) routers.r.middlewares=c middlewares.c.chain.middlewares=c,c", "a s1:80 closed"),
        ("routers.r.rule=Host(`a`) routers.r.middlewares=m middlewares.m.headers.SSLRedirect=true", "a s1:80"),
        ("routers.r.rule=Host(`a`) routers.r.middlewares=sso@file",                        "a s1:80 closed"),
        ("routers.r.rule=Host(`a`) routers.r.middlewares=m middlewares.m.forwardauth.address=x", "a s1:80 closed"),
        ("routers.r.rule=Host(`a`) routers.r.middlewares=m middlewares.m.basicauth.usersfile=x", "a s1:80 closed"),
        ("routers.r.rule=Host(`a`) routers.r.tls.options=mtls",                            "a s1:80 closed"),
        ("routers.r.rule=Host(`a`) routers.r.entrypoints=intranet",                        "a s1:80 closed"),
        ("routers.r.rule=Host(`a`) routers.r.service=api@internal",                        "a s1:80 closed"),
        ("routers.r.rule=Host(`a`)&&ClientIP(`10.0.0.0/8`)",                               "a s1:80 closed"),
        ("routers.r.rule=Host(`a`)&&!Path(`/x`)",                                          "a s1:80 closed"),
        ("routers.r.rule=Host(`a`) routers.s.rule=PathPrefix(`/admin`)",                   "a s1:80 closed"),
        ("routers.r.rule=Host(`a`",                                                        ""),
    ];
    for (labels, expected) in cases {
        let mut view = TestView::new(1, 0);
        put(&mut view, 1, &format!("traefik.enable=true {labels}"), |_| ());
        assert_eq!(routes(&view), "", "the labels are ignored by default");
        view.cluster(|cluster| cluster.http.settings.traefik_labels = true);
        assert_eq!(routes(&view), expected, "{labels}");
    }
}

#[test]
fn traefik_labels_of_containers_apply_unless_the_service_overrides_them_or_is_a_job() {
    let job = ServiceMode::GlobalJob;
    #[rustfmt::skip]
    let cases = [ // labels of the service, mode, routes
        ("",                                 ServiceMode::Global, "a s1:80"),
        ("routers.r.rule=Host(`b`)",         ServiceMode::Global, "b s1:80"),
        ("routers.r.middlewares=sso",        ServiceMode::Global, "a s1:80 closed"),
        ("traefik.enable=false",             ServiceMode::Global, ""),
        ("",                                 job,                 ""),
    ];
    for (labels, mode, expected) in cases {
        let mut view = TestView::new(1, 0);
        view.cluster(|cluster| cluster.http.settings.traefik_labels = true);
        put(&mut view, 1, labels, |service| {
            let spec = Arc::make_mut(&mut service.current.spec);
            let own = [("traefik.enable", "true"), ("traefik.http.routers.r.rule", "Host(`a`)")];
            spec.task.container.labels = own.map(|(name, value)| (name.into(), value.into())).into();
            spec.mode = mode;
        });
        assert_eq!(routes(&view), expected, "{labels} {mode:?}");
    }
}

#[test]
fn traefik_middlewares_become_options_of_the_route() {
    let mut view = TestView::new(1, 0);
    view.cluster(|cluster| cluster.http.settings.traefik_labels = true);
    put(&mut view, 1, "traefik.enable=true middlewares.secure.redirectscheme.scheme=https", |_| ());
    let labels = "traefik.enable=true routers.a.rule=Host(`a`) routers.a.entrypoints=web routers.a.middlewares=secure \
        routers.b.rule=Host(`a`) routers.b.tls.certresolver=le routers.b.middlewares=s,h,i,r \
        middlewares.s.stripprefix.prefixes=/x middlewares.h.headers.stsSeconds=5 middlewares.h.headers.stsPreload=true \
        middlewares.i.ipallowlist.sourcerange=10.0.0.0/8 middlewares.r.ratelimit.average=7";
    put(&mut view, 2, labels, |_| ());
    let sent = table(&view.tables);
    let [plain, secure] = Vec::from_iter(sent.routes())[..] else { panic!("{sent:?}") };
    assert_eq!(
        (plain.schemes, plain.redirects, secure.schemes),
        (RouteSchemes::Http, true, RouteSchemes::Https)
    );
    assert_eq!(
        (&secure.stripped[..], secure.allowed.len(), secure.rate.unwrap().requests),
        (&["/x".to_owned()][..], 1, 7)
    );
    assert_eq!(
        secure.response_headers,
        [("strict-transport-security".to_owned(), "max-age=5; preload".to_owned())]
    );
    put(&mut view, 2, labels, sandbox);
    assert!(problem(&view, "s2").contains("the unknown middleware secure"));
}

#[test]
fn orders_back_off_obey_rate_limits_and_renew_in_time() {
    let at = |seconds| NOW.plus(Duration::from_secs(seconds));
    let (mut view, secret) = (TestView::new(1, 0), Sensitive::new(String::new()));
    assert_eq!(due(&view.tables, "a", NOW), None);
    let (directory, email, roots_pem, dns_program) = Default::default();
    let account =
        AcmeAccount { directory, email, roots_pem, challenge: None, dns_program, key_pem: secret.clone() };
    view.cluster(|cluster| cluster.http.settings.acme = Some(account));
    assert_eq!(
        (due(&view.tables, "a", NOW), due(&view.tables, "*.a", NOW)),
        (Some(ChallengeKind::Http), None)
    );
    let order = |tables: &mut Tables, now: Timestamp, result| {
        let new = ManagedCertificate { domain: "a".into(), ..ManagedCertificate::default() };
        let mut managed = tables.certificate("a").map_or(new, |stored| ManagedCertificate::clone(stored));
        begin(&mut managed, now);
        finish(&mut managed, &result, now);
        tables.set(managed.id, Some(Arc::new(managed)));
    };
    order(&mut view.tables, NOW, Err("no connection".into()));
    assert_eq!(
        (due(&view.tables, "a", at(9)), due(&view.tables, "a", at(10))),
        (None, Some(ChallengeKind::TlsAlpn))
    );
    order(
        &mut view.tables,
        at(10),
        Err(OrderFailure { reason: "rate limit".into(), retry_after: Duration::from_secs(990) }),
    );
    assert_eq!(
        (due(&view.tables, "a", at(999)), due(&view.tables, "a", at(1_000))),
        (None, Some(ChallengeKind::Http))
    );
    assert!(orders::problem(&view.tables, "a").unwrap().contains("rate limit"));
    let issued = IssuedCertificate {
        pem: secret,
        directory: String::new(),
        renew_at: at(2_000),
        expires_at: at(3_000),
    };
    order(&mut view.tables, at(1_000), Ok(issued));
    assert_eq!(
        (due(&view.tables, "a", at(1_999)), due(&view.tables, "a", at(2_000))),
        (None, Some(ChallengeKind::Http))
    );
    assert_eq!([2_999, 3_000].map(|time| unused(&view.tables, &BTreeSet::new(), at(time)).len()), [0, 1]);
    view.cluster(|cluster| {
        let account = cluster.http.settings.acme.as_mut().unwrap();
        account.directory = "another".into();
        account.dns_program = "/hook".into();
    });
    assert_eq!(
        (due(&view.tables, "a", at(1_500)), due(&view.tables, "*.a", NOW)),
        (Some(ChallengeKind::Http), Some(ChallengeKind::Dns))
    );
}

#[test]
fn last_certificates_are_reserved_for_admins() {
    let mut view = TestView::new(1, 0);
    let (directory, email, roots_pem, dns_program) = Default::default();
    let key_pem = Sensitive::new(String::new());
    view.cluster(|cluster| {
        cluster.http.settings.acme =
            Some(AcmeAccount { directory, email, roots_pem, challenge: None, dns_program, key_pem });
        cluster.stack_access.sandboxed.insert("shop".into());
        cluster.http.owners = ["shop", "admin"].map(|name| (name.into(), format!("stack {name}"))).into();
    });
    for number in 0..1_800 {
        assert!(due(&view.tables, "shop", NOW).is_some());
        let id = model::object::CertificateId(number);
        view.tables.set(
            id,
            Some(Arc::new(ManagedCertificate { id, domain: number.to_string(), ..Default::default() })),
        );
    }
    assert_eq!(["shop", "admin"].map(|domain| due(&view.tables, domain, NOW).is_some()), [false, true]);
}

#[test]
fn routes_of_one_stack_do_not_close_those_of_another() {
    let mut view = TestView::new(1, 0);
    let many = Vec::from_iter((1..=100).map(|port| format!("host.{port}=evil"))).join(" ");
    for id in 1..=22 {
        let (stack, labels) = if id < 22 { ("evil", many.as_str()) } else { ("shop", "host=shop") };
        put(&mut view, id, labels, |service| {
            service.owner = Some(stack.into());
            service.first_sandboxed_spec = Some(0);
        });
    }
    assert!(routes(&view).split(", ").any(|route| route == "shop s22:80"));
}
