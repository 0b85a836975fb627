//! Scales services automatically, for as long as this manager is the leader.
//!
//! Not here: the decisions (`scaling` of the state), and the queries (`prometheus`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_state::scaling::{Autoscaler, QueryResult, scaled_services};
use common::limits::LOAD_PERIOD;
use common::object::ServiceId;
use common::time::Clock;
use futures_util::{StreamExt, stream};
use tokio::sync::{Notify, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::api::ClusterControl;
use crate::load::LeaderLoad;
use crate::prometheus;

/// Maximum number of writes, and of queries, at the same time. Further ones wait.
const PARALLEL_MAX: usize = 32;
/// Minimum time between two decisions, which limits the work that nodes can cause with requests to wake services.
const DECISION_PAUSE: Duration = Duration::from_millis(20);

/// The services for which connections wait, as nodes report them. Clones share the data.
#[derive(Clone, Default)]
pub struct WakeRequests(Arc<(Mutex<BTreeSet<ServiceId>>, Notify)>);

impl WakeRequests {
    /// Adds a service. The caller checks that it exists, which limits the size of the set.
    pub fn add(&self, service: ServiceId) {
        self.0.0.lock().expect("no holder panics").insert(service);
        self.0.1.notify_one();
    }

    async fn next(&self) -> BTreeSet<ServiceId> {
        self.0.1.notified().await;
        std::mem::take(&mut *self.0.0.lock().expect("no holder panics"))
    }
}

pub struct ScalingLoop {
    pub control: Arc<dyn ClusterControl>,
    pub clock: Arc<dyn Clock>,
    pub load: LeaderLoad,
    pub wakes: WakeRequests,
}

type QueryResults = watch::Sender<BTreeMap<ServiceId, QueryResult>>;

impl ScalingLoop {
    /// Runs until it is dropped. A slow server for queries delays no decision.
    pub async fn run(self) {
        let results = QueryResults::default();
        tokio::join!(self.scale(&results), self.query(&results));
    }

    async fn scale(&self, results: &QueryResults) {
        let (mut scaler, mut term) = (Autoscaler::default(), None);
        let mut timer = interval(LOAD_PERIOD);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let woken = tokio::select! {
                _ = timer.tick() => None,
                woken = self.wakes.next() => Some(woken),
            };
            let Some((tables, lead)) = self.control.tables_if_leader() else { continue };
            if term.replace(lead) != Some(lead) {
                scaler = Autoscaler::default();
            }
            let (now, wall) = (self.clock.monotonic(), self.control.now());
            match woken {
                Some(woken) => {
                    let services = woken.into_iter().filter_map(|service| tables.services.get(service));
                    services.for_each(|service| scaler.wake(service, now));
                }
                None => {
                    let mut usage = self.load.usage(&tables, now, wall);
                    for (service, usage) in &mut usage {
                        usage.query = results.borrow().get(service).cloned();
                    }
                    scaler.observe(&tables, usage, now);
                }
            }
            // After a failed write, the next period or the next request of a node causes the same decision.
            let write = async |change| drop(self.control.propose_in_term(lead, vec![change]).await);
            stream::iter(scaler.decide(&tables, now, wall)).for_each_concurrent(PARALLEL_MAX, write).await;
            sleep(DECISION_PAUSE).await;
        }
    }

    async fn query(&self, results: &QueryResults) {
        loop {
            let tables = self.control.tables_if_leader().map(|(tables, _)| tables).unwrap_or_default();
            let queries: Vec<(ServiceId, String)> = scaled_services(&tables)
                .filter_map(|service| Some((service.id, service.spec().policy().scaling.query.clone()?)))
                .collect();
            let server = prometheus::server(&tables);
            drop(tables);
            let ask = |(service, query): (ServiceId, String)| {
                let server = server.clone();
                async move { (service, prometheus::query(server, &query).await) }
            };
            results
                .send_replace(stream::iter(queries).map(ask).buffer_unordered(PARALLEL_MAX).collect().await);
            sleep(LOAD_PERIOD).await;
        }
    }
}
