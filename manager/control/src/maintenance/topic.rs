//! The topic for reboots and replacements: when to decide, how long a phase has lasted, and when the admin's program runs.
//!
//! Each leader measures the time of a phase itself, so the time without a leader does not count.

use std::time::Duration;

use model::engine_api::problem::Problem;
use model::error_chain::Report;
use model::object::maintenance::{Maintenance, MaintenanceAction, MaintenancePhase};
use model::object::{MaintenanceId, NodeId};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, Tables};

use super::procedure::{self, NodeTurn};
use super::reboot::RebootAction;
use super::safety::MaintenanceView;
use super::{problems, replacement};
use crate::entry;
use crate::problems::ProblemView;
use crate::topic::{
    AdminProgramError, ControlDecision, ControlEffect, ControlEvent, ControlReason, ControlView, EffectEvent,
    TermStart, Topic,
};

/// The rules of maintenance depend on nearly all objects, so they are checked periodically instead of after each change.
const REBOOT_CHECK_PERIOD: Duration = Duration::from_millis(500);
/// A shorter maximum age of nodes also shortens this period.
const AGE_CHECK_PERIOD: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct MaintenanceControl {
    me: NodeId,
    check_at: Option<Monotonic>,
    /// The current step, and when this leader first observed it.
    observed: Option<(ObservedStep, Monotonic)>,
    /// Since when this leader has observed that no change of the entry is outstanding.
    entry_settled_at: Option<Monotonic>,
    is_program_running: bool,
    /// The result of the program that replaces a node, until this result is in the store.
    result: Option<Result<(), AdminProgramError>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct ObservedStep {
    maintenance: MaintenanceId,
    node: NodeId,
    phase: MaintenancePhase,
}

impl Topic for MaintenanceControl {
    fn start(term: &TermStart<'_>) -> Self {
        Self { me: term.me.node, ..Self::default() }
    }

    fn check_all(&mut self, _: &Tables) {
        self.check_at = Some(Monotonic::default());
    }

    fn record_change(&mut self, change: &AppliedChange) {
        if matches!(change, AppliedChange::Cluster { .. } | AppliedChange::Maintenance { .. }) {
            self.check_at = Some(Monotonic::default());
        }
    }

    fn record_event(&mut self, event: &ControlEvent, now: Monotonic) {
        if let ControlEvent::Effect(EffectEvent::ReplaceProgramEnded(result)) = event {
            self.is_program_running = false;
            self.result = Some(result.clone());
            self.check_at = Some(now);
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.check_at.filter(|_| !self.is_program_running)
    }

    /// After a failed write, the next check decides again.
    fn decide(
        &mut self,
        tables: &Tables,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> ControlDecision {
        self.check_at = check_period(tables).map(|period| view.now.plus(period));
        if !view.has_majority {
            self.observed = None;
            return ControlDecision::default();
        }
        let me = self.me;
        let cluster = MaintenanceView { tables, now: view.wall, is_voting: &|node| view.is_voting(node, me) };
        let decision = match tables.maintenance() {
            Some(maintenance) => self.take_step(&cluster, maintenance, view.now),
            None => begin_replacement(&cluster, random),
        };
        decision.unwrap_or_default()
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        problems::old_nodes(view).into_iter().chain(problems::stopped_reboot(view)).collect()
    }
}

impl MaintenanceControl {
    fn take_step(
        &mut self,
        view: &MaintenanceView<'_>,
        maintenance: &Maintenance,
        now: Monotonic,
    ) -> Option<ControlDecision> {
        let node = maintenance.current()?;
        let phase = maintenance.phase;
        let step = ObservedStep { maintenance: maintenance.id, node, phase };
        self.observed.take_if(|(observed, _)| *observed != step);
        let (_, since) = *self.observed.get_or_insert((step, now));
        self.result.take_if(|_| phase != MaintenancePhase::Acting);

        self.entry_settled_at =
            self.entry_settled_at.or(Some(now)).filter(|_| entry::is_settled(view.tables, view.now));
        let entry_settled_for = now.since(self.entry_settled_at.unwrap_or(now).max(since));
        let turn = NodeTurn { view, maintenance, id: node, waited: now.since(since), entry_settled_for };
        let next = match (&self.result, &maintenance.action) {
            (_, MaintenanceAction::Reboot(old_boots)) => turn.advance(&RebootAction { old_boots }),
            (None, MaintenanceAction::Replace(replacement)) => turn.advance(replacement),
            (Some(Ok(())), _) => turn.enter(MaintenancePhase::Recovering),
            (Some(Err(error)), _) => Maintenance {
                obstacle: Report(error).to_string(),
                ..turn.enter(MaintenancePhase::ActionFailed { at: view.now })
            },
        };
        if next == *maintenance {
            return self.call_program(&turn);
        }
        let reason = ControlReason::Maintenance { node, phase: next.phase, obstacle: next.obstacle.clone() };
        Some(ControlDecision::write(procedure::changes(view.tables, maintenance, next), reason))
    }

    fn call_program(&mut self, turn: &NodeTurn<'_>) -> Option<ControlDecision> {
        // The program must not run on the machine that it replaces. The next leader calls it.
        let is_due = turn.maintenance.phase == MaintenancePhase::Acting && turn.id != self.me;
        let replacement = turn.maintenance.replacement().filter(|_| is_due)?.clone();
        replacement::check_call_of(turn).ok()?;
        let program = turn.view.tables.cluster()?.spec.labels.policy().node_age.program.clone()?;
        self.is_program_running = true;
        let effect = ControlEffect::ReplaceNode { program, node: turn.id, replacement };
        Some(ControlDecision {
            effects: vec![effect],
            reasons: vec![ControlReason::ReplaceProgramCalled(turn.id)],
            ..ControlDecision::default()
        })
    }
}

fn begin_replacement(view: &MaintenanceView<'_>, random: &mut dyn Random) -> Option<ControlDecision> {
    let changes = match replacement::select(view, random) {
        Some(new) => procedure::begin(view.tables, new),
        None => {
            let last =
                view.tables.last_replacement().filter(|last| replacement::has_expired_failure(view, last))?;
            procedure::changes(
                view.tables,
                last,
                Maintenance { phase: MaintenancePhase::Cancelled, ..last.clone() },
            )
        }
    };
    Some(ControlDecision { proposals: vec![changes], ..ControlDecision::default() })
}

fn check_period(tables: &Tables) -> Option<Duration> {
    if tables.reboot().is_some() {
        return Some(REBOOT_CHECK_PERIOD);
    }
    let age_max = tables.cluster()?.spec.labels.policy().node_age.max;
    age_max.map(|age| age.min(AGE_CHECK_PERIOD)).or(tables.maintenance().map(|_| AGE_CHECK_PERIOD))
}
