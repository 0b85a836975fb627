//! Keeps the evidence from the load reports of the nodes. A node can only speak about its own tasks, requests and probes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::limits::{LOAD_PERIOD, LOAD_REPORT_TASKS_MAX, LOAD_VALID_TIME};
use model::object::{NodeId, Task, TaskId};
use model::time::Monotonic;
use model::wire::evidence::{BROKEN_PATHS_MAX, NodeEvidence, PathFault, PortRefusal, TaskSymptom};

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
    /// The tasks that the node has examined.
    examined: BTreeSet<TaskId>,
    pub symptoms: BTreeMap<TaskId, TaskSymptom>,
    pub refusals: BTreeMap<TaskId, PortRefusal>,
    pub broken_paths: BTreeMap<NodeId, PathFault>,
}

impl NodeReports {
    pub fn record(
        &mut self,
        node: NodeId,
        evidence: NodeEvidence,
        examined: BTreeSet<TaskId>,
        now: Monotonic,
    ) {
        let report = NodeReport {
            at: now,
            examined,
            symptoms: evidence.symptoms.into_iter().take(LOAD_REPORT_TASKS_MAX).collect(),
            refusals: evidence.refusals.into_iter().take(LOAD_REPORT_TASKS_MAX).collect(),
            broken_paths: evidence.broken_paths.into_iter().take(BROKEN_PATHS_MAX).collect(),
        };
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

    /// Returns the recent report of the node that runs the task.
    pub(super) fn about(&self, task: &Task, now: Monotonic) -> Option<&NodeReport> {
        self.recent(task.node?, now)
    }
}

impl NodeReport {
    /// Returns `true` if the report omits the task, although it has room for it.
    pub fn lacks(&self, task: TaskId) -> bool {
        !self.examined.contains(&task) && self.examined.len() < LOAD_REPORT_TASKS_MAX
    }

    fn is_recent(&self, now: Monotonic) -> bool {
        now.since(self.at) <= LOAD_VALID_TIME
    }
}
