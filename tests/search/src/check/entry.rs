//! G14: two nodes that can reach each other never keep the entry address at the same time.

use std::time::Duration;

use super::facts::RunFacts;
use super::{Violation, violated};
use crate::machines::{MachineFault, hostname};

/// Two nodes can take the address at the same moment. One of them must release it within this time.
const RACE_TIME_MAX: Duration = Duration::from_secs(2);
/// Time in which a node must release the address after a partition. Its daemon can be killed in this time.
const HEALING_TIME_MAX: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct EntryHolders {
    pub is_configured: bool,
    /// The machines that had the address at the last look.
    pub nodes: Vec<usize>,
    shared_until_max: Duration,
}

impl EntryHolders {
    pub fn seen(&mut self, facts: &RunFacts, nodes: Vec<usize>) -> Result<(), Violation> {
        let is_apart =
            |node: &usize| matches!(facts.faults.get(node), Some(MachineFault::Cut | MachineFault::Crash));
        let connected: Vec<_> =
            nodes.iter().filter(|node| !is_apart(node)).map(|node| hostname(*node)).collect();
        if connected.len() < 2 {
            let time_max = if nodes.iter().any(is_apart) { HEALING_TIME_MAX } else { RACE_TIME_MAX };
            self.shared_until_max = facts.now + time_max;
        }
        self.nodes = nodes;
        if facts.now > self.shared_until_max {
            return violated("G14: two nodes keep the entry address", connected.join(" and "));
        }
        Ok(())
    }

    /// Without this check, a cluster in which no node takes the address would pass.
    pub(super) fn check(&self, facts: &RunFacts, has_problems: bool) -> Result<(), Violation> {
        if self.is_configured && self.nodes.is_empty() && !has_problems && facts.is_steady() {
            return violated("G12: no node has the entry address", "`doctor` finds no problem");
        }
        Ok(())
    }
}
