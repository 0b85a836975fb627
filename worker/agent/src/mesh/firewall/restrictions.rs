//! Finds the firewall rules that block the probe on purpose: allow-lists and rate limits of a port.
//!
//! A rule that opens all ports for an address does not count, because it usually admits the other nodes, and not the
//! clients. The probe must never use the address of an admitted client: a rate limit would then lock this client out.

use std::net::Ipv4Addr;

use model::object::ports::PortProtocol;
use tokio::process::Command;
use traffic::table::PublishedPort;

use crate::machine::program;

/// Keywords of `nft` and of `iptables`.
const PORT_KEYS: [&str; 5] = ["dport", "proto-dst", "--dport", "--dports", "--ctorigdstport"];
const SOURCE_KEYS: [&str; 3] = ["saddr", "-s", "--src-range"];
const SET_KEYS: [&str; 1] = ["--match-set"];
const INTERFACE_KEYS: [&str; 3] = ["iif", "iifname", "-i"];
const JUMP_KEYS: [&str; 4] = ["jump", "goto", "-j", "-g"];
const NAT_KEYS: [&str; 4] = ["masquerade", "snat", "dnat", "redirect"];
const LIMIT_KEYS: [&str; 3] = ["limit", "hashlimit", "--hitcount"];

pub struct FirewallRules<'a> {
    rules: Vec<FirewallRule<'a>>,
    /// Returns `true` for an existing interface on which the probe does not arrive, such as that of a VPN.
    is_other_interface: &'a dyn Fn(&str) -> bool,
}

struct FirewallRule<'a> {
    chain: &'a str,
    words: Vec<&'a str>,
}

/// Returns the rules of both programs, one in each line. A node may lack `iptables`.
pub async fn read_rules() -> String {
    let iptables = program::run(&mut Command::new("iptables-save"), "iptables", "").await;
    let nft = program::run(Command::new("nft").args(["--terse", "list", "ruleset"]), "nftables", "").await;
    iptables.unwrap_or_default() + &nft.unwrap_or_default()
}

impl<'a> FirewallRules<'a> {
    pub fn parse(text: &'a str, is_other_interface: &'a dyn Fn(&str) -> bool) -> Self {
        let mut rules = Vec::new();
        let mut chain = "";
        for line in text.lines() {
            let words =
                Vec::from_iter(line.split([' ', '\t', ',', '"', '{', '}']).filter(|word| !word.is_empty()));
            if let ["chain" | "-A", name, ..] = words[..] {
                chain = name;
            }
            rules.push(FirewallRule { chain, words });
        }
        Self { rules, is_other_interface }
    }

    pub fn restrict(&self, port: PublishedPort) -> bool {
        let of_port = || self.rules.iter().filter(|rule| rule.names(port));
        // The chain `DOCKER-USER` sees a port with the mode `host` after its translation.
        let translated =
            of_port().find_map(|rule| rule.value(&["--to-destination"])?.rsplit_once(':')?.1.parse().ok());
        let of_container = self.rules.iter().filter(|rule| {
            let Some(translated) = translated.filter(|_| rule.chain == "DOCKER-USER") else { return false };
            rule.names(PublishedPort { port: translated, ..port }) || rule.blocks() && !rule.has(&PORT_KEYS)
        });
        // No packet reaches the later rules of these chains.
        let mut closed_chains = Vec::new();
        of_port().chain(of_container).any(|rule| {
            closed_chains.extend(rule.blocks_all_clients().then_some(rule.chain));
            !closed_chains.contains(&rule.chain) && self.is_restriction(rule)
        })
    }

    /// Returns `true` if a rule of an admin blocks all packets to link-local addresses, usually to protect the metadata
    /// service of a cloud. Such a rule also drops the responses to the probe.
    pub fn block_link_local(&self) -> bool {
        let is_of_admin = |rule: &&FirewallRule<'_>| rule.chain != "metadata";
        self.rules.iter().filter(is_of_admin).any(|rule| rule.blocks() && rule.has(&["169.254.0.0/16"]))
    }

    /// The condition can also be in the chain to which the rule jumps, or in the jump to the chain of the rule.
    fn is_restriction(&self, rule: &FirewallRule<'_>) -> bool {
        let target = rule.value(&JUMP_KEYS);
        let is_linked = |other: &&FirewallRule<'_>| {
            target == Some(other.chain)
                || rule.has(&["accept"]) && other.value(&JUMP_KEYS) == Some(rule.chain)
        };
        // The engine adds several rules for the port of a container, some of them with a source address.
        let is_of_engine = rule.chain == "DOCKER" || rule.has(&NAT_KEYS);
        !is_of_engine
            && [rule]
                .into_iter()
                .chain(self.rules.iter().filter(is_linked))
                .any(|rule| self.admits_some(rule))
    }

    fn admits_some(&self, rule: &FirewallRule<'_>) -> bool {
        let is_client = |source: &str| {
            let first = source.split(['/', '-']).next().unwrap_or_default().parse::<Ipv4Addr>();
            source.starts_with('@') || first.is_ok_and(|first| !first.is_loopback())
        };
        rule.has(&LIMIT_KEYS) && !rule.has(&["log"])
            || rule.admitted(&SOURCE_KEYS).is_some_and(is_client)
            || rule.admitted(&SET_KEYS).is_some()
            || rule.has(&SOURCE_KEYS) && rule.has(&["."]) && !rule.blocks()
            || rule.admitted(&INTERFACE_KEYS).is_some_and(self.is_other_interface)
    }
}

