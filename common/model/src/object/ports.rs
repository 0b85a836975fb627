//! Published ports of a service.
//!
//! Not here: the labels that control how connections to them are handled (`policy::connections`).

use serde::{Deserialize, Serialize};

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
