//! Finds the tasks that use a copy, and the other volumes that these tasks need on the same node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::volume::local_data_of_slot;
use model::object::{LocalData, NodeId, Service, ServiceSpec, Task, VolumeCopy};
use store::Tables;

/// A slot that uses a copy with one spec of its service.
pub struct CopyUser<'a> {
    pub service: &'a Arc<Service>,
    pub spec: &'a ServiceSpec,
    pub slot: u64,
}

impl CopyUser<'_> {
    /// Returns all volumes and folders of the slot.
    pub fn data(&self) -> BTreeSet<LocalData> {
        local_data_of_slot(self.spec, self.service.id, self.slot)
    }

    /// Returns `true` if the slot mounts the data with this spec.
    pub fn uses(&self, data: &LocalData) -> bool {
        if data.is_anonymous() {
            *data == LocalData::anonymous(&self.spec.name, self.slot)
        } else {
            self.data().contains(data)
        }
    }

    /// Returns a name such as `shop_db.1`.
    pub fn name(&self) -> String {
        format!("{}.{}", self.spec.name, self.slot)
    }
}

/// Returns the tasks on a node that have not ended and mount the data.
pub fn tasks_using<'a>(
    tables: &'a Tables,
    data: &'a LocalData,
    node: NodeId,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let mounts = move |task: &Task| user_of(tables, task).is_some_and(|user| user.uses(data));
    tables.tasks_on_node(node).filter(move |task| task.is_on_node() && mounts(task))
}

/// Returns the main tasks on a node whose members mount the data. Such a member can start at any time.
pub(crate) fn main_tasks_using<'a>(
    tables: &'a Tables,
    data: &'a LocalData,
    node: NodeId,
) -> impl Iterator<Item = &'a Arc<Task>> {
    tables.tasks_on_node(node).filter(move |task| {
        let slot = task.slot.number();
        let mut members = tables.member_specs(task.members());
        task.is_on_node()
            && members.any(|(member, spec)| local_data_of_slot(spec, member.id, slot).contains(data))
    })
}

/// Returns the slots that move with a copy: its users, and the other containers of their groups.
pub(super) fn moving_slots<'a>(tables: &'a Tables, copy: &'a VolumeCopy) -> Vec<CopyUser<'a>> {
    let with_group = |user: CopyUser<'a>| {
        let others = tables.others_in_group(user.service);
        let slot = user.slot;
        [user].into_iter().chain(others.map(move |service| CopyUser { service, spec: service.spec(), slot }))
    };
    users(tables, copy).into_iter().flat_map(with_group).collect()
}

/// Returns the slots that use a copy now or with their next task. A slot can be listed several times.
pub fn users<'a>(tables: &'a Tables, copy: &'a VolumeCopy) -> Vec<CopyUser<'a>> {
    let services = copy.users.iter().filter_map(|(name, slots)| Some((tables.service_by_name(name)?, slots)));
    let recorded = services.filter(|(service, _)| !service.removed).flat_map(|(service, slots)| {
        slots.iter().map(move |slot| CopyUser { service, spec: service.spec(), slot: *slot })
    });
    let running = tasks_using(tables, &copy.data, copy.node).filter_map(|task| user_of(tables, task));
    recorded.filter(|user| user.uses(&copy.data)).chain(running).collect()
}

fn user_of<'a>(tables: &'a Tables, task: &Task) -> Option<CopyUser<'a>> {
    let service = tables.services.get(task.service)?;
    Some(CopyUser { service, spec: service.spec_at(task.spec)?, slot: task.slot.number() })
}

/// Returns the copy and all current volumes on its node that share a user with it, directly or indirectly. The result is
/// sorted by name.
pub(super) fn group(tables: &Tables, first: &Arc<VolumeCopy>) -> Vec<Arc<VolumeCopy>> {
    let mut group = BTreeMap::from([(first.data.clone(), first.clone())]);
    let mut left = vec![first.clone()];
    while let Some(copy) = left.pop() {
        let mut needed: BTreeSet<LocalData> =
            moving_slots(tables, &copy).iter().flat_map(CopyUser::data).collect();
        // A service that was removed finds all of its volumes again when it is deployed again.
        let is_removed = |name: &str| tables.service_by_name(name).is_none_or(|service| service.removed);
        for (name, slots) in copy.users.iter().filter(|(name, _)| is_removed(name)) {
            let shares =
                |other: &&Arc<VolumeCopy>| other.users.get(name).is_some_and(|its| !its.is_disjoint(slots));
            needed.extend(tables.volume_copies.iter().filter(shares).map(|other| other.data.clone()));
        }
        for data in needed.iter().filter(|data| matches!(data, LocalData::Volume(_))) {
            if let Some(other) = tables.copy_on(data, first.node).filter(|other| !other.is_outdated)
                && group.insert(data.clone(), other.clone()).is_none()
            {
                left.push(other.clone());
            }
        }
    }
    group.into_values().collect()
}
