//! The routes and certificates with which every node serves HTTP and HTTPS.
//!
//! The leader sends the whole table after each change, encrypted like a secret. Nodes keep it only in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::assignment::hash_words;
use super::codec::is_default;
use crate::object::http::DomainChallenge;
use crate::object::sensitive::Sensitive;
use crate::object::{Cidr, NodeId, ServiceId};

/// Port of the tasks if neither a setting nor the image selects one.
pub const ROUTE_PORT_DEFAULT: u16 = 80;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpTable {
    /// `None` while nodes must not listen for this protocol.
    pub http_port: Option<u16>,
    pub https_port: Option<u16>,
    pub trusted_proxies: Vec<Cidr>,
    /// Of the routes of a domain, the first one that matches applies.
    pub routes: Vec<HttpRoute>,
    /// The certificate chain and the private key of each domain, in PEM format.
    pub certificates: BTreeMap<String, Sensitive>,
    /// The domains that get their certificates from an ACME server, with the challenge that is in progress.
    pub challenges: BTreeMap<String, Option<DomainChallenge>>,
    /// The nodes whose health path fails, so that load balancers avoid them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drained: BTreeSet<NodeId>,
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
    pub fn services(&self) -> BTreeSet<ServiceId> {
        self.routes.iter().map(|route| route.service).collect()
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
