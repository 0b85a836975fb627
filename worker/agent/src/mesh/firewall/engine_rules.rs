//! Notices that another program has deleted the rules of the Docker Engine, as `nft flush ruleset` and `iptables -F`
//! do. Containers then cannot connect to other machines, or are no longer isolated. The engine only creates its rules again
//! when it starts.
//!
//! Pure.

use std::collections::BTreeSet;

use model::object::node::{NodeProblem, NodeProblemKind};

/// The chains to which the engine's rules for forwarding and for address translation jump. Flushing keeps the chains themselves.
const CHAINS: [&str; 2] = ["DOCKER-USER", "DOCKER"];
/// Replaces these chains if the engine uses nftables directly.
const OWN_TABLE: &str = "table ip docker-bridges ";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineRules {
    /// An engine with `--iptables=false` never has rules.
    #[default]
    NeverSeen,
    Present,
    Deleted,
}

impl EngineRules {
    /// `rules` is the output of `restrictions::read_rules`.
    pub fn after(self, rules: &str) -> Self {
        match self {
            _ if are_complete(rules) => Self::Present,
            Self::NeverSeen => Self::NeverSeen,
            Self::Present | Self::Deleted => Self::Deleted,
        }
    }

    pub fn problem(self) -> Option<NodeProblem> {
        let text = "a program has deleted the firewall rules of the Docker Engine, so containers can fail to reach other \
                    machines. Restore them there with `systemctl restart docker`, and remove `flush ruleset` from the \
                    settings of the firewall";
        (self == Self::Deleted)
            .then(|| NodeProblem { kind: NodeProblemKind::ClosedOutput, text: text.into() })
    }
}

fn are_complete(rules: &str) -> bool {
    // The output of `iptables-save` comes first, and has no lines that begin with `table`.
    let mut is_ipv4 = true;
    let mut targets = BTreeSet::new();
    for line in rules.lines() {
        if line.starts_with("table ") {
            is_ipv4 = line.starts_with("table ip ");
        }
        let jump = line.rsplit_once(" -j ").or_else(|| line.rsplit_once("jump "));
        targets.extend(jump.filter(|_| is_ipv4).map(|(_, target)| target.trim()));
    }
    rules.contains(OWN_TABLE) || CHAINS.iter().all(|chain| targets.contains(chain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_that_have_existed_are_missed() {
        let mut state = EngineRules::default();
        for (rules, is_reported) in [
            ("", false),
            ("-A FORWARD -j DOCKER-USER\n-A PREROUTING -j DOCKER", false),
            (":DOCKER-USER - [0:0]\n-A PREROUTING -j DOCKER\ntable ip6 filter {\n\tjump DOCKER-USER", true),
            ("table ip nat {\n\tjump DOCKER\ntable ip filter {\n\tcounter jump DOCKER-USER", false),
            (":DOCKER - [0:0]\n-A FORWARD -j DOCKER-USER", true),
            ("", true),
            ("table ip docker-bridges {", false),
        ] {
            state = state.after(rules);
            assert_eq!(state.problem().is_some(), is_reported, "{rules}");
        }
    }
}
