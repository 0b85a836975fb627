//! The topic that finishes an upgrade. A step that depends on the time is at most `FULL_PASS_PERIOD` late.

use std::collections::BTreeMap;

use model::object::{FeatureLevel, NodeId};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, Tables};

use super::level::decide_upgrade;
use crate::topic::{
    ControlDecision, ControlEvent, ControlReason, ControlView, SessionEvent, TermStart, Topic,
};

#[derive(Default)]
pub struct UpgradeControl {
    is_due: bool,
    /// The highest feature level of each node that has a session with this leader.
    levels_max: BTreeMap<NodeId, FeatureLevel>,
}

impl Topic for UpgradeControl {
    fn start(_: &TermStart<'_>) -> Self {
        Self::default()
    }

    fn check_all(&mut self, _: &Tables) {
        self.is_due = true;
    }

    fn record_change(&mut self, change: &AppliedChange) {
        self.is_due |= matches!(change, AppliedChange::Node { .. } | AppliedChange::Cluster { .. });
    }

    fn record_event(&mut self, event: &ControlEvent, _: Monotonic) {
        match event {
            ControlEvent::Session(SessionEvent::Described { node, description, .. }) => {
                self.levels_max.insert(*node, description.level_max);
            }
            ControlEvent::Session(SessionEvent::Closed(node)) => {
                self.levels_max.remove(node);
            }
            _ => {}
        }
    }

    fn next_at(&self, now: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.is_due.then_some(now)
    }

    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        self.is_due = false;
        let change = decide_upgrade(tables, view.wall, &|node| self.levels_max.get(&node).copied());
        change.map(|change| ControlDecision::write(vec![change], ControlReason::Upgrade)).unwrap_or_default()
    }

    fn decision_ended(&mut self, has_failed: bool) {
        self.is_due |= has_failed;
    }

    fn retries_at_once(&self) -> bool {
        true
    }
}
