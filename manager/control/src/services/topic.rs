//! The topic for services and tasks: runs the planner, and tracks which reports of nodes have reached the store.

use model::engine_api::problem::Problem;
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ProposedChange, Tables};

use super::pass::Ctx;
use super::planner::Planner;
use super::problems::lasting;
use crate::placement;
use crate::problems::ProblemView;
use crate::topic::{
    ControlDecision, ControlEvent, ControlReason, ControlView, SessionEvent, SessionId, TermStart, Topic,
};

pub struct ServiceControl {
    pub planner: Planner,
    tasks_max: usize,
    /// Session and number of the reports that the planner has received, but that may not be in the store yet.
    unwritten_reports: Vec<(SessionId, u64)>,
    pub written_reports: Vec<(SessionId, u64)>,
}

impl Topic for ServiceControl {
    fn start(term: &TermStart<'_>) -> Self {
        Self {
            planner: Planner::new(term.tables),
            tasks_max: term.tasks_max,
            unwritten_reports: Vec::new(),
            written_reports: Vec::new(),
        }
    }

    fn check_all(&mut self, _: &Tables) {
        self.planner.check_all();
    }

    fn changes_missed(&mut self, tables: &Tables) {
        self.planner.rebuild(tables);
    }

    fn record_change(&mut self, change: &AppliedChange) {
        self.planner.record_change(change);
    }

    fn record_event(&mut self, event: &ControlEvent, _: Monotonic) {
        if let ControlEvent::Session(SessionEvent::Reports { from, number, reports }) = event {
            reports.iter().for_each(|report| self.planner.report(from.node, report.clone()));
            self.unwritten_reports.push((*from, *number));
        }
    }

    fn next_at(&self, now: Monotonic, wall: Timestamp) -> Option<Monotonic> {
        if self.unwritten_reports.is_empty() {
            self.planner.next_at().map(|at| now.plus(at.since(wall)))
        } else {
            Some(now)
        }
    }

    fn decide(
        &mut self,
        tables: &Tables,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> ControlDecision {
        let decision =
            self.planner.decide(tables, &mut Ctx { now: view.wall, random, tasks_max: self.tasks_max });
        let reasons = decision.reasons.into_iter().map(ControlReason::Service).collect();
        ControlDecision { proposals: decision.proposals, reasons, ..ControlDecision::default() }
    }

    fn proposal_failed(&mut self, changes: &[ProposedChange]) {
        self.planner.proposal_failed(changes);
    }

    fn decision_ended(&mut self, has_failed: bool) {
        if !has_failed {
            self.written_reports.append(&mut self.unwritten_reports);
        }
    }

    fn retries_at_once(&self) -> bool {
        true
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        [lasting::problems(view), placement::problems::problems(view)].concat()
    }
}
