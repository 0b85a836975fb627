//! Load of the nodes, services and tasks of the last ten minutes. Only the leader has it, and only in memory: a new
//! leader starts without data and has current values after one interval of the nodes' reports.
//!
//! - `windows`: the latest report of each node, and the history of each node and service.
//! - `values`, `history`: sums and means of measured values. `unrecorded`: the input of `crate::history`.
//! - `view`, `overview`, `exclusions`: present the data for the API and for metrics.
//!
//! Tasks that are not assigned to the sender of a report are ignored.

mod exclusions;
mod history;
mod overview;
mod requests;
mod rollouts;
mod unrecorded;
mod values;
mod view;
mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use model::engine_api::load::ServiceLoad;
use model::limits::{LOAD_PERIOD, LOAD_REPORT_TASKS_MAX};
use model::object::scaling::replicas;
use model::object::{NodeId, ServiceId, Task, TaskId, TaskState};
use model::time::{Clock, Monotonic, Timestamp};
use model::wire::load::LoadReport;
use serde::{Deserialize, Serialize};

pub use self::overview::OverviewLoad;
use self::view::LoadView;
use self::windows::LoadWindows;
use crate::evidence::NodeReports;
use crate::rollouts::ReportedTraffic;
use crate::scaling::{ServiceUsage, TaskUsage, scaled_services};
use store::Tables;

/// The objects whose load a client requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadQuery {
    Cluster,
    Node(NodeId),
    Service(ServiceId),
    /// Like `Service`, but the response contains only these tasks of the service.
    ServiceTasks(ServiceId, Vec<TaskId>),
    /// All nodes, and the histories of these services, as an `OverviewLoad`.
    Overview(Vec<ServiceId>),
    /// The failing tasks of a service that receive less traffic, as a list of sentences.
    Exclusions(ServiceId),
}

/// The load that this manager has received as the leader. Clones share the data.
#[derive(Clone, Default)]
pub struct LeaderLoad(Arc<Mutex<LoadWindows>>);

impl LeaderLoad {
    /// Stores the report of the node `from`. Returns `false` and ignores the report if the node sends reports too
    /// often.
    pub fn record(&self, from: NodeId, report: LoadReport, tables: &Tables, now: Monotonic) -> bool {
        let is_accepted = self.lock().accepts_report(from, now);
        if is_accepted {
            self.lock().unrecorded.count(from, &report, tables);
            let examined = report.tasks.iter().take(LOAD_REPORT_TASKS_MAX).map(|(task, _)| *task).collect();
            self.lock().evidence.record(from, report.evidence, examined, now);
            let tasks = windows::tasks_of_node(tables, from, report.tasks);
            self.lock().record(from, report.node, tasks, report.requests, report.exclusions, now);
        }
        is_accepted
    }

    /// Removes all data, because the leadership of this manager has begun or ended.
    pub fn clear(&self) {
        *self.lock() = LoadWindows::default();
    }

    /// Returns the response to a query as JSON.
    pub fn respond(&self, query: &LoadQuery, tables: &Tables, clock: &dyn Clock) -> Vec<u8> {
        let json = match query {
            LoadQuery::Cluster => serde_json::to_vec(&self.view(tables, clock, |view| view.cluster())),
            LoadQuery::Node(node) => serde_json::to_vec(&self.view(tables, clock, |view| view.node(*node))),
            LoadQuery::Service(service) => {
                serde_json::to_vec(&self.view(tables, clock, |view| view.service(*service, |_| true)))
            }
            LoadQuery::ServiceTasks(service, wanted) => {
                let wanted: BTreeSet<TaskId> = wanted.iter().copied().collect();
                let is_wanted = |task| wanted.contains(&task);
                serde_json::to_vec(&self.view(tables, clock, |view| view.service(*service, is_wanted)))
            }
            LoadQuery::Exclusions(service) => {
                serde_json::to_vec(&self.view(tables, clock, |view| exclusions::describe(&view, *service)))
            }
            LoadQuery::Overview(services) => {
                let load = overview::overview(&self.lock(), services, clock.monotonic());
                serde_json::to_vec(&load)
            }
        };
        json.expect("the types have only string keys")
    }

    /// Returns the current load of all services, ordered by ID.
    pub fn services(&self, tables: &Tables, clock: &dyn Clock) -> Vec<ServiceLoad> {
        self.view(tables, clock, |view| view.services())
    }

    /// Returns the current load of the services that are scaled automatically.
    pub fn usage(
        &self,
        tables: &Tables,
        now: Monotonic,
        wall: Timestamp,
    ) -> BTreeMap<ServiceId, ServiceUsage> {
        let windows = self.lock();
        let mut usages = BTreeMap::new();
        for service in scaled_services(tables) {
            let serving = tables.tasks_of_service(service.id).filter(|task| task.is_serving());
            let tasks = serving.filter_map(|task| {
                let load = windows.task(task.node?, task.id, now)?.to_api();
                Some(TaskUsage { load, serving_for: wall.since(task.status.applied_at) })
            });
            let is_running = |task: &&Arc<Task>| task.should_run() && task.status.state == TaskState::Running;
            let running = tables.tasks_of_service(service.id).filter(is_running).count() as u64;
            let not_running = replicas(service.spec()).unwrap_or_default().saturating_sub(running);
            usages.insert(
                service.id,
                ServiceUsage { tasks: tasks.collect(), not_running, ..ServiceUsage::default() },
            );
        }
        for sample in windows.requests(now) {
            if let Some(usage) = usages.get_mut(&sample.service) {
                usage.requests_per_second += sample.requests as f64 / LOAD_PERIOD.as_secs_f64();
            }
        }
        usages
    }

    pub(crate) fn evidence(&self) -> NodeReports {
        self.lock().evidence.clone()
    }

    /// Returns the traffic of rollouts in the reports that have arrived after this time.
    pub fn rollout_traffic(&self, tables: &Tables, after: Monotonic) -> ReportedTraffic {
        rollouts::traffic(&self.lock(), tables, after)
    }

    /// Calls `read` with the load data, which is locked until `read` returns.
    fn view<T>(&self, tables: &Tables, clock: &dyn Clock, read: impl FnOnce(LoadView<'_>) -> T) -> T {
        read(LoadView { windows: &self.lock(), tables, now: clock.monotonic(), wall: clock.now() })
    }

    fn lock(&self) -> MutexGuard<'_, LoadWindows> {
        self.0.lock().expect("no holder panics")
    }
}

#[cfg(test)]
mod tests;
