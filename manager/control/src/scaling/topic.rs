//! The topic for automatic scaling: when to measure, to query and to decide.
//!
//! Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::engine_api::problem::Problem;
use model::limits::LOAD_PERIOD;
use model::object::scaling::replicas;
use model::object::{Service, ServiceId};
use model::policy::scaling::ScalePolicy;
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, Tables};

use super::{Autoscaler, QueryResult, can_need_service, is_scaled, problems, scaled_services};
use crate::problems::ProblemView;
use crate::topic::paced::PacedCheck;
use crate::topic::{
    ControlDecision, ControlEffect, ControlEvent, ControlView, EffectEvent, SessionEvent, TermStart, Topic,
};

/// Minimum time between two decisions, which limits the work that nodes can cause with requests to wake services.
const WAKE_PAUSE: Duration = Duration::from_millis(20);

pub struct ScalingControl {
    scaler: Autoscaler,
    measurement: PacedCheck,
    wake: PacedCheck,
    /// Services for which connections wait.
    woken: BTreeSet<ServiceId>,
    /// Services whose query has not ended. A slow server therefore gets one query for each service at a time.
    querying: BTreeSet<ServiceId>,
    results: BTreeMap<ServiceId, QueryResult>,
}

impl Topic for ScalingControl {
    fn start(_: &TermStart<'_>) -> Self {
        Self {
            scaler: Autoscaler::default(),
            measurement: PacedCheck::new(LOAD_PERIOD),
            wake: PacedCheck::new(WAKE_PAUSE),
            woken: BTreeSet::new(),
            querying: BTreeSet::new(),
            results: BTreeMap::new(),
        }
    }

    fn check_all(&mut self, _: &Tables) {
        self.measurement.request();
    }

    fn record_change(&mut self, change: &AppliedChange) {
        let is_scaled =
            matches!(change, AppliedChange::Service { after: Some(service), .. } if is_scaled(service));
        if is_scaled || can_need_service(change) {
            self.measurement.request();
        }
    }

    fn record_event(&mut self, event: &ControlEvent, _: Monotonic) {
        match event {
            ControlEvent::Session(SessionEvent::Wake(service)) => {
                self.woken.insert(*service);
                self.wake.request();
            }
            ControlEvent::Effect(EffectEvent::ScaleQueried { service, result }) => {
                self.querying.remove(service);
                self.results.insert(*service, result.clone());
            }
            _ => {}
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.measurement.next_at().into_iter().chain(self.wake.next_at()).min()
    }

    /// After a failed write, the next measurement or the next request of a node causes the same decision.
    fn decide(&mut self, tables: &Tables, view: &ControlView<'_>, _: &mut dyn Random) -> ControlDecision {
        let mut decision = ControlDecision::default();
        if self.measurement.take_if_due(view.now) {
            decision.effects = self.measure(tables, view);
        }
        if self.wake.take_if_due(view.now) {
            let woken = std::mem::take(&mut self.woken).into_iter();
            for service in woken.filter_map(|service| tables.services.get(service)) {
                self.scaler.wake(service, view.now);
            }
        }
        let changes = self.scaler.decide(tables, view.now, view.wall);
        decision.proposals = changes.into_iter().map(|change| vec![change]).collect();
        decision
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        [problems::spare_capacity(view), problems::failed_queries(view)].concat()
    }
}

impl ScalingControl {
    /// Passes the current load to the scaler, and returns the queries for the next measurement.
    fn measure(&mut self, tables: &Tables, view: &ControlView<'_>) -> Vec<ControlEffect> {
        let mut usages = view.load.usage(tables, view.now, view.wall);
        let mut results = std::mem::take(&mut self.results);
        let mut queries = Vec::new();
        for service in scaled_services(tables) {
            if needs_measurements(service) {
                self.measurement.request();
            }
            let Some(query) = &service.spec().policy().scaling.query else { continue };
            if let Some(result) = results.remove(&service.id) {
                usages.entry(service.id).or_default().query = Some(result.clone());
                self.results.insert(service.id, result);
            }
            if self.querying.insert(service.id) {
                queries.push(ControlEffect::QueryScale { service: service.id, query: query.clone() });
            }
        }
        self.scaler.observe(tables, usages, view.now);
        queries
    }
}

/// Returns `false` for a stopped service that only a connection can start.
fn needs_measurements(service: &Service) -> bool {
    let spec = service.spec();
    let starts_by_itself =
        |policy: ScalePolicy| policy.range.min() > 0 || policy.query.is_some() || !policy.schedule.is_empty();
    replicas(spec) != Some(0) || ScalePolicy::of(spec).is_some_and(starts_by_itself)
}
