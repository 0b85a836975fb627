//! Labels of a health check that the daemon runs itself.
//!
//! Not here: its interval, timeout and retries, which are those of `HealthCheck` in the spec.

use super::table::{Label, LabelReader, LabelledObject, set};
use crate::object::container::ReadyProbe;
use crate::object::{AccessRole, FeatureLevel};

pub const HEALTH_HTTP_LABEL: &str = "swarm.health.http";
pub const HEALTH_TCP_LABEL: &str = "swarm.health.tcp";

pub(super) const LABELS: &[Label] = &[
    Label {
        name: HEALTH_HTTP_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a port and a path, such as 80/health",
        help: "checks the health of each task with an HTTP request instead of a command",
        read: LabelReader::Whole(|policy, text| set(&mut policy.health.http, http_probe(text))),
    },
    Label {
        name: HEALTH_TCP_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a port, such as 5432",
        help: "checks the health of each task with a TCP connection instead of a command",
        read: LabelReader::Whole(|policy, text| set(&mut policy.health.tcp, tcp_probe(text))),
    },
];

#[derive(Debug, Default)]
pub struct HealthLabels {
    pub(super) http: Option<ReadyProbe>,
    pub(super) tcp: Option<ReadyProbe>,
}

impl HealthLabels {
    /// Returns the check that replaces the health command of the spec and of the image.
    pub fn probe(&self) -> Option<&ReadyProbe> {
        self.http.as_ref().or(self.tcp.as_ref())
    }
}

pub(super) fn http_probe(text: &str) -> Option<ReadyProbe> {
    let (number, path) = text.split_once('/').unwrap_or((text, ""));
    let is_path = path.bytes().all(|byte| byte.is_ascii_graphic());
    is_path.then_some(ReadyProbe::Http { port: port(number)?, path: format!("/{path}") })
}

pub(super) fn tcp_probe(text: &str) -> Option<ReadyProbe> {
    port(text).map(|port| ReadyProbe::Tcp { port })
}

fn port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_check_has_a_port_and_a_path() {
        let http = |port, path: &str| Some(ReadyProbe::Http { port, path: path.into() });
        #[rustfmt::skip]
        let cases = [
            ("80",          http(80, "/")),
            ("8080/a/b?c",  http(8080, "/a/b?c")),
            ("/health",     None),
            ("0/health",    None),
            ("80/a\r\nX: y", None),
        ];
        for (text, expected) in cases {
            assert_eq!(http_probe(text), expected, "{text}");
        }
    }
}
