//! The gate `query`: which PromQL queries the leader sends, and how their results count.

use model::object::{NodeId, ServiceId};
use model::policy::rollout::QUERY_TASKS;
use store::Tables;

use super::{EventSum, ReportedTraffic, services_in_steps};

/// Takes the place of a node in the reports. Nodes have random IDs.
pub(super) const QUERY_SOURCE: NodeId = NodeId(0);
/// Weight of the earlier results when a query ends. Without new results, the gate therefore becomes unknown again.
pub(super) const EARLIER_RESULTS_WEIGHT: f64 = 0.8;
/// Maximum number of old tasks, and of new tasks, that a query names. Further tasks are not measured.
const QUERY_TASKS_MAX: usize = 100;

/// The queries for one rollout.
#[derive(Debug)]
pub struct QueryCheck {
    pub service: ServiceId,
    pub new: String,
    /// `None` if the query does not distinguish between tasks.
    pub old: Option<String>,
}

pub fn query_checks(tables: &Tables) -> Vec<QueryCheck> {
    let checks = services_in_steps(tables).filter_map(|(service, status)| {
        let query = service.spec().policy().rollout.query.as_ref()?;
        let for_tasks = |is_new: bool| {
            let tasks = tables.tasks_of_service(service.id);
            let tasks = tasks.filter(|task| task.is_serving() && status.split.is_new(task.spec) == is_new);
            let ids: Vec<String> = tasks.take(QUERY_TASKS_MAX).map(|task| task.id.to_string()).collect();
            // An empty pattern would match all series without the label.
            query.replace(QUERY_TASKS, &if ids.is_empty() { "none".into() } else { ids.join("|") })
        };
        let old = query.contains(QUERY_TASKS).then(|| for_tasks(false));
        Some(QueryCheck { service: service.id, new: for_tasks(true), old })
    });
    checks.collect()
}

/// Adds the results for the old and the new tasks, or `None` if one of the queries has failed.
pub fn record_query(service: ServiceId, results: Option<(f64, f64)>, traffic: &mut ReportedTraffic) {
    let both = traffic.entry((service, QUERY_SOURCE)).or_default();
    if let Some((old, new)) = results {
        both.old.query = EventSum { count: 1.0, sum: old };
        both.new.query = EventSum { count: 1.0, sum: new };
    }
}
