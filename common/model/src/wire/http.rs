//! The routes and certificates with which every node serves HTTP and HTTPS.
//!
//! The leader sends the domains that have changed, encrypted like a secret. Nodes keep the table only in memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::assignment::hash_words;
use super::codec::{encoded_bytes, is_default};
use crate::map_changes::map_changes;
use crate::object::http::DomainChallenge;
use crate::object::sensitive::Sensitive;
use crate::object::{Cidr, NodeId, ServiceId};

/// Port of the tasks if neither a setting nor the image selects one.
pub const ROUTE_PORT_DEFAULT: u16 = 80;
/// Size at which a part of a change is complete. Further domains follow in the next part.
const PART_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpTable {
    /// `None` while nodes must not listen for this protocol.
    pub http_port: Option<u16>,
    pub https_port: Option<u16>,
    pub trusted_proxies: Vec<Cidr>,
    /// The keys are domains, or patterns such as `*.example.com`.
    pub domains: OrdMap<Arc<str>, Arc<HttpDomain>>,
    /// The nodes whose health path fails, so that load balancers avoid them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drained: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpDomain {
    /// The first route that matches applies.
    pub routes: Vec<HttpRoute>,
    /// The certificate chain and the private key, in PEM format.
    pub certificate: Option<Sensitive>,
    /// Set if the domain gets its certificate from an ACME server.
    pub is_managed: bool,
    pub challenge: Option<DomainChallenge>,
}

/// A part of the change from one table to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpTablePart {
    /// All settings, and some of the new and changed domains.
    pub changed: HttpTable,
    pub removed: Vec<Arc<str>>,
    /// Set if the receiver must forget its domains before it applies this part.
    pub clears: bool,
    /// Set if the table is complete after this part.
    pub is_last: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpRoute {
    /// A domain, or a pattern such as `*.example.com`.
    pub host: String,
    pub path: String,
    pub path_match: PathMatch,
    pub schemes: RouteSchemes,
    pub service: ServiceId,
    /// Port on which the tasks listen.
    pub port: u16,
    /// Set if no setting selects the port. The node of each task then reports the port that its image exposes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub uses_exposed_port: bool,
    /// Set if the route cannot work as its labels demand. It then rejects its requests, which would otherwise match a
    /// route with less protection.
    pub is_closed: bool,
    /// Set if the tasks expect HTTP/2 instead of HTTP/1.1.
    pub is_h2c: bool,
    /// Set if requests without TLS are redirected to HTTPS.
    pub redirects: bool,
    pub is_sticky: bool,
    pub is_logged: bool,
    /// The first of these prefixes that matches is removed from the path.
    pub stripped: Vec<String>,
    /// Users with the hashes of their passwords. Empty if the route needs no password.
    pub users: Vec<(String, Sensitive)>,
    /// Address ranges of the allowed clients. Empty if all clients are allowed.
    pub allowed: Vec<Cidr>,
    pub rate: Option<RequestRate>,
    pub body_bytes_max: Option<u64>,
    pub response_wait: Option<Duration>,
    /// An empty value removes the header.
    pub request_headers: Vec<(String, String)>,
    pub response_headers: Vec<(String, String)>,
}

