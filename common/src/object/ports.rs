//! Published ports of a service, and the labels that control how connections to them are handled.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::scaling::{SCALE_LABEL, WAKE_LABEL};
use super::words::words;

/// How clients can reach a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSpec {
    pub mode: EndpointMode,
    pub ports: Vec<PortConfig>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EndpointMode {
    #[default]
    Vip,
    Dnsrr,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortConfig {
    pub name: String,
    pub protocol: PortProtocol,
    /// Port on which the task listens.
    pub target: u16,
    /// Port to which clients connect. 0 means that any free port is assigned.
    pub published: u16,
    pub mode: PublishMode,
}

impl PortConfig {
    pub fn is_ingress_tcp(&self) -> bool {
        (self.mode, self.protocol) == (PublishMode::Ingress, PortProtocol::Tcp)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PortProtocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PublishMode {
    /// Publishes the port on every node. The routing mesh forwards connections to a task.
    #[default]
    Ingress,
    /// Publishes the port only on the node that runs the task.
    Host,
}

words!(EndpointMode, "endpoint mode", "vip or dnsrr", Vip = "vip", Dnsrr = "dnsrr");
words!(PortProtocol, "protocol", "tcp, udp or sctp", Tcp = "tcp", Udp = "udp", Sctp = "sctp");
words!(PublishMode, "publish mode", "ingress or host", Ingress = "ingress", Host = "host");

/// Service label with the version of the PROXY protocol for connections to tasks. It applies to all ports or, with the
/// suffix `.<target port>`, to one port.
pub const PROXY_PROTOCOL_LABEL: &str = "swarm.proxy-protocol";
/// Service label that selects which task receives a connection. It applies to all ports or, with the suffix
/// `.<target port>`, to one port.
pub const BALANCE_LABEL: &str = "swarm.balance";
/// Service label that sends all connections of a client to the same task. It applies to all ports or, with the suffix
/// `.<target port>`, to one port.
pub const AFFINITY_LABEL: &str = "swarm.affinity";
/// Service label for ports behind a load balancer that sends the client's address with the PROXY protocol. It applies
/// to all ports or, with the suffix `.<target port>`, to one port.
pub const ACCEPT_PROXY_LABEL: &str = "swarm.accept-proxy";
/// Service label with an IP address, such as `127.0.0.1`. Every node then listens for published ports only on this
/// address. The label applies to all ports or, with the suffix `.<published port>`, to one port.
pub const HOST_IP_LABEL: &str = "swarm.host-ip";

/// Version of the PROXY protocol, which transmits the address of the client to a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProxyProtocol {
    V1,
    V2,
}

/// How the routing mesh selects the task for a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Balance {
    /// The mesh picks two serving tasks at random, and uses the less busy one.
    #[default]
    Any,
    /// The mesh prefers tasks on the node to which the client has connected. It uses tasks on other nodes if there are
    /// none.
    Local,
}

/// Whether connections of the same client go to the same task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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

impl ConnectionPolicy {
    pub fn from_labels(labels: &BTreeMap<String, String>, target: u16) -> Self {
        Self {
            balance: label_value(labels, BALANCE_LABEL, target).unwrap_or_default(),
            affinity: label_value(labels, AFFINITY_LABEL, target).unwrap_or_default(),
            accepts_proxy: label_value(labels, ACCEPT_PROXY_LABEL, target).unwrap_or_default(),
        }
    }
}

/// Returns the only IP address on which nodes listen for a published port. `None` means all addresses of the node.
pub fn host_ip(labels: &BTreeMap<String, String>, published: u16) -> Option<IpAddr> {
    label_value(labels, HOST_IP_LABEL, published).filter(|address: &IpAddr| !address.is_unspecified())
}

/// Returns the value of a label for one port: from the label with the port number, or else from the label for all
/// ports. Ignores an invalid value, because `check_labels` has already rejected it.
pub fn label_value<T: FromStr>(labels: &BTreeMap<String, String>, name: &str, port: u16) -> Option<T> {
    labels.get(&format!("{name}.{port}")).or_else(|| labels.get(name))?.parse().ok()
}

/// Returns `true` if all nodes need this label to forward connections to the service. `PROXY_PROTOCOL_LABEL` is only
/// needed by the nodes that run its tasks.
pub fn is_connection_label(label: &str) -> bool {
    [SCALE_LABEL, WAKE_LABEL].contains(&label)
        || [BALANCE_LABEL, AFFINITY_LABEL, ACCEPT_PROXY_LABEL, HOST_IP_LABEL]
            .iter()
            .any(|name| port_suffix(label, name).is_some())
}

/// Returns the suffix of a label for one port, such as `80` for `swarm.balance.80`. Returns `Some(None)` if the label
/// has no suffix, and `None` if its name is not `name`.
pub(super) fn port_suffix<'a>(label: &'a str, name: &str) -> Option<Option<&'a str>> {
    let rest = label.strip_prefix(name)?;
    if rest.is_empty() { Some(None) } else { rest.strip_prefix('.').map(Some) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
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
        let (balance, affinity, accepts_proxy) = (Balance::Local, Affinity::None, true);
        assert_eq!(
            ConnectionPolicy::from_labels(&labels, 80),
            ConnectionPolicy { balance, affinity, accepts_proxy }
        );
        let (balance, affinity) = (Balance::Any, Affinity::Client);
        assert_eq!(
            ConnectionPolicy::from_labels(&labels, 443),
            ConnectionPolicy { balance, affinity, accepts_proxy }
        );
        assert_eq!(ConnectionPolicy::from_labels(&BTreeMap::new(), 80), ConnectionPolicy::default());
        assert_eq!(host_ip(&labels, 8080), Some([127, 0, 0, 1].into()));
        assert_eq!((host_ip(&labels, 8081), host_ip(&labels, 80)), (None, None), "all addresses");
        assert!(labels.keys().all(|label| is_connection_label(label)));
        for other in ["swarm.proxy-protocol", "swarm.balanced", "balance", "com.example.swarm.balance"] {
            assert!(!is_connection_label(other), "{other}");
        }
    }
}
