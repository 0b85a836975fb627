//! Counts the tasks of all nodes and services. Pure.
//!
//! Reads every task only once, in the order of the table. In a large cluster, this is several times faster than reading
//! the tasks of each node and each service.

use std::collections::HashMap;
use std::sync::Arc;

use control::placement::ReservationSums;
use model::object::{NodeId, NodeState, Service, ServiceId, Task, TaskState};
use store::Tables;

use super::tasks::is_shown;
use crate::service::count::TaskCounter;

pub struct ClusterCounts<'a> {
    pub nodes: HashMap<NodeId, NodeCounts>,
    services: HashMap<ServiceId, (&'a Service, TaskCounter)>,
    /// Number of tasks in the cluster that are assigned to a node, should run and have not completed.
    pub assigned_tasks: usize,
    /// Tasks that should run but are not assigned to a node yet.
    pub unassigned: Vec<&'a Arc<Task>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct NodeCounts {
    is_down: bool,
    pub running_tasks: u64,
    pub reserved: ReservationSums,
}

impl<'a> ClusterCounts<'a> {
    pub fn of(tables: &'a Tables) -> Self {
        let nodes = tables.nodes.iter().map(|node| {
            let is_down = node.status.state == NodeState::Down;
            (node.id, NodeCounts { is_down, ..NodeCounts::default() })
        });
        let services =
            tables.services.iter().map(|service| (service.id, (&**service, TaskCounter::default())));
        let mut counts = Self {
            nodes: nodes.collect(),
            services: services.collect(),
            assigned_tasks: 0,
            unassigned: Vec::new(),
        };
        tables.tasks.iter().for_each(|task| counts.add(task));
        counts
    }

    fn add(&mut self, task: &'a Arc<Task>) {
        let Some((service, counter)) = self.services.get_mut(&task.service) else { return };
        let node = task.node.and_then(|node| self.nodes.get_mut(&node));
        let is_lost = task.node.is_some() && node.as_ref().is_none_or(|node| node.is_down);
        counter.add(service, task, is_lost);
        if let Some(node) = node {
            node.reserved.add(service, task);
            let is_running = task.status.state == TaskState::Running && task.should_run() && !is_lost;
            node.running_tasks += u64::from(is_running);
            self.assigned_tasks += usize::from(is_shown(task));
        } else if task.node.is_none() && is_shown(task) {
            self.unassigned.push(task);
        }
    }

    /// Returns the numbers of running, stopping, completed and desired tasks of a service.
    pub fn service(&self, service: ServiceId) -> TaskCounter {
        self.services.get(&service).map(|(_, counter)| *counter).unwrap_or_default()
    }
}
