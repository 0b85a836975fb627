//! Isolates containers at the node's bridge with rules in the kernel's packet filter: from each other, and from everything
//! that is not on a cluster network, such as containers on the engine's other networks.
//!
//! The engine is configured to do the same, but that is not sufficient: an engine that was started with
//! `--iptables=false` silently ignores the setting, and its rules only cover IP, while a container could pretend to be
//! the gateway with ARP messages. The engine also disables its rules for a moment whenever it creates a network.
//!
//! Some kernels cannot match bridges by name (`nft_meta_bridge` is missing). In this case, only the engine's rule
//! isolates the containers from each other.
//!
//! The rules exist as long as the network, not as long as the daemon, because the containers keep running without a
//! daemon.

use crate::machine::iptables::IptablesRule;
use crate::machine::{nft, packet_queue};

/// Creates or replaces the nftables tables `table` with the rules for the containers at the bridge `interface`. The error
/// message is intended for users.
pub async fn apply(table: &str, interface: &str) -> anyhow::Result<()> {
    nft::replace_tables(&rules_for_strangers(table, interface)).await?;
    nft::replace_tables(&rules_for_neighbours(table, interface)).await
}

/// Lets the mesh's connections from and to containers pass a firewall such as ufw. This needs rules in the firewall's own
/// chains, because no other table can prevent a drop. firewalld needs no rule: the engine adds its bridges to a trusted zone.
pub async fn open_firewall(interface: &str) -> anyhow::Result<()> {
    for rule in firewall_rules(interface) {
        rule.ensure().await?;
    }
    Ok(())
}

/// Removes the rules of iptables, including the one with which the mesh checks connections.
pub async fn close_firewall(interface: &str) {
    for rule in firewall_rules(interface).into_iter().chain([packet_queue::rule(interface)]) {
        let _ = rule.delete().await; // a rule has no effect without its interface
    }
}

fn firewall_rules(interface: &str) -> [IptablesRule; 2] {
    let input = format!("--in-interface {interface} --match conntrack --ctstate DNAT --jump ACCEPT");
    let output = format!("--out-interface {interface} --jump ACCEPT");
    [("INPUT", input), ("OUTPUT", output)].map(|(chain, words)| IptablesRule {
        table: "filter",
        chain,
        words,
    })
}

/// Removes the tables `table`, including the one in which the mesh redirects connections of the containers.
pub async fn remove(table: &str) {
    for family in ["ip", "bridge", "inet"] {
        // Ignore errors, because leftover rules have no effect once their network interface is removed.
        let _ = nft::apply(&nft::delete_table(family, table)).await;
    }
}

/// Drops connections that other interfaces forward to the containers, and connections of the containers to the engine's
/// default bridge. Published ports stay reachable in both directions.
fn rules_for_strangers(table: &str, interface: &str) -> String {
    format!(
        "table ip {table} {{\n chain strangers {{ type filter hook forward priority -10; policy accept;\n  \
         oifname \"{interface}\" ct status dnat accept\n  oifname \"{interface}\" ct state new drop\n  \
         iifname \"{interface}\" ct status dnat accept\n  iifname \"{interface}\" oifname \"docker0\" ct state new drop\n }}\n}}\n"
    )
}

/// Drops all packets that the bridge itself forwards, which are only packets between containers. Packets to the node and,
/// through the node, to other networks are not affected.
fn rules_for_neighbours(table: &str, interface: &str) -> String {
    // The usual priority of bridge filters is -200. It must be below 0: a host can pass bridged packets to iptables at
    // priority 0, and these packets skip all later chains.
    format!(
        "table bridge {table} {{\n chain neighbours {{ type filter hook forward priority -200; policy accept;\n  \
         meta ibrname \"{interface}\" drop\n }}\n}}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_traffic_between_containers_is_dropped() {
        let expected = r#"table bridge t {
 chain neighbours { type filter hook forward priority -200; policy accept;
  meta ibrname "sw0" drop
 }
}
"#;
        assert_eq!(rules_for_neighbours("t", "sw0"), expected);
    }

    #[test]
    fn strangers_reach_only_published_ports() {
        let expected = r#"table ip t {
 chain strangers { type filter hook forward priority -10; policy accept;
  oifname "sw0" ct status dnat accept
  oifname "sw0" ct state new drop
  iifname "sw0" ct status dnat accept
  iifname "sw0" oifname "docker0" ct state new drop
 }
}
"#;
        assert_eq!(rules_for_strangers("t", "sw0"), expected);
    }
}
