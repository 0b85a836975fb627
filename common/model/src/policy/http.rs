//! The labels `swarm.http.*`, which route requests for domains to a service.
//!
//! Not here: the routes that result from the labels (`domains` in `manager/control`).

use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

use super::http_syntax::{
    is_route_path, parse_duration, parse_headers, parse_hosts, parse_ranges, parse_secrets, parse_size,
};
use super::table::{Label, LabelReader, LabelledObject, set};
use super::{PerPort, Policy};
use crate::object::words::words;
use crate::object::{AccessRole, Cidr, FeatureLevel};

pub const HTTP_PREFIX: &str = "swarm.http.";

const SWITCH: &str = "true or false";
const HEADERS: &str = "headers such as X-Frame-Options: DENY | Server:";

pub(super) const LABELS: &[Label] = &[
    Label {
        name: "swarm.http.host",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "domains in lower case, such as shop.example.com,*.example.org",
        help: "routes requests for these domains to the service",
        read: LabelReader::ByPort(|policy, port, text| policy.http.hosts.set(port, parse_hosts(text))),
    },
    Label {
        name: "swarm.http.path",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a path such as /api",
        help: "routes only requests below this path",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.http.path.set(port, is_route_path(text).then(|| text.into()))
        }),
    },
    Label {
        name: "swarm.http.port",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a port number",
        help: "selects the port on which the tasks listen",
        read: LabelReader::Whole(|policy, text| set(&mut policy.http.port, text.parse().ok())),
    },
    Label {
        name: "swarm.http.scheme",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "http or h2c",
        help: "selects the protocol of the tasks",
        read: LabelReader::ByPort(|policy, port, text| policy.http.scheme.set(port, text.parse().ok())),
    },
    Label {
        name: "swarm.http.tls",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "auto, off, secret:NAME or secret:CERTIFICATE,KEY",
        help: "selects the source of the certificate",
        read: LabelReader::ByPort(|policy, port, text| policy.http.tls.set(port, TlsSource::parse(text))),
    },
    Label {
        name: "swarm.http.redirect",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: SWITCH,
        help: "redirects HTTP to HTTPS",
        read: LabelReader::ByPort(|policy, port, text| policy.http.redirects.set(port, text.parse().ok())),
    },
    Label {
        name: "swarm.http.strip",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: SWITCH,
        help: "removes the path of the route from requests",
        read: LabelReader::ByPort(|policy, port, text| policy.http.strips_path.set(port, text.parse().ok())),
    },
    Label {
        name: "swarm.http.sticky",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: SWITCH,
        help: "sends all requests of a browser to the same task",
        read: LabelReader::ByPort(|policy, port, text| policy.http.is_sticky.set(port, text.parse().ok())),
    },
    Label {
        name: "swarm.http.auth",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "secret:NAME",
        help: "requires a password from this htpasswd file",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.http.auth_secrets.set(port, parse_secrets(text))
        }),
    },
    Label {
        name: "swarm.http.allow",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "addresses and ranges, such as 10.0.0.0/8,192.0.2.7",
        help: "rejects clients with other addresses",
        read: LabelReader::ByPort(|policy, port, text| policy.http.allowed.set(port, parse_ranges(text))),
    },
    Label {
        name: "swarm.http.rate",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a number of requests per second",
        help: "limits the requests of each client",
        read: LabelReader::ByPort(|policy, port, text| policy.http.rate.set(port, text.parse().ok())),
    },
    Label {
        name: "swarm.http.max-body",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a size, such as 512k or 10m",
        help: "limits the size of requests",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.http.body_bytes_max.set(port, parse_size(text))
        }),
    },
    Label {
        name: "swarm.http.timeout",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a duration, such as 30s or 5m",
        help: "limits the time until a task begins its response",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.http.response_wait.set(port, parse_duration(text))
        }),
    },
    Label {
        name: "swarm.http.request-headers",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: HEADERS,
        help: "sets or removes headers of requests",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.http.request_headers.set(port, parse_headers(text))
        }),
    },
    Label {
        name: "swarm.http.response-headers",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: HEADERS,
        help: "sets or removes headers of responses",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.http.response_headers.set(port, parse_headers(text))
        }),
    },
    Label {
        name: "swarm.http.log",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: SWITCH,
        help: "writes each request to the log of the daemon",
        read: LabelReader::ByPort(|policy, port, text| policy.http.is_logged.set(port, text.parse().ok())),
    },
];

#[derive(Debug, Default)]
pub struct HttpLabels {
    pub hosts: PerPort<Vec<String>>,
    pub path: PerPort<String>,
    pub port: Option<NonZeroU16>,
    pub scheme: PerPort<TaskScheme>,
    pub tls: PerPort<TlsSource>,
    pub redirects: PerPort<bool>,
    pub strips_path: PerPort<bool>,
    pub is_sticky: PerPort<bool>,
    pub auth_secrets: PerPort<Vec<String>>,
    pub allowed: PerPort<Vec<Cidr>>,
    /// Requests per second.
    pub rate: PerPort<NonZeroU32>,
    pub body_bytes_max: PerPort<u64>,
    pub response_wait: PerPort<Duration>,
    pub request_headers: PerPort<Vec<(String, String)>>,
    pub response_headers: PerPort<Vec<(String, String)>>,
    pub is_logged: PerPort<bool>,
}

/// The protocol between a node and a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskScheme {
    Http,
    H2c,
}

words!(TaskScheme, "scheme", "http or h2c", Http = "http", H2c = "h2c");

/// Where the certificate of a route comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsSource {
    Acme,
    Off,
    /// Names of the secrets with the certificate and its key.
    Secrets(Vec<String>),
}

impl TlsSource {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "auto" => Some(Self::Acme),
            "off" => Some(Self::Off),
            _ => parse_secrets(text).map(Self::Secrets),
        }
    }
}

impl Policy {
    pub fn requests_routes(&self) -> bool {
        self.first_label(HTTP_PREFIX).is_some()
    }

    /// Returns the name and the port of each label for routes that has a suffix.
    pub fn route_suffixes(&self) -> impl Iterator<Item = (&'static str, u16)> {
        let of_routes = self.used.iter().filter(|(label, _)| label.name.starts_with(HTTP_PREFIX));
        of_routes.filter_map(|(label, port)| Some((label.name, (*port)?)))
    }
}
