//! Indexes for finding objects by something other than their ID. They are derived from the tables and never stored.

use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use model::object::ports::PortProtocol;
use model::object::stack::STACK_LABEL;
use model::object::{
    Attachment, LocalData, Network, NetworkId, Node, NodeId, Payload, PayloadId, PayloadKind, Service,
    ServiceId, Task, TaskId, TaskSlot, VolumeCopy, VolumeCopyId,
};
use model::policy::group::main_service_name;
use model::policy::placement::stack_on_host_network;

use super::addresses::{AddressHolder, AddressIndex, of_service, of_task};
use super::ports::requested;
use super::table::{Object, ObjectTable};

/// All indexes of the store. A clone is cheap, like the clone of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreIndexes {
    /// Names of services that are not removed, in lower case. The names are reference-counted, because the first write
    /// after a snapshot copies many entries of this map.
    service_names: OrdMap<Arc<str>, ServiceId>,
    /// Services that are not removed, by the names to which their specs refer, in lower case.
    references: OrdSet<(NameReference, Arc<str>, ServiceId)>,
    /// Services that are not removed, by the ports that they publish or request, in any mode.
    ports: OrdSet<(PortProtocol, u16, ServiceId)>,
    slots: OrdSet<(ServiceId, TaskSlot, TaskId)>,
    nodes: OrdSet<(NodeId, TaskId)>,
    attachments: OrdSet<(NodeId, TaskId)>,
    managers: OrdSet<NodeId>,
    /// Names of secrets and configs, in lower case.
    payload_names: OrdMap<(PayloadKind, Arc<str>), PayloadId>,
    network_names: OrdMap<Arc<str>, NetworkId>,
    /// The ingress network, which services with ports in ingress mode are attached to. Contains at most one network,
    /// because `apply` rejects a second one.
    ingress: OrdSet<NetworkId>,
    addresses: AddressIndex,
    /// Copies by their data and node. `apply` rejects a second copy on the same node.
    copies: OrdMap<(Arc<LocalData>, NodeId), VolumeCopyId>,
}

/// The meaning of a name in the spec of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameReference {
    MainService,
    Affinity,
    StackOnHostNetwork,
    /// The stack to which the service belongs.
    Stack,
}

const FIRST_TASK: TaskId = TaskId(u128::MIN);
const LAST_TASK: TaskId = TaskId(u128::MAX);

impl StoreIndexes {
    pub(crate) fn node(&mut self, before: Option<&Node>, after: Option<&Node>) {
        let Some(node) = after.or(before) else { return };
        if after.is_some_and(|node| node.manager.is_some()) {
            self.managers.insert(node.id);
        } else {
            self.managers.remove(&node.id);
        }
    }

    pub(crate) fn service(&mut self, before: Option<&Service>, after: Option<&Service>) {
        let name = |service: &Service| (!service.removed).then(|| key(service.name()));
        let old = before.and_then(name);
        let new = after.and_then(name);
        if let Some(service) = after.or(before) {
            self.addresses.set(AddressHolder::Service(service.id), of_service(before), of_service(after));
        }
        self.addresses.set_requests(before, after);
        for reference in before.into_iter().flat_map(references) {
            self.references.remove(&reference);
        }
        self.references.extend(after.into_iter().flat_map(references));
        for port in before.into_iter().flat_map(ports) {
            self.ports.remove(&port);
        }
        self.ports.extend(after.into_iter().flat_map(ports));
        if old == new {
            return;
        }
        if let Some(old) = old {
            self.service_names.remove(&old);
        }
        if let (Some(new), Some(after)) = (new, after) {
            self.service_names.insert(new, after.id);
        }
    }

