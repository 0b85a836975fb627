//! Schedule of the control loop: which nodes to check, and when.
//!
//! Pure.

use std::collections::{BTreeMap, BTreeSet};

use common::object::NodeId;
use common::time::Monotonic;

/// Nodes to check in the next pass, and nodes to check later. Each node has at most one later time: the last one
/// requested.
#[derive(Debug, Default)]
pub struct WakeSchedule {
    dirty: BTreeSet<NodeId>,
    roles: bool,
    later: BTreeSet<(Monotonic, NodeId)>,
    moment: BTreeMap<NodeId, Monotonic>,
    roles_at: Option<Monotonic>,
}

/// The nodes and roles that one pass of the control loop must check.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DueChecks {
    pub nodes: BTreeSet<NodeId>,
    pub roles: bool,
}

impl WakeSchedule {
    pub fn node(&mut self, node: NodeId) {
        self.dirty.insert(node);
    }

    pub fn roles(&mut self) {
        self.roles = true;
    }

    /// Schedules a check of the node at `at`. This replaces the time that was scheduled before.
    pub fn node_at(&mut self, at: Monotonic, node: NodeId) {
        if let Some(before) = self.moment.insert(node, at) {
            self.later.remove(&(before, node));
        }
        self.later.insert((at, node));
    }

    pub fn roles_at(&mut self, at: Monotonic) {
        self.roles_at = Some(self.roles_at.map_or(at, |before| before.min(at)));
    }

    /// Returns the time of the next check, or `None` if none is scheduled.
    pub fn next_at(&self, now: Monotonic) -> Option<Monotonic> {
        if self.roles || !self.dirty.is_empty() {
            return Some(now);
        }
        let node = self.later.first().map(|(at, _)| *at);
        node.into_iter().chain(self.roles_at).min()
    }

    /// Removes and returns all checks that are due.
    pub fn take(&mut self, now: Monotonic) -> DueChecks {
        while let Some((at, node)) = self.later.first().copied()
            && at <= now
        {
            self.later.pop_first();
            self.moment.remove(&node);
            self.dirty.insert(node);
        }
        if self.roles_at.is_some_and(|at| at <= now) {
            self.roles_at = None;
            self.roles = true;
        }
        DueChecks { nodes: std::mem::take(&mut self.dirty), roles: std::mem::take(&mut self.roles) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn node_is_checked_once_at_its_last_scheduled_time() {
        let mut wake = WakeSchedule::default();
        wake.node_at(at(1), NodeId(1));
        wake.node_at(at(3), NodeId(1));
        wake.node_at(at(2), NodeId(2));
        assert_eq!(wake.next_at(at(0)), Some(at(2)));
        assert_eq!(wake.take(at(2)).nodes, BTreeSet::from([NodeId(2)]));
        assert_eq!(wake.next_at(at(2)), Some(at(3)));
        assert_eq!(wake.take(at(9)).nodes, BTreeSet::from([NodeId(1)]));
        assert_eq!(wake.next_at(at(9)), None);
    }

    #[test]
    fn roles_wait_for_their_moment_or_for_an_event() {
        let mut wake = WakeSchedule::default();
        wake.roles_at(at(5));
        assert!(!wake.take(at(4)).roles);
        wake.roles();
        assert_eq!(wake.next_at(at(4)), Some(at(4)));
        assert!(wake.take(at(4)).roles);
        assert!(wake.take(at(5)).roles);
        assert_eq!(wake.take(at(9)), DueChecks::default());
    }
}
