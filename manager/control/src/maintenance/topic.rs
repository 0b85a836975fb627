//! The topic for `swarm node reboot`: when to decide, and how long the current phase has lasted.
//!
//! Pure. Each leader measures this time itself, so the time without a leader does not count.
//!
//! Not here: the rules (`maintenance::reboot` of the state).

use std::time::Duration;

use model::engine_api::problem::Problem;
use model::object::reboot::RebootPhase;
use model::object::{Cluster, NodeId};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, Tables};

use super::reboot::{advance, changes};
use super::safety::MaintenanceView;
use crate::problems::ProblemView;
use crate::topic::{ControlDecision, ControlReason, ControlView, TermStart, Topic};

/// The rules depend on nearly all objects, so they are checked at this interval instead of after each change.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct RebootControl {
    me: NodeId,
    check_at: Option<Monotonic>,
    /// The current node with its phase, and when this leader first saw them.
    seen: Option<((NodeId, RebootPhase), Monotonic)>,
}

impl Topic for RebootControl {
    fn start(term: &TermStart<'_>) -> Self {
        Self { me: term.me.node, ..Self::default() }
    }

    fn check_all(&mut self, tables: &Tables) {
        self.check(tables.cluster().map(|cluster| &**cluster));
    }

    fn record_change(&mut self, change: &AppliedChange) {
        if let AppliedChange::Cluster { after, .. } = change {
            self.check(after.as_deref());
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.check_at
    }

    /// After a failed write, the next check decides again.
    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        let seen = self.seen.take();
        self.check_at = tables.reboot().map(|_| view.now.plus(CHECK_PERIOD));
        let mut decision = ControlDecision::default();
        let Some((cluster, reboot)) = tables.cluster().zip(tables.reboot()) else { return decision };
        let Some((node, _)) = reboot.current().filter(|_| view.has_majority) else { return decision };
        let since =
            seen.filter(|(turn, _)| *turn == (node, reboot.phase)).map_or(view.now, |(_, since)| since);
        self.seen = Some(((node, reboot.phase), since));
        let is_voting = |node| view.is_voting(node, self.me);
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

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        super::reboot_problems::problems(view)
    }
}

impl RebootControl {
    fn check(&mut self, cluster: Option<&Cluster>) {
        if cluster.and_then(|cluster| cluster.reboot.as_ref()?.current()).is_some() {
            self.check_at = Some(Monotonic::default());
        }
    }
}
