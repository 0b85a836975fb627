//! Rules before and after all firewalls, which record how far the packets of the probe get. Pure.
//!
//! The last rules drop each packet or its response, so that no task sees a connection or a datagram.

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

#[derive(Clone, Copy, Debug)]
pub enum PacketStage {
    /// The packet has reached the rules for input.
    Routed,
    Passed,
    /// The kernel has created a response.
    Answered,
    /// A packet to the probe has passed the rules for output.
    Left,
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
pub fn rules(probe: Ipv4Addr) -> String {
    let mut rules = String::new();
    for stage in [Routed, Passed, Answered, Left] {
        for protocol in ["tcp", "udp"] {
            rules += &format!("set {stage:?}_{protocol} {{ type inet_service; flags dynamic; }}\n");
        }
    }
    #[rustfmt::skip]
    let chains = [ // stage, hook, priority, field with the address of the probe, protocol, port, verdict
        (Routed,   "input",       FIRST, "saddr", "udp", "th dport",     "accept"),
        (Passed,   "input",       LAST,  "saddr", "tcp", "th dport",     "accept"),
        (Passed,   "input",       LAST,  "saddr", "udp", "th dport",     "drop"),
        (Passed,   "forward",     LAST,  "saddr", "tcp", FORWARDED_PORT, "drop"),
        (Passed,   "forward",     LAST,  "saddr", "udp", FORWARDED_PORT, "drop"),
        (Answered, "output",      FIRST, "daddr", "tcp", "th sport",     "accept"),
        (Left,     "postrouting", LAST,  "daddr", "tcp", "th sport",     "drop"),
        (Left,     "postrouting", LAST,  "daddr", "udp", "th dport",     "drop"),
    ];
    for (stage, hook, priority, field, protocol, port, verdict) in chains {
        rules += &format!(
            "chain {stage:?}_{hook}_{protocol} {{ type filter hook {hook} priority {priority};\n\
             ip {field} {probe} meta l4proto {protocol} add @{stage:?}_{protocol} {{ {port} }} {verdict}\n}}\n"
        );
    }
    rules
}
