//! The topic for the gates of rollouts: when to compare the versions, and which checks to send.
//!
//! Pure. Only runs while a rollout is in one of its steps.
//!
//! Not here: the verdicts (`gate`), and the tasks of a rollout (`services::replace::canary`).

use std::collections::BTreeSet;
use std::time::Duration;

use model::object::ServiceId;
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, Tables};

use super::{
    PathCheck, RolloutWatch, current_step, path_checks, query_checks, record_query, services_in_steps,
};
use crate::topic::paced::PacedCheck;
use crate::topic::{
    ControlDecision, ControlEffect, ControlEvent, ControlView, EffectEvent, TermStart, Topic,
};

/// Pause between two checks. It is shorter than `LOAD_REPORT_PAUSE_MIN`, so that each report of a node is counted.
const CHECK_PAUSE: Duration = Duration::from_secs(2);

pub struct RolloutControl {
    watch: RolloutWatch,
    check: PacedCheck,
    /// Time up to which the reports of the nodes are counted. `None` while no rollout is in a step.
    counted_until: Option<Monotonic>,
    /// Number of checks so far, which selects the task for the gate `path`.
    round: usize,
    /// Services whose request for a path, or whose query, has not ended.
    requesting: BTreeSet<ServiceId>,
    querying: BTreeSet<ServiceId>,
    /// Results of the HTTP path checks that have ended since the rollouts were last evaluated.
    paths: Vec<(PathCheck, bool)>,
    queries: Vec<(ServiceId, Option<(f64, f64)>)>,
}

impl Topic for RolloutControl {
    fn start(_: &TermStart<'_>) -> Self {
        Self {
            watch: RolloutWatch::default(),
            check: PacedCheck::new(CHECK_PAUSE),
            counted_until: None,
            round: 0,
            requesting: BTreeSet::new(),
            querying: BTreeSet::new(),
            paths: Vec::new(),
            queries: Vec::new(),
        }
    }

    fn check_all(&mut self, _: &Tables) {
        self.check.request();
    }

    fn record_change(&mut self, change: &AppliedChange) {
        if matches!(change, AppliedChange::Service { after: Some(service), .. } if current_step(service).is_some())
        {
            self.check.request();
        }
    }

    fn record_event(&mut self, event: &ControlEvent, _: Monotonic) {
        let ControlEvent::Effect(event) = event else { return };
        match event {
            EffectEvent::GateQueried { service, results } => {
                self.querying.remove(service);
                self.queries.push((*service, *results));
            }
            EffectEvent::PathChecked { check, is_good } => {
                self.requesting.remove(&check.task.service);
                self.paths.push((check.clone(), *is_good));
            }
            _ => {}
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.check.next_at()
    }

    /// After a failed write, the next check makes the same decision.
    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        if !self.check.take_if_due(view.now) {
            return ControlDecision::default();
        }
        let paths = std::mem::take(&mut self.paths);
        let queries = std::mem::take(&mut self.queries);
        let mut traffic = view.load.rollout_traffic(tables, self.counted_until.unwrap_or(view.now));
        // Results that have arrived after the last rollout do not belong to the next one.
        if self.counted_until.is_some() {
            paths.iter().for_each(|(check, is_good)| check.record(*is_good, &mut traffic));
            queries.into_iter().for_each(|(service, results)| record_query(service, results, &mut traffic));
        }
        let changes = self.watch.decide(tables, &traffic, view.now, view.wall);
        self.counted_until = services_in_steps(tables).next().map(|_| view.now);
        if self.counted_until.is_some() {
            self.check.request();
        }
        ControlDecision {
            proposals: changes.into_iter().map(|change| vec![change]).collect(),
            effects: self.next_checks(tables),
            ..ControlDecision::default()
        }
    }
}

impl RolloutControl {
    fn next_checks(&mut self, tables: &Tables) -> Vec<ControlEffect> {
        self.round = self.round.wrapping_add(1);
        let paths = path_checks(tables, self.round).into_iter();
        let paths = paths.filter(|check| self.requesting.insert(check.task.service));
        let queries = query_checks(tables).into_iter().filter(|check| self.querying.insert(check.service));
        paths.map(ControlEffect::CheckPath).chain(queries.map(ControlEffect::QueryGate)).collect()
    }
}
