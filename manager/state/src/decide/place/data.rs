//! Finds the nodes on which a task has its data: local volumes and writable folders.
//!
//! Pure. The store records which copies of the data exist (`decide::volumes`). A task that is assigned but has not started
//! yet has no record, so this module also tracks the data of all tasks on nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use common::object::volume::{LostDataPolicy, local_data, local_data_of_slot, lost_data_policy};
use common::object::volume_job::VolumeJob;
use common::object::{
    LocalData, NodeAvailability, NodeId, NodeState, ServiceId, ServiceMode, ServiceSpec, Task, TaskId,
    TaskSlot,
};

use super::ids::ById;
use crate::store::Tables;

/// On which nodes a task can run because of its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataLocation {
    /// The task has no data yet. Nodes with an outdated copy are excluded, because the task would continue with old data
    /// there, and so are nodes whose copy is moving.
    Anywhere { excluded: BTreeMap<NodeId, LocalData> },
    /// The node with the data of the task is excluded because of this volume or folder.
    Excluded { node: NodeId, data: LocalData },
    /// Only these nodes have the data.
    OnNodes { nodes: BTreeSet<NodeId>, data: LocalData },
    /// The task needs two volumes or folders that no node has both of.
    Split { first: (LocalData, NodeId), second: (LocalData, NodeId) },
}

/// Local data of all tasks that are assigned to a node and have not ended, including tasks on lost nodes.
#[derive(Clone, Debug, Default)]
pub struct DataUsers {
    by_data: BTreeMap<Arc<LocalData>, BTreeMap<TaskId, DataUser>>,
    by_task: HashMap<TaskId, Vec<Arc<LocalData>>, ById>,
    /// Services whose tasks use the data, with the number of their task groups. Names can contain templates.
    services: BTreeMap<LocalData, BTreeMap<ServiceId, u32>>,
    /// A task has released its data, so a waiting task may be able to start on another node.
    pub has_released: bool,
}

#[derive(Clone, Debug)]
struct DataUser {
    node: NodeId,
    service: ServiceId,
    slot: u64,
}

/// Returns the spec if its tasks store data on their nodes. A task of a global service always has the data of its node.
pub fn spec_with_data(spec: &Arc<ServiceSpec>) -> Option<Arc<ServiceSpec>> {
    (!spec.mode.is_global() && !local_data(&spec.task.container).is_empty()).then(|| spec.clone())
}

/// Returns the data that only the node of this task has, or `None` if the task can be replaced on another node.
pub fn bound_data(tables: &Tables, task: &Task) -> Option<LocalData> {
    let (Some(node), TaskSlot::Number(slot)) = (task.node, task.slot) else { return None };
    let spec = spec_with_data(tables.services.get(task.service)?.spec_at(task.spec)?)?;
    let description = tables.nodes.get(node).and_then(|node| node.description.as_ref());
    local_data_of_slot(&spec, task.service, slot).into_iter().find(|data| {
        let is_outdated = tables.copies_of(data).any(|copy| copy.node == node && copy.is_outdated);
        let is_unchanged = data.is_project() && !tables.copies_of(data).any(|copy| copy.node == node);
        !is_outdated
            && !is_unchanged
            && lost_data_policy(&spec, data) == LostDataPolicy::Wait
            && !description.is_some_and(|node| data.is_on_network(node))
    })
}

/// Returns the node for which a task waits, because this node has the task's data and cannot run it: the node is down,
/// drained or no longer in the cluster.
pub fn awaited_data(tables: &Tables, task: &Task) -> Option<(LocalData, NodeId)> {
    let is_available = |node: NodeId| {
        let node = tables.nodes.get(node);
        node.is_some_and(|node| {
            node.status.state == NodeState::Ready && node.spec.availability == NodeAvailability::Active
        })
    };
    match task.node {
        _ if !task.should_run() || task.status.state.is_final() => None,
        Some(node) => {
            let is_down = tables.nodes.get(node).is_none_or(|node| node.status.state == NodeState::Down);
            is_down.then(|| bound_data(tables, task)).flatten().map(|data| (data, node))
        }
        None => {
            let spec = spec_with_data(tables.services.get(task.service)?.spec_at(task.spec)?)?;
            let slot = task.slot.number();
            match DataUsers::default().locate(tables, task.service, &spec, slot) {
                DataLocation::OnNodes { nodes, data } if !nodes.iter().any(|node| is_available(*node)) => {
                    nodes.first().map(|node| (data, *node))
                }
                DataLocation::Anywhere { .. }
                | DataLocation::Excluded { .. }
                | DataLocation::OnNodes { .. }
                | DataLocation::Split { .. } => None,
            }
        }
    }
}

impl DataUsers {
    /// Records the data of a task that is assigned to a node.
    pub fn add(&mut self, task: TaskId, node: NodeId, service: ServiceId, spec: &ServiceSpec, slot: u64) {
        let data: Vec<_> = local_data_of_slot(spec, service, slot).into_iter().map(Arc::new).collect();
        for data in &data {
            let users = self.by_data.entry(data.clone()).or_default();
            users.insert(task, DataUser { node, service, slot });
        }
        self.by_task.insert(task, data);
    }

    pub fn remove(&mut self, task: TaskId) {
        for data in self.by_task.remove(&task).into_iter().flatten() {
            self.has_released = true;
            if let Some(users) = self.by_data.get_mut(&data) {
                users.remove(&task);
                if users.is_empty() {
                    self.by_data.remove(&data);
                }
            }
        }
    }

