//! Finds the nodes on which a task has its data: local volumes and writable folders.
//!
//! Pure. The store records which copies of the data exist (`services::data`). A task that is assigned but has not started
//! yet has no record, so this module also tracks the data of all tasks on nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use model::object::group::GroupMember;
use model::object::replica_data::{declared_as_shared, exclusive_data};
use model::object::volume::{local_data, local_data_of_slot};
use model::object::{LocalData, NodeId, Service, ServiceId, ServiceMode, ServiceSpec, TaskId};
use model::policy::data::LostDataPolicy;
use store::Tables;

use super::copies::{CopySearch, Exclusion};
use super::fits;
use super::ids::ById;
use super::task_data::{data_of_slot, policy_of};

/// On which nodes a task can run because of its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataLocation {
    /// The task has no data yet.
    Anywhere { excluded: BTreeMap<NodeId, Exclusion> },
    /// The node with the data of the task is excluded.
    Excluded { node: NodeId, exclusion: Exclusion },
    /// Only these nodes have the data.
    OnNodes { nodes: BTreeSet<NodeId>, data: LocalData },
    /// The task needs two volumes or folders that no node has both of.
    Split { first: (LocalData, NodeId), second: (LocalData, NodeId) },
}

impl DataLocation {
    pub fn permits(&self, node: NodeId) -> bool {
        match self {
            Self::Anywhere { excluded } => !excluded.contains_key(&node),
            Self::OnNodes { nodes, .. } => nodes.contains(&node),
            Self::Excluded { .. } | Self::Split { .. } => false,
        }
    }
}

/// Local data of all tasks that are assigned to a node and have not ended, including tasks on lost nodes.
#[derive(Clone, Debug, Default)]
pub struct DataUsers {
    by_data: BTreeMap<Arc<LocalData>, BTreeMap<TaskId, Vec<DataUser>>>,
    by_task: HashMap<TaskId, Vec<Arc<LocalData>>, ById>,
    /// Services whose current spec uses the data. Names can contain templates.
    services: BTreeMap<LocalData, BTreeSet<ServiceId>>,
    by_service: HashMap<ServiceId, BTreeSet<LocalData>, ById>,
    /// A task has released its data, so a waiting task may be able to start on another node.
    pub has_released: bool,
}

#[derive(Clone, Debug)]
pub(super) struct DataUser {
    pub node: NodeId,
    pub service: ServiceId,
    pub slot: u64,
}

/// Returns the spec if its tasks store data on their nodes. A task of a global service always has the data of its node.
pub fn spec_with_data(spec: &Arc<ServiceSpec>) -> Option<Arc<ServiceSpec>> {
    (!spec.mode.is_global() && !local_data(&spec.task.container).is_empty()).then(|| spec.clone())
}

impl DataUsers {
    /// Creates the state for the services in the tables, without their tasks.
    pub fn of_services(tables: &Tables) -> Self {
        let mut users = Self::default();
        tables.services.iter().for_each(|service| users.sync_service(tables, service.id));
        users
    }