    pub(crate) fn task(&mut self, before: Option<&Task>, after: Option<&Task>) {
        let slot = |task: &Task| (task.service, task.slot, task.id);
        let old = before.map(slot);
        let new = after.map(slot);
        if old != new {
            if let Some(old) = old {
                self.slots.remove(&old);
            }
            if let Some(new) = new {
                self.slots.insert(new);
            }
        }
        let node = |task: &Task| task.node.map(|node| (node, task.id));
        let old = before.and_then(node);
        let new = after.and_then(node);
        if old != new {
            if let Some(old) = old {
                self.nodes.remove(&old);
            }
            if let Some(new) = new {
                self.nodes.insert(new);
            }
        }
        if let Some(task) = after.or(before) {
            self.addresses.set(AddressHolder::Task(task.id), of_task(before), of_task(after));
        }
    }

    /// Updates the indexes after a write to an attachment. The node and the addresses of an attachment never change, so
    /// an update leaves no outdated entries.
    pub(crate) fn attachment(&mut self, before: Option<&Attachment>, after: Option<&Attachment>) {
        let Some(attachment) = after.or(before) else { return };
        let key = (attachment.node, attachment.id);
        match after {
            Some(_) => self.attachments.insert(key),
            None => self.attachments.remove(&key),
        };
        let addresses =
            |attachment: Option<&Attachment>| attachment.map(Attachment::addresses).unwrap_or_default();
        self.addresses.set(AddressHolder::Task(attachment.id), &addresses(before), &addresses(after));
    }

    pub(crate) fn payload(&mut self, before: Option<&Payload>, after: Option<&Payload>) {
        if let Some(before) = before {
            self.payload_names.remove(&(before.kind, key(&before.spec.name)));
        }
        if let Some(after) = after {
            self.payload_names.insert((after.kind, key(&after.spec.name)), after.id);
        }
    }

    pub(crate) fn network(&mut self, before: Option<&Network>, after: Option<&Network>) {
        if let Some(before) = before {
            self.network_names.remove(&key(&before.spec.name));
            self.ingress.remove(&before.id);
        }
        if let Some(after) = after {
            self.network_names.insert(key(&after.spec.name), after.id);
            if after.spec.ingress {
                self.ingress.insert(after.id);
            }
        }
    }

    /// Updates the index after a write to a copy. The data and the node of a copy never change.
    pub(crate) fn copy(&mut self, before: Option<&VolumeCopy>, after: Option<&VolumeCopy>) {
        match (before, after) {
            (_, Some(copy)) => {
                self.copies.insert((Arc::new(copy.data.clone()), copy.node), copy.id);
            }
            (Some(copy), None) => {
                self.copies.remove(&(Arc::new(copy.data.clone()), copy.node));
            }
            (None, None) => {}
        }
    }

    /// Returns the copies of all data between two values.
    pub(crate) fn copies_between(
        &self,
        first: LocalData,
        last: LocalData,
    ) -> impl Iterator<Item = VolumeCopyId> {
        let range = (Arc::new(first), NodeId(u128::MIN))..=(Arc::new(last), NodeId(u128::MAX));
        self.copies.range(range).map(|(_, copy)| *copy)
    }

    pub(crate) fn copy_on(&self, data: &LocalData, node: NodeId) -> Option<VolumeCopyId> {
        self.copies.get(&(Arc::new(data.clone()), node)).copied()
    }

    pub(crate) fn ingress(&self) -> Option<NetworkId> {
        self.ingress.get_min().copied()
    }

    pub(crate) fn network_by_name(&self, name: &str) -> Option<NetworkId> {
        self.network_names.get(&key(name)).copied()
    }

    pub(crate) fn payload_by_name(&self, kind: PayloadKind, name: &str) -> Option<PayloadId> {
        self.payload_names.get(&(kind, key(name))).copied()
    }

    pub(crate) fn service_by_name(&self, name: &str) -> Option<ServiceId> {
        self.service_names.get(&key(name)).copied()
    }

