//! The labels that control how the mesh handles connections to a service.
//!
//! The suffix of `swarm.host-ip` is a published port. The suffix of the other labels is a port of the tasks.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::PerPort;
use super::table::{Label, LabelReader, LabelledObject};
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel};
use crate::wire::codec::is_default;

pub const PROXY_PROTOCOL_LABEL: &str = "swarm.proxy-protocol";
pub const BALANCE_LABEL: &str = "swarm.balance";
pub const AFFINITY_LABEL: &str = "swarm.affinity";
pub const ACCEPT_PROXY_LABEL: &str = "swarm.accept-proxy";
pub const EXCLUDE_FAILING_LABEL: &str = "swarm.exclude-failing";
pub const HOST_IP_LABEL: &str = "swarm.host-ip";

pub(super) const LABELS: &[Label] = &[
    Label {
        name: BALANCE_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "any or local",
        help: "selects the tasks that receive connections: on any node, or preferably on the same node",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.connections.balance.set(port, text.parse().ok())
        }),
    },
    Label {
        name: AFFINITY_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "none or client",
        help: "sends all connections of a client to the same task",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.connections.affinity.set(port, text.parse().ok())
        }),
    },
    Label {
        name: EXCLUDE_FAILING_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "true or false",
        help: "pauses the traffic to tasks that fail much more often than the others (default: true)",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.connections.excludes_failing.set(port, text.parse().ok())
        }),
    },
    Label {
        name: HOST_IP_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "an IP address of the nodes, such as 127.0.0.1",
        help: "publishes ports on a single IP address of each node",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.connections.host_ip.set(port, text.parse().ok())
        }),
    },
    Label {
        name: ACCEPT_PROXY_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "true or false",
        help: "accepts the PROXY protocol from a load balancer in front of published ports",
        read: LabelReader::ByPort(|policy, port, text| {
            policy.connections.accepts_proxy.set(port, text.parse().ok())
        }),
    },
    Label {
        name: PROXY_PROTOCOL_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "v1 or v2",
        help: "sends the address of the client to tasks with the PROXY protocol",
        read: LabelReader::ByPort(|policy, port, text| policy.proxy_protocol.set(port, text.parse().ok())),
    },
];

/// The settings that every node needs to forward connections to a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionLabels {
    #[serde(default, skip_serializing_if = "is_default")]
    balance: PerPort<Balance>,
    #[serde(default, skip_serializing_if = "is_default")]
    affinity: PerPort<Affinity>,
    #[serde(default, skip_serializing_if = "is_default")]
    accepts_proxy: PerPort<bool>,
    #[serde(default, skip_serializing_if = "is_default")]
    host_ip: PerPort<IpAddr>,
    #[serde(default, skip_serializing_if = "is_default")]
    excludes_failing: PerPort<bool>,
}

/// Version of the PROXY protocol, which transmits the address of the client to a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProxyProtocol {
    V1,
    V2,
}

/// How the routing mesh selects the task for a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Balance {
    /// The mesh picks two serving tasks at random, and uses the less busy one.
    #[default]
    Any,
    /// The mesh prefers tasks on the node to which the client has connected. It uses tasks on other nodes if there are
    /// none.
    Local,
}

/// Whether connections of the same client go to the same task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Affinity {
    #[default]
    None,
    /// Sends all connections from one client address to the same task. A new task takes over some clients of the other
    /// tasks. If a task stops, only its own clients get another task.
    Client,
}

words!(ProxyProtocol, "PROXY protocol version", "v1 or v2", V1 = "v1", V2 = "v2");
words!(Balance, "balance mode", "any or local", Any = "any", Local = "local");
words!(Affinity, "affinity mode", "none or client", None = "none", Client = "client");

/// How connections to one port of a service are handled, according to the labels of the service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionPolicy {
    pub balance: Balance,
    pub affinity: Affinity,
    /// `true` if clients connect through a load balancer that starts each connection with a PROXY protocol header,
    /// which contains the address of the client.
    pub accepts_proxy: bool,
}

impl ConnectionLabels {
    pub fn for_port(&self, target: u16) -> ConnectionPolicy {
        ConnectionPolicy {
            balance: self.balance.get(target).copied().unwrap_or_default(),
            affinity: self.affinity.get(target).copied().unwrap_or_default(),
            accepts_proxy: self.accepts_proxy.get(target).copied().unwrap_or_default(),
        }
    }

    /// Returns `true` if nodes may exclude failing tasks from the traffic to this port. Each node decides alone, so an
    /// exclusion would break client affinity, which needs the same choice on all nodes.
    pub fn excludes_failing(&self, target: u16) -> bool {
        self.excludes_failing.get(target) != Some(&false) && self.for_port(target).affinity == Affinity::None
    }

    /// Returns the only IP address on which nodes listen for a published port. `None` means all addresses of the node.
    pub fn host_ip(&self, published: u16) -> Option<IpAddr> {
        self.host_ip.get(published).copied().filter(|address| !address.is_unspecified())
    }

    /// Returns the ports in the suffixes of the labels `swarm.host-ip.PORT`.
    pub fn host_ip_ports(&self) -> impl Iterator<Item = u16> {
        self.host_ip.ports()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::Labels;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn port_label_has_priority_over_general_label() {
        let labels = labels(&[
            ("swarm.balance", "local"),
            ("swarm.balance.443", "any"),
            ("swarm.affinity.443", "client"),
            ("swarm.accept-proxy", "true"),
            ("swarm.host-ip.8080", "127.0.0.1"),
            ("swarm.host-ip.8081", "0.0.0.0"),
        ]);
        let settings = &labels.policy().connections;
        let policy = |balance, affinity| ConnectionPolicy { balance, affinity, accepts_proxy: true };
        assert_eq!(settings.for_port(80), policy(Balance::Local, Affinity::None));
        assert_eq!(settings.for_port(443), policy(Balance::Any, Affinity::Client));
        assert_eq!(ConnectionLabels::default().for_port(80), ConnectionPolicy::default());
        assert_eq!(settings.host_ip(8080), Some([127, 0, 0, 1].into()));
        assert_eq!((settings.host_ip(8081), settings.host_ip(80)), (None, None), "all addresses");
    }

    #[test]
    fn other_labels_are_not_sent_to_all_nodes() {
        let others =
            [("swarm.proxy-protocol", "v1"), ("swarm.balanced", "local"), ("a.swarm.balance", "local")];
        assert_eq!(labels(&others).policy().connections, ConnectionLabels::default());
    }

    #[test]
    fn proxy_protocol_is_selected_for_each_port() {
        let version = |pairs: &[_], port| labels(pairs).policy().proxy_protocol.get(port).copied();
        let both = [("swarm.proxy-protocol", "v1"), ("swarm.proxy-protocol.443", "v2")];
        assert_eq!(
            (version(&both, 80), version(&both, 443)),
            (Some(ProxyProtocol::V1), Some(ProxyProtocol::V2))
        );
        assert_eq!(version(&both[1..], 80), None);
        assert_eq!(version(&[("swarm.proxy-protocol", "v3")], 80), None);
    }
}