    /// Records the data of a task that is assigned to a node. A main task also holds the data of its members.
    pub fn add(&mut self, task: TaskId, node: NodeId, service: ServiceId, spec: &ServiceSpec, slot: u64) {
        let data: Vec<_> = local_data_of_slot(spec, service, slot).into_iter().map(Arc::new).collect();
        for data in &data {
            let users = self.by_data.entry(data.clone()).or_default();
            users.entry(task).or_default().push(DataUser { node, service, slot });
        }
        self.by_task.entry(task).or_default().extend(data);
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

    /// Records the data in the current spec of a service that was created, changed or removed.
    pub fn sync_service(&mut self, tables: &Tables, id: ServiceId) {
        for data in self.by_service.remove(&id).into_iter().flatten() {
            self.has_released = true;
            let services = self.services.entry(data.clone()).or_default();
            services.remove(&id);
            if services.is_empty() {
                self.services.remove(&data);
            }
        }
        let service = tables.services.get(id).filter(|service| !service.removed);
        let Some(spec) = service.and_then(|service| spec_with_data(service.spec())) else { return };
        let data = local_data(&spec.task.container);
        for data in &data {
            self.services.entry(data.clone()).or_default().insert(id);
        }
        self.by_service.insert(id, data);
    }

    /// Returns where the task of a slot can run together with its members.
    pub fn locate(
        &self,
        tables: &Tables,
        main: (&Service, &ServiceSpec),
        members: &[GroupMember],
        slot: u64,
    ) -> DataLocation {
        let members = tables.member_specs(members).map(|(service, spec)| (service, &**spec));
        let mut all_excluded = BTreeMap::new();
        let mut required = Vec::new();
        let mut following = Vec::new();
        for (service, spec) in [main].into_iter().chain(members) {
            match self.locate_shared(tables, service, spec, slot) {
                DataLocation::Anywhere { excluded } => all_excluded.extend(excluded),
                DataLocation::OnNodes { nodes, data } if follows_other_data(service, spec, &data) => {
                    following.push((nodes, data))
                }
                DataLocation::OnNodes { nodes, data } => required.push((nodes, data)),
                blocked @ (DataLocation::Excluded { .. } | DataLocation::Split { .. }) => return blocked,
            }
        }
        let common =
            required.into_iter().try_fold(None, |found, (nodes, data)| narrow(found, nodes, data).map(Some));
        match common.map(|found| found.or(following.into_iter().next())) {
            Ok(Some((nodes, data))) => without_excluded(nodes, data, all_excluded),
            Ok(None) => DataLocation::Anywhere { excluded: all_excluded },
            Err(split) => split,
        }
    }

    /// Returns where the task of a slot can run because of its data, and because of the services that share its data.
    fn locate_shared(
        &self,
        tables: &Tables,
        service: &Service,
        spec: &ServiceSpec,
        slot: u64,
    ) -> DataLocation {
        let mut excluded = match self.locate_own(tables, service, spec, slot) {
            DataLocation::Anywhere { excluded } => excluded,
            located => return located,
        };
        // The first task with new data decides the node for all services that share it.
        let partners = self.partners(service.id).into_iter().filter(|id| !is_in_group(tables, service, *id));
        for partner in partners.filter_map(|id| tables.services.get(id)) {
            match self.locate_own(tables, partner, partner.spec(), 1) {
                DataLocation::OnNodes { nodes, data } => return without_excluded(nodes, data, excluded),
                DataLocation::Anywhere { excluded: of_partner } => excluded.extend(of_partner),
                blocked @ (DataLocation::Excluded { .. } | DataLocation::Split { .. }) => return blocked,
            }
            for node in tables.nodes.iter().filter(|node| fits(node, partner.spec()).is_err()) {
                excluded.entry(node.id).or_insert_with(|| Exclusion::UnsuitableFor(partner.name().into()));
            }
        }
        DataLocation::Anywhere { excluded }
    }

    /// Returns two volumes or folders on different nodes, if the service and those that share its data need both.
    pub fn split_of_group(&self, tables: &Tables, service: &Service) -> Option<DataLocation> {
        let mut partners = self.partners(service.id);
        partners.extend(tables.others_in_group(service).map(|other| other.id));
        let members = partners.iter().filter_map(|id| tables.services.get(*id)).map(|service| &**service);
        let mut found = None;
        for member in [service].into_iter().chain(members) {
            match self.locate_own(tables, member, member.spec(), 1) {
                DataLocation::OnNodes { nodes, data } => match narrow(found.take(), nodes, data) {
                    Ok(both) => found = Some(both),
                    Err(split) => return Some(split),
                },
                split @ DataLocation::Split { .. } => return Some(split),
                DataLocation::Anywhere { .. } | DataLocation::Excluded { .. } => {}
            }
        }
        None
    }

    /// Returns the other services that share data with a service, directly or through further services.
    fn partners(&self, service: ServiceId) -> BTreeSet<ServiceId> {
        let mut found = BTreeSet::from([service]);
        let mut left = vec![service];
        let mut visited = BTreeSet::new();
        while let Some(next) = left.pop() {
            // Skip volume names with templates, because the same template can expand to different
            // volumes in different services.
            let data =
                self.by_service.get(&next).into_iter().flatten().filter(|data| !data.name().contains("{{"));
            let sharing =
                data.filter(|data| visited.insert(*data)).filter_map(|data| self.services.get(data));
            left.extend(sharing.flatten().filter(|other| found.insert(**other)));
        }
        found.remove(&service);
        found
    }

    fn locate_own(&self, tables: &Tables, service: &Service, spec: &ServiceSpec, slot: u64) -> DataLocation {
        let is_single = match spec.mode {
            ServiceMode::Replicated { replicas } => replicas <= 1 || slot == 1,
            ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => true,
        };
        // If services share data, all of their tasks need the same copy. Within a group, only the same slots do.
        let is_shared = |data: &LocalData| {
            self.services
                .get(data)
                .is_some_and(|services| services.iter().any(|other| !is_in_group(tables, service, *other)))
        };
        let joins_others = is_single
            || !declared_as_shared(spec).is_empty()
            || local_data(&spec.task.container).iter().any(is_shared);
        let exclusive = exclusive_data(service, spec, slot);
        let mut excluded = BTreeMap::new();
        let mut found = None;
        for data in data_of_slot(tables, service, spec, slot) {
            let is_exclusive = exclusive.contains(&data);
            let running = self.by_data.get(&data).into_iter().flat_map(BTreeMap::values).flatten();
            let copies =
                CopySearch { tables, service, spec, slot, joins_others, is_exclusive }.sort(&data, running);
            excluded.extend(copies.excluded);
            let follows = found.is_some() && follows_other_data(service, spec, &data);
            if !copies.nodes.is_empty() && !follows {
                match narrow(found.take(), copies.nodes, data) {
                    Ok(both) => found = Some(both),
                    Err(split) => return split,
                }
            }
        }
        match found {
            Some((nodes, data)) => without_excluded(nodes, data, excluded),
            None => DataLocation::Anywhere { excluded },
        }
    }
}

/// Anonymous volumes follow the other data of their task, for example after a move.
fn follows_other_data(service: &Service, spec: &ServiceSpec, data: &LocalData) -> bool {
    data.is_anonymous() && policy_of(service, spec, data) == LostDataPolicy::Empty
}

/// Returns `true` if `other` is the service itself, or belongs to the same group.
fn is_in_group(tables: &Tables, service: &Service, other: ServiceId) -> bool {
    other == service.id || tables.others_in_group(service).any(|found| found.id == other)
}

/// Nodes that have all data so far, and the first volume or folder of this data.
type CommonNodes = (BTreeSet<NodeId>, LocalData);

/// Keeps the nodes that also have `data`. Returns `Split` if none is left.
fn narrow(
    found: Option<CommonNodes>,
    nodes: BTreeSet<NodeId>,
    data: LocalData,
) -> Result<CommonNodes, DataLocation> {
    let Some((others, first)) = found else { return Ok((nodes, data)) };
    let both: BTreeSet<NodeId> = nodes.intersection(&others).copied().collect();
    match (others.first(), nodes.first()) {
        (Some(one), Some(other)) if both.is_empty() => {
            Err(DataLocation::Split { first: (first, *one), second: (data, *other) })
        }
        _ => Ok((both, first)),
    }
}

fn without_excluded(
    mut nodes: BTreeSet<NodeId>,
    data: LocalData,
    excluded: BTreeMap<NodeId, Exclusion>,
) -> DataLocation {
    for (node, exclusion) in excluded {
        if nodes.remove(&node) && nodes.is_empty() {
            return DataLocation::Excluded { node, exclusion };
        }
    }
    DataLocation::OnNodes { nodes, data }
}
