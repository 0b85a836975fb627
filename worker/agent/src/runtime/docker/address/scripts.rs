//! Creates the commands for `ip` and the rules for `nft` that give a container its cluster addresses.
//!
//! Pure. Both apply inside the container's network namespace. Isolation does not depend on them: the node identifies a
//! container by its bridge address, whatever the container does in its namespace.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use model::object::Cidr;
use model::object::container_networks::ENGINE_DNS;
use serde::Deserialize;
use traffic::caller;
use traffic::dns::ENGINE_RELAY_PORT;

use crate::machine::nft;
use crate::runtime::ClusterAddress;

/// The connection of a container to the node's bridge, as the engine has configured it.
#[derive(Debug, PartialEq, Eq)]
pub struct BridgeLink {
    pub address: Ipv4Addr,
    pub interface: String,
    prefix_length: u8,
    gateway: Ipv4Addr,
    /// `false` if the default route leads through another network of the engine.
    is_default: bool,
    /// Cluster addresses that the container already has.
    pub added: Vec<Ipv4Addr>,
}

/// A route in the output of `ip -json route`.
#[derive(Deserialize)]
struct ListedRoute {
    dst: String,
    dev: Option<String>,
    gateway: Option<Ipv4Addr>,
    prefsrc: Option<Ipv4Addr>,
}

impl BridgeLink {
    /// Parses the output of `ip -json route`. Returns `None` if the routes do not belong to a container behind
    /// `gateway`, so that the network of the node itself is never changed.
    pub fn parse(routes: &str, gateway: Ipv4Addr) -> Option<Self> {
        let routes: Vec<ListedRoute> = serde_json::from_str(routes).ok()?;
        let through_node = || routes.iter().filter(|route| route.gateway == Some(gateway));
        let is_default = through_node().any(|route| route.dst == "default");
        let added = BTreeSet::from_iter(through_node().filter_map(|route| route.prefsrc));
        routes.into_iter().filter(|route| route.gateway.is_none()).find_map(|route| {
            let subnet = route.dst.parse::<Cidr>().ok().filter(|subnet| subnet.contains(gateway.into()))?;
            // Validate the interface name: a container with `NET_ADMIN` can choose it, and it becomes part of scripts
            // that root runs.
            let interface = route.dev.filter(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric()))?;
            let address = route.prefsrc.filter(|own| *own != gateway && subnet.contains((*own).into()))?;
            let added = added.iter().copied().filter(|other| *other != address).collect();
            Some(Self { address, interface, prefix_length: subnet.length(), gateway, is_default, added })
        })
    }

    /// Returns the addresses of networks that the container has left.
    pub fn outdated(&self, wanted: &[ClusterAddress]) -> impl Iterator<Item = Ipv4Addr> {
        self.added.iter().copied().filter(|added| wanted.iter().all(|own| own.address != *added))
    }

    pub fn has_exactly(&self, wanted: &[ClusterAddress]) -> bool {
        self.added.len() == wanted.len() && self.outdated(wanted).next().is_none()
    }
}

/// Returns the commands that add the addresses, make them the source of the container's connections, and remove earlier ones.
pub fn commands(link: &BridgeLink, addresses: &[ClusterAddress]) -> String {
    let BridgeLink { address: bridge, interface, prefix_length, gateway, is_default, .. } = link;
    let mut lines = Vec::new();
    for ClusterAddress { address, subnets } in addresses {
        let length =
            subnets.iter().find(|subnet| subnet.contains((*address).into())).map_or(32, Cidr::length);
        lines.push(format!("address replace {address}/{length} dev {interface} noprefixroute"));
    }
    // A UDP socket without an address responds from the source of the route. This must be the address to which
    // `rules` has translated the request.
    let source = addresses.first().map_or(*bridge, |first| first.address);
    lines.push(format!("route replace {gateway} dev {interface} src {source}"));
    if *is_default {
        lines.push(format!("route replace default via {gateway} dev {interface} src {source}"));
    }
    // The kernel also removes the routes of an address.
    lines.extend(
        link.outdated(addresses).map(|address| format!("address flush dev {interface} to {address}")),
    );
    if !addresses.is_empty() {
        // Many programs use the first address of the interface, so move the bridge address to the end.
        lines.push(format!("address delete {bridge}/{prefix_length} dev {interface}"));
        lines.push(format!("address add {bridge}/{prefix_length} broadcast + dev {interface}"));
        // The default route changes when a user connects the container to another network of the engine.
        lines.push(format!("route replace {} via {gateway} dev {interface} src {source}", caller::ALIASES));
    }
    for (subnet, _, address) in subnets(addresses) {
        lines.push(format!("route replace {subnet} via {gateway} dev {interface} src {address}"));
    }
    lines.join("\n") + "\n"
}

/// Returns the command that sends DNS queries directly to the node. The engine's DNS server would resolve the hostnames of
/// all containers on the bridge, also of other stacks and networks.
///
/// The command gives the queries the bridge address as their source, and `direct_dns_rules` redirects such queries.
pub fn direct_dns_command(link: &BridgeLink) -> String {
    format!("route replace local {ENGINE_DNS} dev lo table local src {}\n", link.address)
}

/// Returns the chains for the table of `rules` that redirect DNS queries to the node, and drop those that bypass it.
pub fn direct_dns_rules(BridgeLink { address, gateway, .. }: &BridgeLink) -> String {
    format!(
        "table ip swarm {{
chain to_node_dns {{ type nat hook output priority -110;
ip saddr {address} ip daddr {ENGINE_DNS} meta l4proto {{ tcp, udp }} th dport 53 dnat to {gateway}
}}
chain no_engine_dns {{ type filter hook output priority 0;
ip daddr {ENGINE_DNS} drop
}}
}}
"
    )
}

