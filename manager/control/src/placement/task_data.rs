//! The data of one task: whether it binds the task to its node, and what the node must check before the start.
//!
//! Pure. Not here: the node for a new task (`data`).

use std::collections::BTreeSet;
use std::time::Duration;

use model::object::data_stamp::{AssignedData, DataRequirement, ExpectedData};
use model::object::replica_data::exclusive_data;
use model::object::volume::{local_data, local_data_of_slot};
use model::object::{
    LocalData, NodeAvailability, NodeId, NodeState, Service, ServiceSpec, Task, TaskSlot, VolumeCopy,
};
use model::policy::data::{LostDataPolicy, discards_anonymous_volumes, lost_data_policy};
use model::time::Timestamp;
use store::Tables;

use super::data::{DataLocation, DataUsers};

/// How long a node can be down before its tasks start elsewhere without their anonymous volumes. The time covers an
/// interruption or a reboot. It is limited, because many images only declare volumes for caches.
const ANONYMOUS_DATA_WAIT: Duration = Duration::from_secs(90);

/// Returns `true` if nodes have reported anonymous volumes of the service that must be kept.
pub fn has_anonymous_volumes(tables: &Tables, service: &Service) -> bool {
    tables.anonymous_copies_of(service.name()).next().is_some()
        && !discards_anonymous_volumes(&service.spec().labels)
}

/// Returns `true` if the tasks of a service, or their members, store data on their nodes.
pub fn has_data(tables: &Tables, service: &Service) -> bool {
    has_own_data(tables, service)
        || tables.member_services(service.name()).any(|member| has_own_data(tables, member))
}

fn has_own_data(tables: &Tables, service: &Service) -> bool {
    !local_data(&service.spec().task.container).is_empty() || has_anonymous_volumes(tables, service)
}

/// Returns the volumes and folders of a slot, including its anonymous volumes, which sort last.
pub fn data_of_slot(
    tables: &Tables,
    service: &Service,
    spec: &ServiceSpec,
    slot: u64,
) -> BTreeSet<LocalData> {
    let mut data = local_data_of_slot(spec, service.id, slot);
    if has_anonymous_volumes(tables, service) {
        let anonymous = LocalData::anonymous(service.name(), slot);
        if tables.copies_of(&anonymous).next().is_some() {
            data.insert(anonymous);
        }
    }
    data
}

/// Returns the volumes and folders of a task for which the cluster keeps records. For a global service, these are only the
/// volumes without a template in their name, because its folders usually belong to the system of each node.
pub fn data_of_task(tables: &Tables, task: &Task) -> BTreeSet<LocalData> {
    let Some(service) = tables.services.get(task.service) else { return BTreeSet::new() };
    let Some(spec) = service.spec_at(task.spec) else { return BTreeSet::new() };
    let mut data = match task.slot {
        TaskSlot::Number(slot) => data_of_slot(tables, service, spec, slot),
        TaskSlot::Node(_) => {
            let is_plain = |data: &LocalData| matches!(data, LocalData::Volume(name) if !name.contains("{{"));
            local_data(&spec.task.container).into_iter().filter(is_plain).collect()
        }
    };
    let node = task.node.and_then(|node| tables.nodes.get(node)?.description.as_ref());
    data.retain(|data| !node.is_some_and(|node| data.is_on_network(node)));
    data
}

/// Returns what happens to a task if this data is lost.
/// For anonymous volumes, the newest value of the label `swarm.volume.lost` also applies to tasks with an older spec.
pub fn policy_of(service: &Service, spec: &ServiceSpec, data: &LocalData) -> LostDataPolicy {
    lost_data_policy(if data.is_anonymous() { service.spec() } else { spec }, data)
}

/// Returns the data that only the node of this task has, or `None` if the task can be replaced on another node.
pub fn bound_data(tables: &Tables, task: &Task) -> Option<LocalData> {
    let main = tables.main_task_or_self(task);
    let group = || [main].into_iter().chain(tables.member_tasks(main).map(|member| &**member));
    // Even if other data is still on the node, the task must not continue there, because its writes would be lost.
    if group().any(|task| uses_replaced_data(tables, task)) {
        return None;
    }
    group().find_map(|task| own_bound_data(tables, task))
}

/// Returns `true` if a user has restored, recovered or released a volume of the task while its node was lost.
fn uses_replaced_data(tables: &Tables, task: &Task) -> bool {
    let (Some(node), Some(service)) = (task.node, tables.services.get(task.service)) else { return false };
    let Some(spec) = service.spec_at(task.spec) else { return false };
    data_of_task(tables, task).iter().any(|data| {
        matches!(data, LocalData::Volume(_) | LocalData::Folder(_))
            && policy_of(service, spec, data) == LostDataPolicy::Wait
            && is_elsewhere(tables, service, task, data, node)
    })
}

fn own_bound_data(tables: &Tables, task: &Task) -> Option<LocalData> {
    let (Some(node), TaskSlot::Number(_)) = (task.node, task.slot) else { return None };
    let service = tables.services.get(task.service)?;
    let spec = service.spec_at(task.spec)?;
    data_of_task(tables, task).into_iter().find(|data| {
        let is_unchanged = data.is_project() && tables.copy_on(data, node).is_none();
        !is_unchanged
            && (policy_of(service, spec, data) == LostDataPolicy::Wait || awaits_return(tables, data, node))
            && !is_elsewhere(tables, service, task, data, node)
    })
}

