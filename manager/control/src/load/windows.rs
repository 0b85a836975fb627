//! The latest load report of each node, and the history of each node and service. Pure.
//!
//! The history of a service contains the sums over its tasks, and not the tasks themselves. It therefore stays complete
//! when tasks are replaced, and 100,000 tasks need little memory.

use std::collections::BTreeMap;
use std::ops::Range;

use model::limits::{
    LOAD_PERIOD, LOAD_POINTS_MAX, LOAD_REPORT_PAUSE_MIN, LOAD_REPORT_TASKS_MAX, LOAD_VALID_TIME,
};
use model::object::{NodeId, ServiceId, TaskId};
use model::time::Monotonic;
use model::wire::load::{LoadSample, RequestSample, TaskExclusion};
use store::Tables;

use super::history::{LoadHistory, interval_at};
use super::unrecorded::UnrecordedLoad;
use super::values::LoadValues;
use crate::evidence::NodeReports;

#[derive(Debug, Default)]
pub struct LoadWindows {
    pub(super) evidence: NodeReports,
    nodes: BTreeMap<NodeId, NodeWindow>,
    services: BTreeMap<ServiceId, LoadHistory>,
    pub unrecorded: UnrecordedLoad,
    /// When the current values were last added to the histories, or when the first report arrived if this has not
    /// happened yet.
    added_at: Option<Monotonic>,
    /// When the first report arrived. Older parts of the histories are unknown.
    begun_at: Option<Monotonic>,
}

#[derive(Debug)]
struct NodeWindow {
    reported_at: Monotonic,
    sample: LoadSample,
    /// Ordered by ID.
    tasks: Vec<MeasuredTask>,
    requests: Vec<RequestSample>,
    exclusions: Vec<TaskExclusion>,
    history: LoadHistory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeasuredTask {
    pub id: TaskId,
    pub service: ServiceId,
    pub sample: LoadSample,
}

/// Current load of a service.
#[derive(Clone, Copy, Debug)]
pub struct ServiceSum {
    /// Number of tasks in the sum.
    pub tasks: u64,
    pub values: LoadValues,
}

/// Selects the tasks in a report that are assigned to its sender, because a compromised node can report any task.
/// Ignores a task whose ID is not greater than all IDs before it, so that a node cannot repeat a task.
pub fn tasks_of_node(
    tables: &Tables,
    node: NodeId,
    reported: Vec<(TaskId, LoadSample)>,
) -> Vec<MeasuredTask> {
    let mut last = None;
    let tasks = reported.into_iter().take(LOAD_REPORT_TASKS_MAX).filter_map(|(id, sample)| {
        if last.is_some_and(|last| id <= last) {
            return None;
        }
        last = Some(id);
        let task = tables.tasks.get(id).filter(|task| task.node == Some(node))?;
        Some(MeasuredTask { id, service: task.service, sample })
    });
    tasks.collect()
}

impl LoadWindows {
    /// Returns `false` if the last report of the node is so recent that the next one must be ignored.
    pub fn accepts_report(&self, node: NodeId, now: Monotonic) -> bool {
        self.nodes.get(&node).is_none_or(|known| now.since(known.reported_at) >= LOAD_REPORT_PAUSE_MIN)
    }

    /// Replaces the load of a node and of all its tasks.
    pub fn record(
        &mut self,
        node: NodeId,
        sample: LoadSample,
        tasks: Vec<MeasuredTask>,
        mut requests: Vec<RequestSample>,
        mut exclusions: Vec<TaskExclusion>,
        now: Monotonic,
    ) {
        requests.truncate(LOAD_REPORT_TASKS_MAX);
        requests.shrink_to_fit();
        exclusions.truncate(LOAD_REPORT_TASKS_MAX);
        exclusions.shrink_to_fit();
        let history = self.nodes.remove(&node).map(|known| known.history).unwrap_or_default();
        self.nodes
            .insert(node, NodeWindow { reported_at: now, sample, tasks, requests, exclusions, history });
        self.begun_at.get_or_insert(now);
        let added_at = *self.added_at.get_or_insert(now);
        if now.since(added_at) >= LOAD_PERIOD {
            self.added_at = Some(now);
            self.extend_histories(now);
        }
    }