/// Returns a chain for the table of `rules` that passes the node's DNS queries to the engine's server, which has these ports.
pub fn dns_relay_rules(link: &BridgeLink, [udp, tcp]: [u16; 2]) -> String {
    let BridgeLink { address, gateway, .. } = link;
    let of_node = format!("ip saddr {gateway} ip daddr {address}");
    format!(
        "table ip swarm {{
chain to_engine_dns {{ type nat hook prerouting priority -95;
{of_node} udp dport {ENGINE_RELAY_PORT} dnat to {ENGINE_DNS}:{udp}
{of_node} tcp dport {ENGINE_RELAY_PORT} dnat to {ENGINE_DNS}:{tcp}
}}
}}
"
    )
}

/// Returns the rules that translate between the cluster addresses and the addresses that the node uses. `late_responses` is
/// the result of `nft::late_responses`.
pub fn rules(link: &BridgeLink, addresses: &[ClusterAddress], late_responses: Option<&str>) -> String {
    let BridgeLink { address: bridge, interface, .. } = link;
    let delete = nft::delete_table("ip", "swarm");
    if addresses.is_empty() {
        return delete;
    }
    // Translates the destination to `address` if a socket listens there. `socket` only searches for the destination of
    // the packet, so the rule sets it first. A later rule restores the destination.
    let try_address = |address: Ipv4Addr| {
        format!(
            "ip daddr set {address} fib daddr type local socket transparent {{ 0, 1 }} dnat to {address}\n"
        )
    };
    let mut listeners = String::new();
    let mut callers = String::new();
    // The kernel keeps the translation of the first datagram of a flow, even if nothing listens yet. Such a flow gets the address
    // from which a later server responds.
    let mut future_listeners = String::new();
    for (subnet, base, address) in subnets(addresses) {
        let aliases = format!("{}/{}", caller::alias(base), subnet.length().max(8));
        let first_byte = base.octets()[0];
        listeners += &format!("ip saddr {aliases} {}", try_address(address));
        future_listeners += &format!("ip saddr {aliases} meta l4proto udp dnat to {address}\n");
        callers += &format!("ip saddr {aliases} snat to ip saddr & 0.255.255.255 | {first_byte}.0.0.0\n");
    }
    listeners.extend(addresses.iter().map(|own| try_address(own.address)));
    future_listeners
        .extend(addresses.first().map(|own| format!("meta l4proto udp dnat to {}\n", own.address)));
    let timeouts = late_responses.map_or_else(String::new, |definition| {
        let rule = r#"ct state new meta l4proto udp udp dport != 53 ct timeout set "late_responses""#;
        let chain =
            |hook| format!("chain {hook}_udp {{ type filter hook {hook} priority -150;\n{rule}\n}}\n");
        format!("{definition}\n{}{}", chain("prerouting"), chain("output"))
    });
    let own = addresses.iter().map(|own| own.address.to_string()).collect::<Vec<_>>().join(", ");
    format!(
        r#"{delete}table ip swarm {{
{timeouts}chain to_listener {{ type nat hook prerouting priority -90;
ip daddr != {bridge} accept
meta l4proto != {{ tcp, udp }} accept
{listeners}ip daddr set {bridge}
socket transparent {{ 0, 1 }} accept
{future_listeners}}}
chain from_caller {{ type nat hook input priority 90;
{callers}}}
chain to_node {{ type nat hook postrouting priority 90;
oifname "{interface}" ip saddr {{ {own} }} snat to {bridge}
}}
chain untranslated {{ type filter hook postrouting priority 110;
oifname "{interface}" ip saddr {{ {own} }} drop
}}
}}
"#
    )
}

/// Returns each IPv4 subnet with its first address, and with the container's address on its network.
fn subnets(addresses: &[ClusterAddress]) -> impl Iterator<Item = (Cidr, Ipv4Addr, Ipv4Addr)> {
    addresses.iter().flat_map(|own| {
        own.subnets.iter().filter_map(|subnet| match subnet.base() {
            IpAddr::V4(base) => Some((*subnet, base, own.address)),
            IpAddr::V6(_) => None,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_container_behind_the_bridge_is_configured() {
        let gateway = Ipv4Addr::new(172, 18, 0, 1);
        #[rustfmt::skip]
        let cases = [ // default gateway, interface, own address, whether the routes are accepted
            ("172.18.0.1",  "eth0",    "172.18.0.2", true),
            ("172.19.0.1",  "eth1",    "172.18.0.2", true), // also on another network of the engine
            ("192.168.1.1", "sw0",     "172.18.0.1", false), // the node
            ("172.18.0.1",  "a;flush", "172.18.0.2", false),
        ];
        for (default, interface, own, is_accepted) in cases {
            let routes = serde_json::json!([
                { "dst": "default", "gateway": default, "dev": interface },
                { "dst": "172.18.0.0/16", "dev": interface, "prefsrc": own },
            ]);
            let address = own.parse().unwrap();
            let is_default = default == "172.18.0.1";
            let interface = interface.into();
            let link =
                BridgeLink { address, interface, prefix_length: 16, gateway, is_default, added: Vec::new() };
            assert_eq!(
                BridgeLink::parse(&routes.to_string(), gateway),
                is_accepted.then_some(link),
                "{routes}"
            );
        }
    }
}
