//! Describes what a firewall blocks, with the command that permits it.

use std::net::SocketAddrV4;
use std::path::Path;

use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::ports::PortConfig;
use traffic::table::PublishedPort;

use super::ports::BlockedPacket;

#[derive(Clone, Copy)]
pub enum KnownFirewall {
    Ufw,
    Firewalld,
    Other,
}

impl KnownFirewall {
    pub fn detect() -> Self {
        let ufw = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
        match () {
            () if ufw.lines().any(|line| line == "ENABLED=yes") => Self::Ufw,
            () if Path::new("/run/firewalld").exists() => Self::Firewalld,
            () => Self::Other,
        }
    }

    pub fn unreachable_container(self, port: SocketAddrV4) -> NodeProblem {
        // The text names a range, because each new container has another address.
        let [first, second, ..] = port.ip().octets();
        let range = format!("{first}.{second}.0.0/16");
        let remedy = match self {
            Self::Ufw => format!("Permit them there with `ufw allow out to {range}`"),
            Self::Firewalld | Self::Other => {
                format!("Find the rule there with `nft list ruleset`, and permit all output to {range}")
            }
        };
        let text = format!(
            "the firewall of the node blocks its connections to containers, so their clients fail. {remedy}"
        );
        NodeProblem { kind: NodeProblemKind::ClosedOutput, text }
    }

    /// `of_tasks` are the ports that tasks publish in host mode.
    pub fn closed_port(
        self,
        PublishedPort { protocol, port, .. }: PublishedPort,
        packet: BlockedPacket,
        of_tasks: &[PortConfig],
    ) -> NodeProblem {
        let own = of_tasks.iter().find(|own| (own.protocol, own.published) == (protocol, port));
        let target = own.map_or(port, |own| own.target);
        let remedy = match self {
            Self::Ufw if packet == BlockedPacket::Forwarded => {
                format!("Open it there with `ufw route allow proto {protocol} to any port {target}`")
            }
            _ if packet == BlockedPacket::Forwarded => {
                format!("Find the rule there with `nft list ruleset`, and permit forwarding to port {target} of the container")
            }
            _ if packet == BlockedPacket::Later => {
                "Only the first packet passes. Find the rule there with `nft list ruleset`, and permit established \
                 connections in both directions"
                    .into()
            }
            Self::Ufw => format!("Open it there with `ufw allow {port}/{protocol}`"),
            Self::Firewalld => {
                format!(
                    "Open it there with `firewall-cmd --permanent --add-port={port}/{protocol} && firewall-cmd --reload`"
                )
            }
            Self::Other => "Find the rule there with `nft list ruleset`, and permit the port".into(),
        };
        let text = format!("the firewall of the node blocks the published port {port}/{protocol}. {remedy}");
        NodeProblem { kind: NodeProblemKind::ClosedPort(protocol, port), text }
    }
}