    /// Adds the current values to the histories, and removes nodes and services whose histories are now empty.
    fn extend_histories(&mut self, now: Monotonic) {
        for (service, sum) in self.service_sums(now, |_| true) {
            self.services.entry(service).or_default().add(sum.values, now);
        }
        self.services.retain(|_, history| history.forget_old(now));
        self.nodes.retain(|_, node| {
            if node.is_current(now) {
                node.history.add(LoadValues::of(&node.sample), now);
            } else {
                node.tasks = Vec::new();
            }
            node.history.forget_old(now)
        });
    }

    /// Returns the current load of each wanted service with measured tasks.
    pub fn service_sums(
        &self,
        now: Monotonic,
        is_wanted: impl Fn(ServiceId) -> bool,
    ) -> BTreeMap<ServiceId, ServiceSum> {
        let mut sums = BTreeMap::new();
        let tasks = self.nodes.values().filter(|node| node.is_current(now)).flat_map(|node| &node.tasks);
        for task in tasks.filter(|task| is_wanted(task.service)) {
            let sum = sums.entry(task.service).or_insert(ServiceSum { tasks: 0, values: LoadValues::NONE });
            sum.tasks += 1;
            sum.values = sum.values.plus(&LoadValues::of(&task.sample));
        }
        sums
    }

    /// Returns the requests in the recent reports of all nodes.
    pub fn requests(&self, now: Monotonic) -> impl Iterator<Item = &RequestSample> {
        self.nodes.values().filter(move |node| node.is_current(now)).flat_map(|node| &node.requests)
    }

    /// Returns the exclusions in the recent reports, each with the node that has reported it.
    pub fn exclusions(&self, now: Monotonic) -> impl Iterator<Item = (NodeId, TaskExclusion)> {
        let current = self.nodes.iter().filter(move |(_, node)| node.is_current(now));
        current.flat_map(|(id, node)| node.exclusions.iter().map(|exclusion| (*id, *exclusion)))
    }

    /// Returns the tasks and the requests of each node whose latest report has arrived after this time.
    pub fn reports_after(
        &self,
        time: Monotonic,
    ) -> impl Iterator<Item = (NodeId, &[MeasuredTask], &[RequestSample])> {
        let recent = self.nodes.iter().filter(move |(_, node)| node.reported_at > time);
        recent.map(|(id, node)| (*id, &node.tasks[..], &node.requests[..]))
    }

    /// Returns the numbers of the intervals of which the histories contain values, oldest first. Omits the interval in
    /// progress, and intervals before the first report.
    pub fn complete_intervals(&self, now: Monotonic) -> Range<u32> {
        let end = interval_at(now);
        let begun = self.begun_at.map_or(end, interval_at);
        begun.max(end.saturating_sub(LOAD_POINTS_MAX))..end
    }

    /// Returns the current load of all nodes with a recent report.
    pub fn current_nodes(&self, now: Monotonic) -> impl Iterator<Item = (NodeId, LoadValues)> {
        let current = self.nodes.iter().filter(move |(_, node)| node.is_current(now));
        current.map(|(id, node)| (*id, LoadValues::of(&node.sample)))
    }

    /// Returns the current load of a node, or `None` without a recent report.
    pub fn node(&self, node: NodeId, now: Monotonic) -> Option<LoadValues> {
        Some(LoadValues::of(&self.current(node, now)?.sample))
    }

    /// Returns the current load of a task.
    pub fn task(&self, node: NodeId, task: TaskId, now: Monotonic) -> Option<LoadValues> {
        let tasks = &self.current(node, now)?.tasks;
        let index = tasks.binary_search_by_key(&task, |task| task.id).ok()?;
        tasks.get(index).map(|task| LoadValues::of(&task.sample))
    }

    pub fn history_of_node(&self, node: NodeId) -> Option<&LoadHistory> {
        self.nodes.get(&node).map(|node| &node.history)
    }

    pub fn history_of_service(&self, service: ServiceId) -> Option<&LoadHistory> {
        self.services.get(&service)
    }

    fn current(&self, node: NodeId, now: Monotonic) -> Option<&NodeWindow> {
        self.nodes.get(&node).filter(|node| node.is_current(now))
    }
}

impl NodeWindow {
    fn is_current(&self, now: Monotonic) -> bool {
        now.since(self.reported_at) <= LOAD_VALID_TIME
    }
}
