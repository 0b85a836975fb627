//! Presents the load of nodes, services and tasks for the API. Pure.

use std::sync::Arc;

use model::engine_api::load::{ClusterLoad, NodeLoad, ServiceLoad, TaskLoad};
use model::object::{Node, NodeId, NodeState, Service, ServiceId, Task, TaskId, TaskState};
use model::time::{Monotonic, Timestamp};
use store::Tables;

use super::requests;
use super::values::LoadValues;
use super::windows::LoadWindows;

/// Maximum number of services, and of tasks, in a response about load. If there are more, the response contains those
/// that use the most processor time.
const LOAD_ENTRIES_MAX: usize = 20_000;

pub struct LoadView<'a> {
    pub windows: &'a LoadWindows,
    pub tables: &'a Tables,
    pub now: Monotonic,
    /// The wall clock time of `now`.
    pub wall: Timestamp,
}

/// A running task with its current load, if it is known.
struct RunningTask<'a> {
    task: &'a Task,
    service: &'a Service,
    node: &'a Node,
    load: Option<LoadValues>,
}

impl<'a> LoadView<'a> {
    /// Returns the current load of all nodes, and of the services. If there are more than `LOAD_ENTRIES_MAX` services,
    /// returns only those that use the most processor time.
    pub fn cluster(&self) -> ClusterLoad {
        let mut services = self.services();
        keep_busiest(&mut services, |service| service.load.as_ref()?.cpus);
        ClusterLoad {
            nodes: self.tables.nodes.iter().map(|node| self.node_summary(node)).collect(),
            services,
        }
    }

    /// Returns the current load of all services, ordered by ID.
    pub fn services(&self) -> Vec<ServiceLoad> {
        let sums = self.windows.service_sums(self.now, |_| true);
        let mut requests = requests::by_service(self.windows.requests(self.now));
        let services = self.tables.services.iter().filter(|service| !service.removed).map(|service| {
            let sum = sums.get(&service.id);
            ServiceLoad {
                id: service.id.to_string(),
                name: service.name().into(),
                measured_tasks: sum.map_or(0, |sum| sum.tasks),
                load: sum.map(|sum| sum.values.to_api()),
                requests: requests.remove(&service.id).unwrap_or_default(),
                ..ServiceLoad::default()
            }
        });
        services.collect()
    }

    /// Returns the load of a service with its history, and the load of the running tasks for which `is_wanted` returns
    /// `true`. If there are too many of these tasks, returns only those that use the most processor time. The result is
    /// empty if the service no longer exists.
    pub fn service(&self, id: ServiceId, is_wanted: impl Fn(TaskId) -> bool) -> ServiceLoad {
        let Some(service) = self.tables.services.get(id) else { return ServiceLoad::default() };
        let mut tasks = self.running(self.tables.tasks_of_service(id));
        let measured: Vec<LoadValues> = tasks.iter().filter_map(|task| task.load).collect();
        tasks.retain(|running| is_wanted(running.task.id));
        let sum = measured.iter().fold(LoadValues::NONE, |sum, values| sum.plus(values));
        let history = self.windows.history_of_service(id);
        let samples = self.windows.requests(self.now).filter(|sample| sample.service == id);
        ServiceLoad {
            id: id.to_string(),
            name: service.name().into(),
            measured_tasks: measured.len() as u64,
            load: (!measured.is_empty()).then(|| sum.to_api()),
            requests: requests::by_service(samples).remove(&id).unwrap_or_default(),
            history: history.map(|history| history.points(self.now, self.wall)).unwrap_or_default(),
            tasks: listed(tasks),
        }
    }

    /// Returns the load of a node with its tasks and its history. If the node has too many tasks, returns only those
    /// that use the most processor time. The result is empty if the node no longer exists.
    pub fn node(&self, id: NodeId) -> NodeLoad {
        let Some(node) = self.tables.nodes.get(id) else { return NodeLoad::default() };
        let history = self.windows.history_of_node(id);
        NodeLoad {
            history: history.map(|history| history.points(self.now, self.wall)).unwrap_or_default(),
            tasks: listed(self.running(self.tables.tasks_on_node(id))),
            ..self.node_summary(node)
        }
    }

    fn node_summary(&self, node: &Node) -> NodeLoad {
        let resources = node.description.as_ref().map(|description| &description.resources);
        NodeLoad {
            id: node.id.to_string(),
            hostname: node.hostname().into(),
            cpus: resources.map_or(0.0, |resources| resources.nano_cpus as f64 / 1e9),
            memory_total_bytes: resources
                .map_or(0, |resources| u64::try_from(resources.memory_bytes).unwrap_or_default()),
            load: self.windows.node(node.id, self.now).map(LoadValues::to_api),
            ..NodeLoad::default()
        }
    }

    /// Returns the running tasks with their current load, if it is known. Omits tasks of nodes that are down.
    fn running(&self, tasks: impl Iterator<Item = &'a Arc<Task>>) -> Vec<RunningTask<'a>> {
        let running = tasks.filter(|task| task.status.state == TaskState::Running);
        let loads = running.filter_map(|task| {
            let node =
                self.tables.nodes.get(task.node?).filter(|node| node.status.state != NodeState::Down)?;
            let service = self.tables.services.get(task.service)?;
            Some(RunningTask { task, service, node, load: self.windows.task(node.id, task.id, self.now) })
        });
        loads.collect()
    }
}

impl RunningTask<'_> {
    fn to_api(&self) -> TaskLoad {
        let Self { task, service, node, load } = self;
        TaskLoad {
            id: task.id.to_string(),
            name: format!("{}.{}", service.name(), task.slot),
            node_id: node.id.to_string(),
            hostname: node.hostname().into(),
            memory_limit_bytes: memory_limit(service, task),
            load: load.map(LoadValues::to_api),
        }
    }
}

fn memory_limit(service: &Service, task: &Task) -> u64 {
    let limit = service.spec_at(task.spec).map(|spec| spec.task.resources.limits.memory_bytes);
    limit.and_then(|limit| u64::try_from(limit).ok()).unwrap_or_default()
}

fn listed(mut tasks: Vec<RunningTask<'_>>) -> Vec<TaskLoad> {
    keep_busiest(&mut tasks, |task| task.load?.to_api().cpus);
    tasks.iter().map(RunningTask::to_api).collect()
}

/// Limits the size of a response. If there are too many entries, keeps those that use the most processor time.
fn keep_busiest<T>(entries: &mut Vec<T>, cpus: impl Fn(&T) -> Option<f64>) {
    if entries.len() > LOAD_ENTRIES_MAX {
        let cpus = |entry: &T| cpus(entry).unwrap_or_default();
        entries.sort_by(|one, other| cpus(other).total_cmp(&cpus(one)));
        entries.truncate(LOAD_ENTRIES_MAX);
    }
}
