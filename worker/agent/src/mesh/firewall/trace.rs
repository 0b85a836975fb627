//! Rules before and after all firewalls, which record how far the packets of the probe get. Pure.
//!
//! The last rules drop each datagram and the last packet of each handshake, so that no task sees them.

use std::net::Ipv4Addr;

use serde::Deserialize;
use serde_json::Value;
use traffic::table::PublishedPort;

use self::PacketStage::*;

/// Priorities of the chains that run before and after all firewalls.
const FIRST: i32 = -10_000;
const LAST: i32 = 10_000;
/// The engine translates a port with the mode `host` before it forwards the packet to the container.
const FORWARDED_PORT: &str = "ct original proto-dst";
/// Conditions for the first and the last packet of a handshake. Neither matches a reset.
const FIRST_PACKET: &str = "tcp flags & (syn | rst) == syn";
const LAST_PACKET: &str = "tcp flags & (syn | rst) == 0";

#[derive(Clone, Copy, Debug)]
pub enum PacketStage {
    /// The packet has reached the rules for input.
    Routed,
    /// The packet has reached the rules for forwarding, because a container has the port.
    Forwarded,
    Passed,
    /// The node or a container has created a response.
    Answered,
    /// A packet to the probe has passed the rules for output.
    Left,
    /// The probe has sent the last packet of the handshake.
    Acknowledged,
    /// The last packet of the handshake has passed all rules.
    Established,
}

/// The interface through which the responses to the probe leave.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ResponsePath {
    /// The responses reach the probe, which continues the handshake.
    ProbeLink,
    /// The rules for the interface of the default route apply. The responses are then dropped.
    Uplink,
}

/// The output of `nft --json list table`.
#[derive(Deserialize)]
pub struct PacketTrace {
    nftables: Vec<Value>,
}

impl PacketTrace {
    pub fn reached(&self, stage: PacketStage, port: PublishedPort) -> bool {
        let name = format!("{stage:?}_{}", port.protocol);
        let set = self.nftables.iter().map(|object| &object["set"]).find(|set| set["name"] == name);
        set.and_then(|set| set["elem"].as_array()).is_some_and(|ports| ports.contains(&port.port.into()))
    }
}

/// Returns the rules for packets from the address `probe`, and for their responses.
pub fn rules(probe: Ipv4Addr, path: ResponsePath) -> String {
    let mut rules = String::new();
    for stage in [Routed, Forwarded, Passed, Answered, Left, Acknowledged, Established] {
        for protocol in ["tcp", "udp"] {
            rules += &format!("set {stage:?}_{protocol} {{ type inet_service; flags dynamic; }}\n");
        }
    }
    let response = if path == ResponsePath::Uplink { "drop" } else { "accept" };
    #[rustfmt::skip]
    let chains = [ // stage, hook, priority, field with the address of the probe, protocol, condition, port, verdict
        (Routed,       "input",       FIRST, "saddr", "udp", "",           "th dport",     "accept"),
        (Forwarded,    "forward",     FIRST, "saddr", "tcp", FIRST_PACKET, FORWARDED_PORT, "accept"),
        (Forwarded,    "forward",     FIRST, "saddr", "udp", "",           FORWARDED_PORT, "accept"),
        (Passed,       "input",       LAST,  "saddr", "tcp", FIRST_PACKET, "th dport",     "accept"),
        (Passed,       "input",       LAST,  "saddr", "udp", "",           "th dport",     "drop"),
        (Passed,       "forward",     LAST,  "saddr", "tcp", FIRST_PACKET, FORWARDED_PORT, "accept"),
        (Passed,       "forward",     LAST,  "saddr", "udp", "",           FORWARDED_PORT, "drop"),
        (Answered,     "output",      FIRST, "daddr", "tcp", "",           "th sport",     "accept"),
        (Answered,     "output",      FIRST, "daddr", "udp", "",           "th sport",     "accept"),
        (Answered,     "forward",     FIRST, "daddr", "tcp", "",           FORWARDED_PORT, "accept"),
        (Left,         "postrouting", LAST,  "daddr", "tcp", "",           "th sport",     response),
        (Left,         "postrouting", LAST,  "daddr", "udp", "",           "th sport",     "drop"),
        (Acknowledged, "prerouting",  FIRST, "saddr", "tcp", LAST_PACKET,  "th dport",     "accept"),
        (Established,  "input",       LAST,  "saddr", "tcp", LAST_PACKET,  "th dport",     "drop"),
        (Established,  "forward",     LAST,  "saddr", "tcp", LAST_PACKET,  FORWARDED_PORT, "drop"),
    ];
    for (stage, hook, priority, field, protocol, condition, port, verdict) in chains {
        rules += &format!(
            "chain {stage:?}_{hook}_{protocol} {{ type filter hook {hook} priority {priority};\n\
             ip {field} {probe} meta l4proto {protocol} {condition} add @{stage:?}_{protocol} {{ {port} }} {verdict}\n}}\n"
        );
    }
    rules
}
