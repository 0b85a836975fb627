//! The topic for the entry of the cluster: when to decide, and when to call the admin's program.
//!
//! Pure. Each new leader calls the program once, because a call of its predecessor may have been interrupted.

use std::time::Duration;

use model::backoff::Backoff;
use model::engine_api::problem::Problem;
use model::error_chain::Report;
use model::limits::CONTROL_RETRY;
use model::object::entry::{ClusterEntry, EntryCall};
use model::object::{Cluster, NodeId};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ObjectWrite, ProposedChange, Tables};

use super::EntryDecision;
use crate::entry;
use crate::problems::ProblemView;
use crate::topic::{
    AdminProgramError, ControlDecision, ControlEffect, ControlEvent, ControlReason, ControlView, EffectEvent,
    TermStart, Topic,
};

const CALL_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

#[derive(Default)]
pub struct EntryControl {
    me: NodeId,
    check_at: Option<Monotonic>,
    call: Option<ProgramCall>,
}

/// The newest call of the program in this term.
struct ProgramCall {
    program: String,
    targets: Vec<String>,
    /// Result of the call of `program`, or `None` while it still runs.
    result: Option<Result<(), AdminProgramError>>,
    /// Number of earlier calls with the same arguments.
    repetitions: u32,
    retry_at: Option<Monotonic>,
}

impl Topic for EntryControl {
    fn start(term: &TermStart<'_>) -> Self {
        Self { me: term.me.node, ..Self::default() }
    }

    fn check_all(&mut self, _: &Tables) {
        self.check();
    }

    fn record_change(&mut self, change: &AppliedChange) {
        if matches!(change, AppliedChange::Node { .. } | AppliedChange::Cluster { .. }) {
            self.check();
        }
    }

    fn record_event(&mut self, event: &ControlEvent, now: Monotonic) {
        if let ControlEvent::Effect(EffectEvent::EntryProgramEnded(result)) = event {
            self.program_ended(result.clone(), now);
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.check_at
    }

    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        let mut decision = ControlDecision::default();
        self.check_at = None;
        let cluster = tables.cluster().filter(|cluster| cluster.entry.is_configured());
        if cluster.is_none_or(|cluster| cluster.entry.program.is_none()) {
            self.call.take_if(|call| call.result.is_some());
        }
        let Some(cluster) = cluster else { return decision };
        let stored = &cluster.entry;
        let soon = view.now.plus(CONTROL_RETRY);
        if !view.has_majority {
            self.check_at = Some(soon);
            return decision;
        }
        let EntryDecision { holder, targets, wake_at } = entry::decide(tables, Some(self.me), view.wall);
        let mut next = ClusterEntry { holder, call: self.last_result(stored, view.wall), ..stored.clone() };
        if holder != stored.holder {
            next.changed_at = view.wall;
            decision.reasons.push(ControlReason::EntryMoved(holder));
        }
        if next != *stored {
            let cluster = Cluster { entry: next, ..Cluster::clone(cluster) };
            decision.proposals.push(vec![ProposedChange::Cluster(ObjectWrite::update(cluster))]);
            // Schedule a retry in case the proposal fails. A successful write triggers the next check by itself.
            self.check_at = Some(soon);
            return decision;
        }
        let mut retry_at = None;
        if let Some(program) = stored.program.clone().filter(|_| !targets.is_empty()) {
            decision.effects.extend(self.call_if_due(program, targets, view.now));
            retry_at = self.call.as_ref().and_then(|call| call.retry_at);
        }
        self.check_at =
            wake_at.map(|at| view.now.plus(at.since(view.wall))).into_iter().chain(retry_at).min();
        decision
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        super::problems::problems(view)
    }
}

impl EntryControl {
    fn check(&mut self) {
        self.check_at = Some(Monotonic::default());
    }

    fn program_ended(&mut self, result: Result<(), AdminProgramError>, now: Monotonic) {
        if let Some(call) = &mut self.call {
            call.retry_at = result.is_err().then(|| now.plus(CALL_PAUSES.pause_after(call.repetitions)));
            call.result = Some(result);
        }
        self.check();
    }

    fn last_result(&self, stored: &ClusterEntry, now: Timestamp) -> EntryCall {
        let call = self.call.as_ref().filter(|call| stored.program.as_ref() == Some(&call.program));
        match call.and_then(|call| Some((call.result.as_ref()?, &call.targets))) {
            None => stored.call.clone(),
            Some((Ok(()), targets)) => EntryCall::Published(targets.clone()),
            Some((Err(error), _)) => {
                let since = if let EntryCall::Failed { since, .. } = stored.call { since } else { now };
                EntryCall::Failed { since, reason: Report(error).to_string() }
            }
        }
    }

    /// Calls never overlap, so that an earlier one cannot undo a later one.
    fn call_if_due(
        &mut self,
        program: String,
        targets: Vec<String>,
        now: Monotonic,
    ) -> Option<ControlEffect> {
        let repetitions = match &self.call {
            Some(ProgramCall { result: None, .. }) => return None,
            Some(last) if last.program == program && last.targets == targets => {
                last.retry_at.filter(|at| *at <= now).map(|_| last.repetitions + 1)?
            }
            Some(_) | None => 0,
        };
        let effect = ControlEffect::PublishEntry { program: program.clone(), targets: targets.clone() };
        self.call = Some(ProgramCall { program, targets, result: None, repetitions, retry_at: None });
        Some(effect)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_is_called_after_a_change_and_after_a_failure() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let failure = || Some(Err(AdminProgramError::Exited(1)));
        #[rustfmt::skip]
        let steps = [ // second, result that arrives, target, whether the program is called
            (0,  None,         "a", true),
            (1,  None,         "b", false),
            (2,  Some(Ok(())), "b", true),
            (3,  failure(),    "b", false),
            (4,  None,         "b", true),
            (5,  failure(),    "b", false),
            (6,  None,         "b", false),
            (6,  None,         "c", true),
            (99, Some(Ok(())), "c", false),
        ];
        let mut control = EntryControl::default();
        for (second, result, target, is_called) in steps {
            if let Some(result) = result {
                control.program_ended(result, at(second));
            }
            let effect = control.call_if_due("/entry".into(), vec![target.into()], at(second));
            assert_eq!(effect.is_some(), is_called, "{second} {target}");
        }
    }
}