impl<'a> FirewallRule<'a> {
    fn has(&self, keys: &[&str]) -> bool {
        self.words.iter().any(|word| keys.iter().any(|key| key.eq_ignore_ascii_case(word)))
    }

    fn value(&self, keys: &[&str]) -> Option<&'a str> {
        self.words.iter().skip_while(|word| !keys.contains(word)).nth(1).copied()
    }

    fn blocks(&self) -> bool {
        self.has(&["drop", "reject"])
    }

    fn blocks_all_clients(&self) -> bool {
        self.blocks() && !self.has(&[&SOURCE_KEYS[..], &SET_KEYS, &INTERFACE_KEYS, &LIMIT_KEYS].concat())
    }

    fn names(&self, PublishedPort { protocol, port, .. }: PublishedPort) -> bool {
        let [own, other] = if protocol == PortProtocol::Udp { ["udp", "tcp"] } else { ["tcp", "udp"] };
        let values = self.words.iter().skip_while(|word| !PORT_KEYS.contains(word)).skip(1);
        // `--terse` hides the content of a named set, so such a set can contain any port.
        let is_in_set = values.clone().next().is_some_and(|word| word.starts_with('@'));
        // A concatenation, such as `ip saddr . tcp dport`, has addresses between the ports.
        let is_part =
            |word: &&&str| self.has(&["."]) && (word.contains('.') || ["ip", "saddr"].contains(word));
        let mut ranges = values.filter(|word| !is_part(word)).map_while(|word| {
            let (first, last) = word.split_once(['-', ':']).unwrap_or((word, word));
            Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
        });
        (is_in_set || ranges.any(|range| range.contains(&port))) && (self.has(&[own]) || !self.has(&[other]))
    }

    /// Returns the first value of a condition, if the rule lets this value pass or blocks all other values.
    fn admitted(&self, keys: &[&str]) -> Option<&'a str> {
        let position = self.words.iter().position(|word| keys.contains(word))?;
        match self.words.split_at(position) {
            (_, [_, "!=", value, ..]) | ([.., "!"], [_, value, ..]) => self.blocks().then_some(*value),
            (_, [_, value, ..]) => (!self.blocks()).then_some(*value),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restrict(rules: &str) -> bool {
        let port = PublishedPort { protocol: PortProtocol::Tcp, port: 80, address: None };
        FirewallRules::parse(rules, &|name| name == "wg0").restrict(port)
    }

    #[test]
    fn allow_lists_and_rate_limits_restrict_a_port() {
        let engine = "-A DOCKER -p tcp --dport 80 -j DNAT --to-destination 172.17.0.2:8000";
        for rules in [
            "-A ufw-user-input -s 192.0.2.8/32 -p tcp -m tcp --dport 80 -j ACCEPT",
            "-A ufw-user-input -i wg0 -p tcp -m tcp --dport 80 -j ACCEPT",
            "-A ufw-user-input -p tcp --dport 80 -m recent --update --hitcount 6 -j ufw-user-limit",
            "-A INPUT ! -s 192.0.2.8/29 -p tcp -m multiport --dports 1,7:90 -j DROP",
            "-A INPUT -p tcp --dport 80 -j OFFICE\n-A OFFICE -s 192.0.2.8/32 -j ACCEPT",
            &format!("{engine}\n-A DOCKER-USER ! -s 192.0.2.8/32 -i eth0 -j DROP"),
            &format!("{engine}\n-A DOCKER-USER -s 192.0.2.8/32 -p tcp --dport 8000 -j RETURN"),
            "ip saddr { 192.0.2.8, 192.0.2.99 } tcp dport { 22, 80 } accept",
            "ip saddr != @office tcp dport 80 reject",
            "ip saddr . tcp dport { 192.0.2.8 . 22, 192.0.2.0/24 . 80 } accept",
            "tcp dport . ip saddr { 80 . 192.0.2.8 } accept",
            "ip saddr . tcp dport @admitted accept",
            "ip saddr 192.0.2.8 jump office\ntcp dport 80 drop\nchain office {\ntcp dport 80 accept",
        ] {
            assert!(restrict(rules), "{rules}");
        }
    }

    #[test]
    fn other_rules_do_not_excuse_a_closed_port() {
        for rules in [
            "-A INPUT -i eth0 -p tcp -m tcp --dport 80 -j ACCEPT",
            "-A POSTROUTING -s 172.17.0.2/32 -d 172.17.0.2/32 -p tcp -m tcp --dport 80 -j MASQUERADE",
            "-A INPUT -p tcp --dport 80 -m limit --limit 3/min -j LOG",
            "-A INPUT -p tcp --dport 80 -j BANNED\n-A BANNED -s 192.0.2.8/32 -j REJECT",
            "-A DOCKER-USER ! -s 192.0.2.8/32 -i eth0 -j DROP",
            "tcp dport 80 drop\nip saddr @office tcp dport 80 accept",
            "ip saddr 192.0.2.8 accept",
            "ip saddr 192.0.2.8 tcp dport 80 drop",
            "ip saddr 192.0.2.8 udp dport 80 accept",
            "ip saddr . tcp dport { 192.0.2.8 . 22 } accept",
            "ip saddr 192.0.2.8 tcp dport 22 counter packets 80 bytes 80 accept",
            "ip saddr != 127.0.0.1 tcp dport 80 drop",
        ] {
            assert!(!restrict(rules), "{rules}");
        }
    }
}
