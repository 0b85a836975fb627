//! The topic for the results of deployments: when to judge them.
//!
//! Pure. Only runs while a deployment has no final result.

use std::time::Duration;

use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, Tables};

use crate::deployments;
use crate::services::spec::revisions::open_revisions;
use crate::topic::{ControlDecision, ControlView, TermStart, Topic};

/// The pause between two checks is this fraction of the age of the newest deployment, because a rollout can wait for days.
const AGE_PER_PAUSE: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct DeploymentControl {
    next_at: Option<Monotonic>,
}

impl Topic for DeploymentControl {
    fn start(_: &TermStart<'_>) -> Self {
        Self::default()
    }

    fn check_all(&mut self, _: &Tables) {
        self.check();
    }

    /// An update that has failed or ended is judged at once, before the other services of its deployment continue.
    fn record_change(&mut self, change: &AppliedChange) {
        if let AppliedChange::Service { before: Some(before), after: Some(after) } = change {
            let [before, after] =
                [before, after].map(|service| service.update.as_ref().map(|update| update.state));
            if before != after && self.next_at.is_some() {
                self.check();
            }
        } else if let AppliedChange::StackRevision { .. } = change {
            self.check();
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.next_at
    }

    /// After a failed write, the next check makes the same decision.
    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        if self.next_at.is_none_or(|at| view.now < at) {
            return ControlDecision::default();
        }
        let age = open_revisions(tables).map(|revision| view.wall.since(revision.meta.created_at)).min();
        self.next_at = age.map(|age| view.now.plus((age / AGE_PER_PAUSE).clamp(PAUSE_MIN, PAUSE_MAX)));
        ControlDecision { proposals: deployments::decide(tables, view.wall), ..ControlDecision::default() }
    }
}

impl DeploymentControl {
    fn check(&mut self) {
        self.next_at = Some(Monotonic::default());
    }
}