/// Returns until when a task waits for its node, which is down and has anonymous volumes of its group.
pub fn anonymous_data_deadline(tables: &Tables, task: &Task) -> Option<Timestamp> {
    let node = tables.nodes.get(task.node?)?;
    if node.status.state != NodeState::Down || node.spec.availability == NodeAvailability::Drain {
        return None;
    }
    let main = tables.main_task_or_self(task);
    let group = tables.member_tasks(main).map(|member| &**member).chain([main]);
    let mut anonymous = group.flat_map(|task| data_of_task(tables, task)).filter(LocalData::is_anonymous);
    let is_current = |data| tables.copy_on(&data, node.id).is_some_and(|copy| !copy.is_outdated);
    anonymous.any(is_current).then(|| node.status.since.plus(ANONYMOUS_DATA_WAIT))
}

/// Returns `true` for anonymous volumes on a node that has not reconnected since the cluster was restored. The restore has
/// marked the node as down, although it is probably not lost. The same applies during a reboot, except for caches.
pub(super) fn awaits_return(tables: &Tables, data: &LocalData, node: NodeId) -> bool {
    let is_restored = || tables.nodes.get(node).is_some_and(|node| node.status.has_unknown_volumes);
    let is_rebooted = || {
        tables.reboot().is_some_and(|reboot| reboot.concerns(node))
            && tables.copy_on(data, node).is_some_and(|copy| !is_cache(tables, copy))
    };
    data.is_anonymous() && (is_restored() || is_rebooted())
}

/// Returns `true` if the task must not use the data on this node, because another copy or no copy is current.
pub fn is_elsewhere(tables: &Tables, service: &Service, task: &Task, data: &LocalData, node: NodeId) -> bool {
    let is_own = |copy: &VolumeCopy| !copy.is_outdated && copy.is_used_by(service.name(), task.slot.number());
    match tables.copy_on(data, node) {
        Some(copy) => copy.is_outdated,
        // All tasks of a global service have the same slot number, but each has the data of its own node.
        None if service.spec().mode.is_global() => false,
        None => tables.copies_of(data).any(|copy| is_own(copy)),
    }
}

/// Returns what the node of a task must check before it starts the task.
pub fn assigned_data(tables: &Tables, task: &Task) -> Vec<AssignedData> {
    let (Some(node), Some(service)) = (task.node, tables.services.get(task.service)) else {
        return Vec::new();
    };
    let Some(spec) = service.spec_at(task.spec) else { return Vec::new() };
    let mut all = data_of_task(tables, task);
    all.retain(|data| !data.is_project());
    if all.is_empty() {
        return Vec::new();
    }
    let exclusive = exclusive_data(service, spec, task.slot.number());
    let assign = |data: LocalData| {
        let copy = tables.copy_on(&data, node);
        let may_be_lost = policy_of(service, spec, &data) == LostDataPolicy::Empty;
        let requirement = match copy.filter(|copy| !copy.is_outdated) {
            // A name that still contains a template can only be expanded by the node, so the manager
            // cannot require specific data.
            _ if data.name().contains("{{") => DataRequirement::Any,
            Some(copy) if !may_be_lost || data.is_anonymous() => DataRequirement::Expected(copy.expected),
            // A global service uses the volume of each node.
            _ if may_be_lost || spec.mode.is_global() => DataRequirement::Any,
            _ if is_elsewhere(tables, service, task, &data, node) => DataRequirement::Elsewhere,
            _ => DataRequirement::Expected(ExpectedData::default()),
        };
        let anonymous = copy.map(|copy| copy.anonymous.clone()).unwrap_or_default();
        AssignedData { is_exclusive: exclusive.contains(&data), data, requirement, anonymous }
    };
    all.into_iter().map(assign).collect()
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
            tables.is_lost(node).then(|| bound_data(tables, task)).flatten().map(|data| (data, node))
        }
        None => {
            let service = tables.services.get(task.service)?;
            match DataUsers::default().locate(
                tables,
                (service, service.spec_at(task.spec)?),
                task.members(),
                task.slot.number(),
            ) {
                DataLocation::OnNodes { nodes, data } if !nodes.iter().any(|node| is_available(*node)) => {
                    nodes.first().map(|node| (data, *node))
                }
                // Only a part of the data of a lost node was restored or recovered.
                DataLocation::Split { first, second } => {
                    [first, second].into_iter().find(|(_, node)| tables.is_lost(*node))
                }
                DataLocation::Anywhere { .. }
                | DataLocation::Excluded { .. }
                | DataLocation::OnNodes { .. } => None,
            }
        }
    }
}

/// Returns `true` if the labels of all services that use the data permit its loss. Anonymous volumes need such a label,
/// too: a drain leaves them behind by default, but no user has requested this drain.
pub(crate) fn is_cache(tables: &Tables, copy: &VolumeCopy) -> bool {
    let permits_loss = |name: &String| {
        tables.service_by_name(name).is_some_and(|service| {
            if copy.data.is_anonymous() {
                discards_anonymous_volumes(&service.spec().labels)
            } else {
                policy_of(service, service.spec(), &copy.data) == LostDataPolicy::Empty
            }
        })
    };
    !copy.users.is_empty() && copy.users.keys().all(permits_loss)
}