impl HttpRoute {
    /// Returns a number that identifies the route on all nodes.
    pub fn key(&self) -> u64 {
        hash_words(self.service.0 as u64, self.host.bytes().chain(self.path.bytes()).map(u64::from))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PathMatch {
    /// `/api` matches `/api` and `/api/users`, but not `/apiary`.
    #[default]
    Segments,
    Prefix,
    Exact,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RouteSchemes {
    #[default]
    Both,
    Http,
    Https,
}

/// Each client can send `requests` in each `period`, and `burst` at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRate {
    pub requests: u32,
    pub period: Duration,
    pub burst: u32,
}

impl HttpTable {
    pub fn routes(&self) -> impl Iterator<Item = &HttpRoute> {
        self.domains.values().flat_map(|domain| &domain.routes)
    }

    pub fn routes_of(&self, service: ServiceId) -> impl Iterator<Item = &HttpRoute> {
        self.routes().filter(move |route| route.service == service)
    }

    pub fn has_routes_of(&self, service: ServiceId) -> bool {
        self.routes_of(service).next().is_some()
    }

    /// Returns the parts that convert `before` to this table. Without `before`, they replace any table.
    pub fn parts_since(&self, before: Option<&Self>) -> Vec<HttpTablePart> {
        let settings = || Self {
            http_port: self.http_port,
            https_port: self.https_port,
            trusted_proxies: self.trusted_proxies.clone(),
            domains: OrdMap::new(),
            drained: self.drained.clone(),
        };
        let mut part = HttpTablePart { changed: settings(), clears: before.is_none(), ..Default::default() };
        let mut parts = Vec::new();
        let mut bytes = 0;
        let known = before.map(|before| before.domains.clone()).unwrap_or_default();
        for (name, _, domain) in map_changes(&known, &self.domains) {
            let Some(domain) = domain else {
                part.removed.push(name.clone());
                continue;
            };
            if bytes >= PART_BYTES {
                let next = HttpTablePart { changed: settings(), ..Default::default() };
                parts.push(std::mem::replace(&mut part, next));
                bytes = 0;
            }
            bytes += encoded_bytes(domain);
            part.changed.domains.insert(name.clone(), domain.clone());
        }
        parts.push(HttpTablePart { is_last: true, ..part });
        parts
    }

    /// Applies a part. Returns a copy of the table if it is complete.
    pub fn apply(&mut self, part: HttpTablePart) -> Option<Self> {
        let mut domains = if part.clears { OrdMap::new() } else { std::mem::take(&mut self.domains) };
        for name in &part.removed {
            domains.remove(name);
        }
        domains.extend(part.changed.domains);
        *self = Self { domains, ..part.changed };
        part.is_last.then(|| self.clone())
    }
}

impl HttpRoute {
    pub fn matches(&self, is_https: bool, path: &str) -> bool {
        let has_scheme = match self.schemes {
            RouteSchemes::Both => true,
            RouteSchemes::Http => !is_https,
            RouteSchemes::Https => is_https,
        };
        has_scheme
            && path.strip_prefix(self.path.as_str()).is_some_and(|rest| match self.path_match {
                PathMatch::Segments => rest.is_empty() || rest.starts_with('/'),
                PathMatch::Prefix => true,
                PathMatch::Exact => rest.is_empty(),
            })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Each domain has a certificate with the given size.
    fn table(sizes: impl IntoIterator<Item = (u16, usize)>) -> HttpTable {
        let domain = |(name, bytes): (u16, usize)| {
            let certificate = Some(Sensitive::new("x".repeat(bytes)));
            (
                Arc::<str>::from(name.to_string()),
                Arc::new(HttpDomain { certificate, ..HttpDomain::default() }),
            )
        };
        HttpTable { domains: sizes.into_iter().map(domain).collect(), ..HttpTable::default() }
    }

    fn any_table() -> impl Strategy<Value = HttpTable> {
        let sizes = prop::collection::btree_map(0..8u16, prop::sample::select(vec![1, 2, PART_BYTES]), 0..6);
        (sizes, any::<Option<u16>>()).prop_map(|(sizes, http_port)| HttpTable { http_port, ..table(sizes) })
    }

    #[test]
    fn large_table_has_small_parts_and_a_change_only_contains_its_domain() {
        let large = |count| table((0..count).map(|name| (name, 10 << 10)));
        let sizes = large(2_000).parts_since(None).iter().map(encoded_bytes).max();
        assert!(sizes < Some(2 * PART_BYTES), "{sizes:?}");
        let parts = large(2_000).parts_since(Some(&large(1_999)));
        assert_eq!(Vec::from_iter(parts.iter().map(|part| part.changed.domains.len())), [1]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn parts_convert_one_table_to_the_other(before in any_table(), now in any_table(), is_known: bool) {
            let parts = now.parts_since(is_known.then_some(&before));
            let mut received = before.clone();
            let complete = Vec::from_iter(parts.into_iter().filter_map(|part| received.apply(part)));
            prop_assert!(complete == [now]);
        }
    }
}
