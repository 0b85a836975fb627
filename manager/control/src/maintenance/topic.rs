//! The part of the control loop for `swarm node reboot`: when to decide, and how long the current phase has lasted.
//!
//! Pure. Each leader measures this time itself, so the time without a leader does not count.
//!
//! Not here: the rules (`maintenance::reboot` of the state).

use std::time::Duration;

use model::object::reboot::RebootPhase;
use model::object::{Cluster, NodeId};
use model::time::Monotonic;
use store::Tables;

use super::reboot::{advance, changes};
use super::safety::MaintenanceView;
use crate::topic::{ControlDecision, ControlReason, ControlView};

/// The rules depend on nearly all objects, so they are checked at this interval instead of after each change.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct RebootControl {
    check_at: Option<Monotonic>,
    /// The current node with its phase, and when this leader first saw them.
    seen: Option<((NodeId, RebootPhase), Monotonic)>,
}

impl RebootControl {
    pub fn check(&mut self, cluster: Option<&Cluster>) {
        if cluster.and_then(|cluster| cluster.reboot.as_ref()?.current()).is_some() {
            self.check_at = Some(Monotonic::default());
        }
    }

    pub fn next_at(&self) -> Option<Monotonic> {
        self.check_at
    }

    /// After a failed write, the next check decides again.
    pub fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, me: NodeId) -> ControlDecision {
        let seen = self.seen.take();
        self.check_at = tables.reboot().map(|_| view.now.plus(CHECK_PERIOD));
        let mut decision = ControlDecision::default();
        let Some((cluster, reboot)) = tables.cluster().zip(tables.reboot()) else { return decision };
        let Some((node, _)) = reboot.current().filter(|_| view.has_majority) else { return decision };
        let since =
            seen.filter(|(turn, _)| *turn == (node, reboot.phase)).map_or(view.now, |(_, since)| since);
        self.seen = Some(((node, reboot.phase), since));
        let is_voting = |node| view.is_voting(node, me);
        let next = advance(
            &MaintenanceView { tables, now: view.wall, is_voting: &is_voting },
            reboot,
            view.now.since(since),
        );
        if next != *reboot {
            decision.reasons.push(ControlReason::Reboot {
                node,
                phase: next.phase,
                obstacle: next.obstacle.clone(),
            });
            decision.proposals.push(changes(tables, cluster, next));
        }
        decision
    }
}