    pub(crate) fn referring_to(
        &self,
        kind: NameReference,
        name: &str,
    ) -> impl Iterator<Item = ServiceId> + use<> {
        // Many clusters have no references, and the planner calls this function for each new task.
        if self.references.is_empty() {
            return Vec::new().into_iter();
        }
        let name = key(name);
        let range = (kind, name.clone(), ServiceId(u128::MIN))..=(kind, name, ServiceId(u128::MAX));
        Vec::from_iter(self.references.range(range).map(|(_, _, service)| *service)).into_iter()
    }

    pub(crate) fn ports(&self) -> impl Iterator<Item = (PortProtocol, u16, ServiceId)> {
        self.ports.iter().copied()
    }

    pub(crate) fn publishing(&self, protocol: PortProtocol, port: u16) -> impl Iterator<Item = ServiceId> {
        let range = (protocol, port, ServiceId(u128::MIN))..=(protocol, port, ServiceId(u128::MAX));
        self.ports.range(range).map(|(_, _, service)| *service)
    }

    pub(crate) fn addresses(&self) -> &AddressIndex {
        &self.addresses
    }

    pub(crate) fn managers(&self) -> impl Iterator<Item = NodeId> {
        self.managers.iter().copied()
    }

    pub(crate) fn tasks_of_service(&self, service: ServiceId) -> impl Iterator<Item = TaskId> {
        self.slot_range(service, TaskSlot::Number(u64::MIN)..=TaskSlot::Node(NodeId(u128::MAX)))
    }

    pub(crate) fn tasks_of_slot(&self, service: ServiceId, slot: TaskSlot) -> impl Iterator<Item = TaskId> {
        self.slot_range(service, slot..=slot)
    }

    pub(crate) fn tasks_on_node(&self, node: NodeId) -> impl Iterator<Item = TaskId> {
        self.nodes.range((node, FIRST_TASK)..=(node, LAST_TASK)).map(|(_, task)| *task)
    }

    pub(crate) fn attachments_on_node(&self, node: NodeId) -> impl Iterator<Item = TaskId> {
        self.attachments.range((node, FIRST_TASK)..=(node, LAST_TASK)).map(|(_, attachment)| *attachment)
    }

    fn slot_range(
        &self,
        service: ServiceId,
        slots: RangeInclusive<TaskSlot>,
    ) -> impl Iterator<Item = TaskId> {
        let range = (service, *slots.start(), FIRST_TASK)..=(service, *slots.end(), LAST_TASK);
        self.slots.range(range).map(|(_, _, task)| *task)
    }
}

fn references(service: &Service) -> impl Iterator<Item = (NameReference, Arc<str>, ServiceId)> {
    let spec = service.spec();
    let main = main_service_name(&spec.labels).map(|name| (NameReference::MainService, name));
    let stack = stack_on_host_network(spec).map(|name| (NameReference::StackOnHostNetwork, name.clone()));
    let in_rules = spec.policy().placement.rules.iter().flat_map(|rule| rule.full_names(&spec.labels));
    let own_stack = spec.labels.get(STACK_LABEL).map(|name| (NameReference::Stack, name.clone()));
    let all = in_rules.map(|name| (NameReference::Affinity, name)).chain(main).chain(stack).chain(own_stack);
    all.filter(|_| !service.removed).map(|(kind, name)| (kind, key(&name), service.id))
}

fn ports(service: &Service) -> impl Iterator<Item = (PortProtocol, u16, ServiceId)> {
    // A port number in a spec is in use immediately, even if `Service::ports` does not contain it yet.
    let used =
        requested(service).chain(&service.ports).filter(|port| port.published != 0 && !service.removed);
    used.map(|port| (port.protocol, port.published, service.id))
}

fn key(name: &str) -> Arc<str> {
    name.to_lowercase().into()
}

/// Looks up the objects for the IDs from an index.
pub(crate) fn objects<'a, T: Object>(
    table: &'a ObjectTable<T>,
    ids: impl Iterator<Item = T::Id> + 'a,
) -> impl Iterator<Item = &'a Arc<T>> + 'a {
    ids.filter_map(|id| table.get(id))
}
