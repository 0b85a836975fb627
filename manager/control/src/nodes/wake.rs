//! Schedule of the control loop: which nodes to check, and when.
//!
//! Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::object::NodeId;
use model::time::Monotonic;

/// Nodes to check in the next pass, and nodes to check later. Each node has at most one later time: the last one
/// requested.
#[derive(Debug, Default)]
pub struct WakeSchedule {
    dirty: BTreeSet<NodeId>,
    later: BTreeSet<(Monotonic, NodeId)>,
    moment: BTreeMap<NodeId, Monotonic>,
}

impl WakeSchedule {
    pub fn node(&mut self, node: NodeId) {
        self.dirty.insert(node);
    }

    /// Schedules a check of the node at `at`. This replaces the time that was scheduled before.
    pub fn node_at(&mut self, at: Monotonic, node: NodeId) {
        if let Some(before) = self.moment.insert(node, at) {
            self.later.remove(&(before, node));
        }
        self.later.insert((at, node));
    }

    /// Returns the time of the next check, or `None` if none is scheduled.
    pub fn next_at(&self, now: Monotonic) -> Option<Monotonic> {
        if !self.dirty.is_empty() {
            return Some(now);
        }
        self.later.first().map(|(at, _)| *at)
    }

    /// Removes and returns all nodes whose check is due.
    pub fn take(&mut self, now: Monotonic) -> BTreeSet<NodeId> {
        while let Some((at, node)) = self.later.first().copied()
            && at <= now
        {
            self.later.pop_first();
            self.moment.remove(&node);
            self.dirty.insert(node);
        }
        std::mem::take(&mut self.dirty)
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
        assert_eq!(wake.take(at(2)), BTreeSet::from([NodeId(2)]));
        assert_eq!(wake.next_at(at(2)), Some(at(3)));
        assert_eq!(wake.take(at(9)), BTreeSet::from([NodeId(1)]));
        assert_eq!(wake.next_at(at(9)), None);
    }
}