    pub fn add_group(&mut self, service: ServiceId, spec: &ServiceSpec) {
        for data in local_data(&spec.task.container) {
            *self.services.entry(data).or_default().entry(service).or_default() += 1;
        }
    }

    pub fn remove_group(&mut self, service: ServiceId, spec: &ServiceSpec) {
        for data in local_data(&spec.task.container) {
            let Some(services) = self.services.get_mut(&data) else { continue };
            super::nodes::decrement(services, &service);
            if services.is_empty() {
                self.services.remove(&data);
            }
        }
    }

    /// Returns where the task of a slot can run because of its data.
    pub fn locate(&self, tables: &Tables, service: ServiceId, spec: &ServiceSpec, slot: u64) -> DataLocation {
        let is_single = match spec.mode {
            ServiceMode::Replicated { replicas } => replicas <= 1,
            ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => true,
        };
        // If services share data, all of their tasks need the same copy.
        let is_shared = |services: &BTreeMap<ServiceId, u32>| services.len() > 1;
        let mut data = local_data(&spec.task.container).into_iter();
        let one_copy = is_single || data.any(|data| self.services.get(&data).is_some_and(is_shared));
        let mut excluded = BTreeMap::new();
        let mut found: Option<(BTreeSet<NodeId>, LocalData)> = None;
        for data in local_data_of_slot(spec, service, slot) {
            let copies = self.copies(tables, service, spec, slot, &data);
            let may_be_lost = lost_data_policy(spec, &data) == LostDataPolicy::Empty;
            // After a rollback, tasks must be able to return to the node of released project files.
            let may_return = may_be_lost || data.is_project();
            let outdated = copies.iter().filter(|(_, copy)| **copy == KnownCopy::Outdated && !may_return);
            let moving = tables
                .copies_of(&data)
                .filter(|copy| copy.active_job().is_some_and(VolumeJob::excludes_tasks));
            let unusable = outdated.map(|(node, _)| *node).chain(moving.map(|copy| copy.node));
            excluded.extend(unusable.map(|node| (node, data.clone())));
            let with = |wanted: KnownCopy| -> BTreeSet<NodeId> {
                copies.iter().filter(|(_, copy)| **copy >= wanted).map(|(node, _)| *node).collect()
            };
            let mut nodes = with(KnownCopy::OfSlot);
            if nodes.is_empty() && one_copy {
                nodes = with(KnownCopy::OfOthers);
            }
            if may_be_lost {
                nodes.retain(|node| is_in_use(tables, *node));
            }
            if nodes.is_empty() {
                continue;
            }
            found = match found {
                None => Some((nodes, data)),
                Some((others, first)) => {
                    let both: BTreeSet<NodeId> = nodes.intersection(&others).copied().collect();
                    if let (true, Some(one), Some(other)) = (both.is_empty(), others.first(), nodes.first()) {
                        return DataLocation::Split { first: (first, *one), second: (data, *other) };
                    }
                    Some((both, first))
                }
            };
        }
        let Some((mut nodes, data)) = found else { return DataLocation::Anywhere { excluded } };
        for (node, data) in excluded {
            if nodes.remove(&node) && nodes.is_empty() {
                return DataLocation::Excluded { node, data };
            }
        }
        DataLocation::OnNodes { nodes, data }
    }

    /// Returns the copies of this data on all nodes, from the point of view of one slot.
    fn copies(
        &self,
        tables: &Tables,
        service: ServiceId,
        spec: &ServiceSpec,
        slot: u64,
        data: &LocalData,
    ) -> BTreeMap<NodeId, KnownCopy> {
        let is_of_slot = |users: &BTreeMap<String, BTreeSet<u64>>| {
            users.get(&spec.name).is_some_and(|slots| slots.contains(&slot))
        };
        let users = self.by_data.get(data).into_iter().flat_map(BTreeMap::values);
        let mut copies = BTreeMap::new();
        for user in users {
            let is_own = (user.service, user.slot) == (service, slot);
            // Project files without a record are unchanged so far. The previous task of the slot can still change them, so
            // its successor stays on the node or waits until that task has ended, unless the node is lost.
            let is_lost =
                || tables.nodes.get(user.node).is_none_or(|node| node.status.state == NodeState::Down);
            if data.is_project() && (!is_own || is_lost()) {
                continue;
            }
            let copy = if is_own { KnownCopy::OfSlot } else { KnownCopy::OfOthers };
            let known = copies.entry(user.node).or_insert(copy);
            *known = copy.max(*known);
        }
        for copy in tables.copies_of(data) {
            let known = copies.entry(copy.node).or_insert(KnownCopy::OfOthers);
            if copy.is_outdated {
                *known = KnownCopy::Outdated;
            } else if is_of_slot(&copy.users) {
                *known = KnownCopy::OfSlot;
            }
        }
        copies.retain(|node, _| {
            let description = tables.nodes.get(*node).and_then(|node| node.description.as_ref());
            !description.is_some_and(|node| data.is_on_network(node))
        });
        copies
    }
}

/// A copy of local data, from the point of view of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum KnownCopy {
    Outdated,
    /// Only other slots or services have used the copy.
    OfOthers,
    OfSlot,
}

/// Returns `true` if the node can be expected to run tasks again soon.
fn is_in_use(tables: &Tables, node: NodeId) -> bool {
    tables.nodes.get(node).is_some_and(|node| {
        node.status.state != NodeState::Down && node.spec.availability != NodeAvailability::Drain
    })
}
