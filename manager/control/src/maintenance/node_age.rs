//! The topic for the maximum age of nodes: when to decide, and whether the admin's program runs.
//!
//! Pure. Not here: the rules (`maintenance` of the state).

use std::time::Duration;

use model::engine_api::problem::Problem;
use model::object::node_replacement::ReplacementPhase;
use model::object::{Cluster, NodeId};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, Tables};

use super::replacement::{ReplacementStep, next_step};
use super::safety::MaintenanceView;
use crate::problems::ProblemView;
use crate::topic::{
    AdminProgramError, ControlDecision, ControlEffect, ControlEvent, ControlReason, ControlView, EffectEvent,
    TermStart, Topic,
};

/// The rules depend on nearly all objects, so they are checked at this interval instead of after each change. A shorter
/// maximum age also shortens the interval.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct NodeAgeControl {
    me: NodeId,
    check_at: Option<Monotonic>,
    is_program_running: bool,
    /// The result of the program, until it is in the store.
    result: Option<Result<(), AdminProgramError>>,
}

impl Topic for NodeAgeControl {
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

    fn record_event(&mut self, event: &ControlEvent, _: Monotonic) {
        if let ControlEvent::Effect(EffectEvent::ReplaceProgramEnded(result)) = event {
            self.program_ended(result.clone());
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.check_at.filter(|_| !self.is_program_running)
    }

    /// After a failed write, the next check decides again.
    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        let period = tables.cluster().and_then(|cluster| check_period(cluster));
        self.check_at = period.map(|period| view.now.plus(period));
        self.take_step(tables, view, self.me).unwrap_or_default()
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        super::problems::problems(view)
    }
}

impl NodeAgeControl {
    /// Makes a check due immediately, if the cluster uses the feature.
    fn check(&mut self, cluster: Option<&Cluster>) {
        if cluster.and_then(check_period).is_some() {
            self.check_at = Some(Monotonic::default());
        }
    }

    fn program_ended(&mut self, result: Result<(), AdminProgramError>) {
        self.is_program_running = false;
        self.result = Some(result);
        self.check_at = Some(Monotonic::default());
    }

    fn take_step(&mut self, tables: &Tables, view: &ControlView<'_>, me: NodeId) -> Option<ControlDecision> {
        let cluster = tables.cluster().filter(|_| view.has_majority)?;
        let current = cluster.node_replacement.as_ref();
        if current.is_none_or(|current| current.phase != ReplacementPhase::Calling) {
            self.result = None;
        }
        let is_voting = |node| view.is_voting(node, me);
        let step = match &self.result {
            Some(Ok(())) => ReplacementStep::Enter(ReplacementPhase::Called),
            Some(Err(error)) => ReplacementStep::Enter(ReplacementPhase::CallFailed {
                at: view.wall,
                reason: error.to_string(),
            }),
            None => next_step(&MaintenanceView { tables, now: view.wall, is_voting: &is_voting })?,
        };
        let node = if let ReplacementStep::Begin(next) = &step { next.node } else { current?.node };
        let mut decision = ControlDecision::default();
        if step == ReplacementStep::Call {
            // The program must not run on the machine that it replaces. The next leader calls it.
            let replacement = current.filter(|_| node != me)?.clone();
            let program = cluster.spec.labels.policy().node_age.program.clone()?;
            decision.effects.push(ControlEffect::ReplaceNode { program, replacement });
            self.is_program_running = true;
        } else {
            decision.proposals.push(step.changes(tables, cluster));
        }
        decision.reasons.push(ControlReason::NodeReplacement { node, step });
        Some(decision)
    }
}

fn check_period(cluster: &Cluster) -> Option<Duration> {
    let of_labels = cluster.spec.labels.policy().node_age.max.map(|age| age.min(CHECK_PERIOD));
    of_labels.or(cluster.node_replacement.is_some().then_some(CHECK_PERIOD))
}
