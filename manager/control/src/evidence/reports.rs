//! Keeps the evidence from the load reports of the nodes. A node can only speak about its own tasks, requests and probes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::limits::{LOAD_PERIOD, LOAD_REPORT_TASKS_MAX, LOAD_VALID_TIME};
use model::object::{NodeId, ServiceId, TaskId};
use model::time::Monotonic;
use model::wire::evidence::{BROKEN_PATHS_MAX, NodeEvidence, PathFault, TaskSymptom};
use model::wire::load::LoadSample;

use super::requests::RouteRequests;

/// Maximum number of routes with recent errors. The errors of further routes are ignored.
const ROUTES_MAX: usize = 4_096;

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeReports {
    nodes: BTreeMap<NodeId, Arc<NodeReport>>,
    /// The routes with recent errors, by `HttpRoute::key`.
    pub(super) routes: BTreeMap<u64, Arc<RouteRequests>>,
    cleaned_at: Monotonic,
}

#[derive(Debug, Default)]
pub(super) struct NodeReport {
    at: Monotonic,
    pub symptoms: BTreeMap<TaskId, TaskSymptom>,
    pub broken_paths: BTreeMap<NodeId, PathFault>,
    /// The services whose tasks have had connections, and the services whose tasks have refused connections.
    connected: BTreeSet<ServiceId>,
    refusing: BTreeSet<ServiceId>,
}

impl NodeReports {
    /// `tasks` contains the service and the load of each task of the node.
    pub fn record(
        &mut self,
        node: NodeId,
        evidence: NodeEvidence,
        tasks: impl Iterator<Item = (ServiceId, LoadSample)>,
        now: Monotonic,
    ) {
        let mut report = NodeReport {
            at: now,
            symptoms: evidence.symptoms.into_iter().take(LOAD_REPORT_TASKS_MAX).collect(),
            broken_paths: evidence.broken_paths.into_iter().take(BROKEN_PATHS_MAX).collect(),
            ..NodeReport::default()
        };
        for (service, load) in tasks {
            if load.open_connections > 0 || load.new_connections > 0 {
                report.connected.insert(service);
            } else if load.failed_connections > 0 {
                report.refusing.insert(service);
            }
        }
        self.nodes.insert(node, Arc::new(report));

        if now.since(self.cleaned_at) >= LOAD_PERIOD {
            self.cleaned_at = now;
            self.nodes.retain(|_, report| report.is_recent(now));
            self.routes.retain(|_, requests| requests.has_recent_errors(now));
        }
        for (route, clients) in evidence.routes {
            let has_errors = clients.values().any(|count| count.failed > 0);
            if self.routes.contains_key(&route) || has_errors && self.routes.len() < ROUTES_MAX {
                Arc::make_mut(self.routes.entry(route).or_default()).add(&clients, now);
            }
        }
    }

    pub(super) fn recent(&self, node: NodeId, now: Monotonic) -> Option<&NodeReport> {
        self.nodes.get(&node).map(Arc::as_ref).filter(|report| report.is_recent(now))
    }

    /// Returns the services that have refused connections, while none of their tasks has had a connection.
    pub(super) fn refusing_services(&self, now: Monotonic) -> BTreeSet<ServiceId> {
        let recent = || self.nodes.values().filter(|report| report.is_recent(now));
        let mut services: BTreeSet<_> = recent().flat_map(|report| &report.refusing).copied().collect();
        services.retain(|service| recent().all(|report| !report.connected.contains(service)));
        services
    }
}

impl NodeReport {
    fn is_recent(&self, now: Monotonic) -> bool {
        now.since(self.at) <= LOAD_VALID_TIME
    }
}
