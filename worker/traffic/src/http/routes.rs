//! The routes and certificates of this node, by domain. Unchanged routes keep their state when the table changes.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use imbl::{OrdMap, OrdSet};
use model::map_changes::map_changes;
use model::object::ServiceId;
use model::policy::http_syntax::wildcard_of;
use model::rate_limit::{RateLimiter, client_network};
use model::time::Clock;
use model::wire::http::{HttpDomain, HttpRoute, HttpTable};
use system::clock::SystemClock;
use transport::domain_tls::DomainTls;

use super::password::PasswordCheck;

/// Number of clients whose requests a route counts. At the limit, the client that was idle longest is forgotten.
const RATE_CLIENTS_MAX: usize = 4_096;

#[derive(Clone, Default)]
pub struct RouteIndex {
    pub table: HttpTable,
    /// The number of routes.
    pub count: usize,
    domains: OrdMap<Arc<str>, Arc<ServedDomain>>,
    /// The service, the port and the domain of each open route.
    ports: OrdSet<(ServiceId, u16, Arc<str>)>,
}

#[derive(Default)]
struct ServedDomain {
    source: Arc<HttpDomain>,
    routes: Vec<Arc<ServedRoute>>,
    tls: Option<DomainTls>,
}

pub struct ServedRoute {
    pub route: HttpRoute,
    pub passwords: PasswordCheck,
    rate: Option<Mutex<RateLimiter<IpAddr>>>,
}

impl RouteIndex {
    pub fn new(table: HttpTable, before: &Self) -> Self {
        let mut index = before.clone();
        for (name, _, source) in map_changes(&before.table.domains, &table.domains) {
            index.set_domain(name, source);
        }
        Self { table, ..index }
    }

    fn set_domain(&mut self, name: &Arc<str>, source: Option<&Arc<HttpDomain>>) {
        let port = |route: &HttpRoute| (route.service, route.port, name.clone());
        let known = self.domains.remove(name).unwrap_or_default();
        self.count -= known.routes.len();
        for route in &known.source.routes {
            self.ports.remove(&port(route));
        }
        if let Some(source) = source {
            self.count += source.routes.len();
            self.ports.extend(source.routes.iter().filter(|route| !route.is_closed).map(port));
            self.domains.insert(name.clone(), Arc::new(ServedDomain::new(source.clone(), &known)));
        }
    }

    /// Returns the first route that matches. A wildcard only applies to domains without routes of their own.
    pub fn find(&self, host: &str, is_https: bool, path: &str) -> Option<&Arc<ServedRoute>> {
        let domain = self.domains.get(host).or_else(|| self.domains.get(&*wildcard_of(host)?))?;
        domain.routes.iter().find(|served| served.route.matches(is_https, path))
    }

    pub fn certificate(&self, domain: &str) -> Option<DomainTls> {
        let of = |name: &str| self.domains.get(name)?.tls.clone();
        of(domain).or_else(|| of(&wildcard_of(domain)?))
    }

    /// Returns `true` if a route leads to this port of the service, so that other nodes may connect to it.
    pub fn leads_to(&self, service: ServiceId, port: u16) -> bool {
        let next = self.ports.get_next(&(service, port, Arc::default()));
        next.is_some_and(|next| (next.0, next.1) == (service, port))
    }

    /// Returns `Some(true)` for the port of HTTPS, and `Some(false)` for the port of HTTP.
    pub fn is_https_port(&self, port: u16) -> Option<bool> {
        let is_https = self.table.https_port == Some(port);
        (is_https || self.table.http_port == Some(port)).then_some(is_https)
    }
}

impl ServedDomain {
    fn new(source: Arc<HttpDomain>, before: &Self) -> Self {
        let served = |route: &HttpRoute| {
            let known = before.routes.iter().find(|known| known.route == *route);
            known.cloned().unwrap_or_else(|| Arc::new(ServedRoute::new(route.clone())))
        };
        let known = before.tls.clone().filter(|_| before.source.certificate == source.certificate);
        let tls = known.or_else(|| DomainTls::from_pem(source.certificate.as_ref()?.reveal()));
        Self { routes: source.routes.iter().map(served).collect(), tls, source }
    }
}

impl ServedRoute {
    fn new(route: HttpRoute) -> Self {
        let rate = route.rate.map(|rate| {
            let per_second = f64::from(rate.requests.max(1)) / rate.period.as_secs_f64().max(1e-3);
            Mutex::new(RateLimiter::new(per_second, rate.burst, RATE_CLIENTS_MAX))
        });
        Self { route, passwords: PasswordCheck::default(), rate }
    }

    /// Counts a request. Returns `false` if the client has exceeded its rate.
    pub fn admits(&self, client: IpAddr) -> bool {
        self.rate.as_ref().is_none_or(|rate| {
            rate.lock()
                .expect("no holder panics")
                .try_acquire(&client_network(client), SystemClock.monotonic())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each domain leads to the port 80 of a service.
    fn table(domains: &[(&str, u128)]) -> HttpTable {
        let domain = |(name, service): &(&str, u128)| {
            let route = HttpRoute { service: ServiceId(*service), port: 80, ..HttpRoute::default() };
            (Arc::<str>::from(*name), Arc::new(HttpDomain { routes: vec![route], ..HttpDomain::default() }))
        };
        HttpTable { domains: domains.iter().map(domain).collect(), ..HttpTable::default() }
    }

    #[test]
    fn port_stays_reachable_until_its_last_route_is_removed() {
        let mut index = RouteIndex::default();
        #[rustfmt::skip]
        let steps: [(&[_], _); 4] = [ // domains, whether routes lead to the services 1 and 2
            (&[("a", 1), ("b", 1)], [true, false]),
            (&[("b", 1)],           [true, false]),
            (&[("b", 2)],           [false, true]),
            (&[],                   [false, false]),
        ];
        for (domains, expected) in steps {
            index = RouteIndex::new(table(domains), &index);
            assert_eq!([1, 2].map(|service| index.leads_to(ServiceId(service), 80)), expected, "{domains:?}");
            assert_eq!((index.count, index.domains.len()), (domains.len(), domains.len()));
        }
    }
}
