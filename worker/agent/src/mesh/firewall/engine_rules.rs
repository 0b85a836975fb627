//! Notices that another program has deleted the rules of the Docker Engine, as `nft flush ruleset` does. Containers then
//! cannot connect to other machines, and the engine only creates its rules again when it starts.
//!
//! Pure.

use model::object::node::{NodeProblem, NodeProblemKind};

/// The beginning of a line that defines the engine's rules: in `iptables-save`, in `nft`, and with the engine's own table.
const DEFINITIONS: [&str; 3] = [":DOCKER ", "chain DOCKER ", "table ip docker-bridges "];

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
        let is_definition = |line: &str| DEFINITIONS.iter().any(|start| line.trim_start().starts_with(start));
        match self {
            _ if rules.lines().any(is_definition) => Self::Present,
            Self::NeverSeen => Self::NeverSeen,
            Self::Present | Self::Deleted => Self::Deleted,
        }
    }

    pub fn problem(self) -> Option<NodeProblem> {
        let text = "a program has deleted the firewall rules of the Docker Engine, so containers cannot connect to other \
                    machines. Restore them there with `systemctl restart docker`, and remove `flush ruleset` from the \
                    settings of the firewall";
        (self == Self::Deleted)
            .then(|| NodeProblem { kind: NodeProblemKind::ClosedOutput, text: text.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_that_have_existed_are_missed() {
        let mut state = EngineRules::default();
        for (rules, is_reported) in [
            ("", false),
            ("*nat\n:DOCKER - [0:0]", false),
            ("*filter\n:DOCKER-USER - [0:0]", true),
            ("", true),
            ("table ip nat {\n\tchain DOCKER {", false),
        ] {
            state = state.after(rules);
            assert_eq!(state.problem().is_some(), is_reported, "{rules}");
        }
    }
}
