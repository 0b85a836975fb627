//! The part of the control loop for the maximum age of nodes: when to decide, and whether the admin's program runs.
//!
//! Pure. Not here: the rules (`maintenance` of the state).

use std::time::Duration;

use model::object::node_replacement::ReplacementPhase;
use model::object::{Cluster, NodeId};
use model::time::Monotonic;
use store::Tables;

use super::replacement::{ReplacementStep, next_step};
use super::safety::MaintenanceView;
use crate::topic::{AdminProgramError, ControlDecision, ControlEffect, ControlReason, ControlView};

/// The rules depend on nearly all objects, so they are checked at this interval instead of after each change. A shorter
/// maximum age also shortens the interval.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct NodeAgeControl {
    check_at: Option<Monotonic>,
    is_program_running: bool,
    /// The result of the program, until it is in the store.
    result: Option<Result<(), AdminProgramError>>,
}

impl NodeAgeControl {
    /// Makes a check due immediately, if the cluster uses the feature.
    pub fn check(&mut self, cluster: Option<&Cluster>) {
        if cluster.and_then(check_period).is_some() {
            self.check_at = Some(Monotonic::default());
        }
    }

    pub fn program_ended(&mut self, result: Result<(), AdminProgramError>) {
        self.is_program_running = false;
        self.result = Some(result);
        self.check_at = Some(Monotonic::default());
    }

    pub fn next_at(&self) -> Option<Monotonic> {
        self.check_at.filter(|_| !self.is_program_running)
    }

    /// After a failed write, the next check decides again.
    pub fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, me: NodeId) -> ControlDecision {
        let period = tables.cluster().and_then(|cluster| check_period(cluster));
        self.check_at = period.map(|period| view.now.plus(period));
        self.take_step(tables, view, me).unwrap_or_default()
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
