//! Automatic scaling: how many replicas each service with the label `swarm.scale` needs. This folder is pure.
//!
//! The leader keeps the measurements in memory. A new leader only needs the stored replicas: it can add replicas after its
//! first measurement, and only removes some after it has measured for the whole cooldown.
//!
//! - `rule`: the decision for one service. `signals`: converts measurements to a number of replicas.
//! - `demand`: what needs an idle service, apart from connections.
//!
//! Not here: the labels (`policy::scaling` of `model`), and the tasks of the replicas (`services`).

mod demand;
mod problems;
mod rule;
mod signals;
#[cfg(test)]
mod tests;
pub(crate) mod topic;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;

use model::error_chain::Report;
use model::object::scaling::replicas;
use model::object::{Service, ServiceId, ServiceMode};
use model::policy::scaling::ScalePolicy;
use model::time::{Monotonic, Timestamp};

pub use self::demand::can_need_service;
use self::rule::ServiceScaler;
pub use self::signals::{ServiceUsage, TaskUsage};
use crate::services::spec::phase::ServicePhase;
use store::{ObjectWrite, ProposedChange, Tables};

/// Why a PromQL query has no result.
///
/// A retry can always help, because the server and its data change. The query is repeated at its usual interval.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PrometheusQueryError {
    #[error("the cluster has no server for queries. Set it with `swarm update --prometheus URL`")]
    NoServer,
    #[error(transparent)]
    Request(Arc<dyn Error + Send + Sync>),
    #[error("no response from {host}: timed out")]
    TimedOut { host: String },
    #[error("no response from {host}")]
    NoResponse { host: String, source: Arc<dyn Error + Send + Sync> },
    #[error("{host} has responded with the status {status}, and not with JSON")]
    NotJson { host: String, status: http::StatusCode },
    /// Contains the message of the server.
    #[error("{0}")]
    Rejected(String),
    #[error("the result is empty. If this means 0, append `or vector(0)`")]
    Empty,
    #[error("the result has several values. Combine them, for example with sum()")]
    SeveralValues,
    #[error("the result is not a finite number")]
    NotFinite,
}

/// The result of the PromQL query of a service, or why there is none.
pub type QueryResult = Result<f64, PrometheusQueryError>;

/// The state of automatic scaling during one term of a leader.
#[derive(Default)]
pub struct Autoscaler {
    /// Each service with the number of the spec from which its policy was read.
    services: BTreeMap<ServiceId, (u64, ServiceScaler)>,
}

/// Returns the services that are scaled automatically.
pub fn scaled_services(tables: &Tables) -> impl Iterator<Item = &Arc<Service>> {
    tables.services.iter().filter(|service| is_scaled(service))
}

pub fn is_scaled(service: &Service) -> bool {
    !service.removed && service.spec().policy().scaling.range.is_some()
}

impl Autoscaler {
    /// Records the current load of all scaled services. Must be called once in each `LOAD_PERIOD`.
    pub fn observe(&mut self, tables: &Tables, mut usage: BTreeMap<ServiceId, ServiceUsage>, now: Monotonic) {
        let mut known = std::mem::take(&mut self.services);
        let needed = LazyCell::new(|| demand::needed_services(tables));
        for service in scaled_services(tables) {
            let Some(mut scaler) = scaler_of(service, known.remove(&service.id), now) else { continue };
            let usage = usage.remove(&service.id).unwrap_or_default();
            scaler.observe(usage, replicas(service.spec()).unwrap_or_default(), now);
            if scaler.policy.range.min() == 0 && needed.contains(&service.id) {
                scaler.wake(now);
            }
            self.services.insert(service.id, (service.current.number, scaler));
        }
    }

    /// Records that a connection waits for the first task of a service.
    pub fn wake(&mut self, service: &Service, now: Monotonic) {
        if let Some(mut scaler) = scaler_of(service, self.services.remove(&service.id), now) {
            scaler.wake(now);
            self.services.insert(service.id, (service.current.number, scaler));
        }
    }

    /// Returns one change for each service whose replicas or status must change. The changes are independent. If one is
    /// not written, the next call returns it again.
    pub fn decide(&mut self, tables: &Tables, now: Monotonic, wall: Timestamp) -> Vec<ProposedChange> {
        let changed = self.services.iter_mut().filter_map(|(id, (number, scaler))| {
            let service = tables.services.get(*id).filter(|service| !service.removed)?;
            (service.current.number == *number).then(|| decide_service(service, scaler, now, wall))?
        });
        changed.map(|service| ProposedChange::Service(ObjectWrite::update(service))).collect()
    }
}

/// Returns the scaler for the current spec. The measurements are kept unless the policy has changed.
fn scaler_of(
    service: &Service,
    known: Option<(u64, ServiceScaler)>,
    now: Monotonic,
) -> Option<ServiceScaler> {
    match known {
        Some((number, scaler)) if number == service.current.number => Some(scaler),
        known => {
            let policy = ScalePolicy::of(service.spec())?;
            let same = known.map(|(_, scaler)| scaler).filter(|scaler| scaler.policy == policy);
            Some(same.unwrap_or_else(|| ServiceScaler::new(policy, now)))
        }
    }
}

fn decide_service(
    service: &Service,
    scaler: &mut ServiceScaler,
    now: Monotonic,
    wall: Timestamp,
) -> Option<Service> {
    let before = service.scaling.as_deref().cloned().unwrap_or_default();
    let mut status = before.clone();
    let current = replicas(service.spec())?;
    let is_updating = ServicePhase::of(service) != ServicePhase::Steady;
    let situation =
        rule::ScaleSituation { replicas: current, is_updating, unchanged_for: wall.since(before.at) };
    let decision = scaler.decide(situation, now, wall);
    if let Some((replicas, reason)) = &decision {
        status.at = wall;
        status.decision = format!("scaled from {current} to {replicas}: {reason}");
    }
    // Only the first error is stored, because a text that changes would cause a write in each period.
    match &scaler.query {
        Some(Err(error)) => {
            status.query_failure.get_or_insert_with(|| (wall, Report(error).to_string()));
        }
        None if scaler.policy.query.is_some() => {}
        Some(Ok(_)) | None => status.query_failure = None,
    }
    (status != before).then(|| {
        let mut next = Service { scaling: Some(Box::new(status)), ..service.clone() };
        if let Some((replicas, _)) = decision {
            Arc::make_mut(&mut next.current.spec).mode = ServiceMode::Replicated { replicas };
        }
        next
    })
}
