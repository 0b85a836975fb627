//! All tables of the store, and queries on them.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::data_stamp::DataStamp;
use model::object::doubt::Doubt;
use model::object::maintenance::Maintenance;
use model::object::ports::PortProtocol;
use model::object::stack_access::StackAccess;
use model::object::{
    Attachment, Cluster, FeatureLevel, LocalData, ManagedCertificate, Network, NetworkId, Node,
    NodeAvailability, NodeId, NodeState, NotificationTarget, Payload, PayloadKind, Service, ServiceId,
    StackRevision, Task, TaskSlot, TrialRecord, Version, VolumeCopy, VolumeJob,
};
use model::time::Timestamp;

use super::addresses::AddressIndex;
use super::apply::StoredObject;
use super::indexes::{NameReference, StoreIndexes, objects};
use super::table::ObjectTable;

/// The whole state of the cluster. A clone is a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables {
    /// Version of the state: the index of the last applied log entry.
    pub version: Version,
    /// Latest time in any applied proposal. A leader whose clock is behind uses this time instead of its own.
    pub newest: Timestamp,
    pub clusters: ObjectTable<Cluster>,
    pub nodes: ObjectTable<Node>,
    pub services: ObjectTable<Service>,
    pub tasks: ObjectTable<Task>,
    pub payloads: ObjectTable<Payload>,
    pub networks: ObjectTable<Network>,
    pub stack_revisions: ObjectTable<StackRevision>,
    pub attachments: ObjectTable<Attachment>,
    pub volume_copies: ObjectTable<VolumeCopy>,
    pub volume_jobs: ObjectTable<VolumeJob>,
    pub certificates: ObjectTable<ManagedCertificate>,
    pub notification_targets: ObjectTable<NotificationTarget>,
    pub maintenances: ObjectTable<Maintenance>,
    pub doubts: ObjectTable<Doubt>,
    pub trial_records: ObjectTable<TrialRecord>,
    pub(crate) indexes: StoreIndexes,
}

impl Tables {
    /// Returns the cluster object. It exists as soon as the first proposal has been applied.
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.clusters.iter().next()
    }

    pub fn stack_access(&self) -> &StackAccess {
        static EMPTY: StackAccess = StackAccess {
            sandboxed: BTreeSet::new(),
            shares: BTreeSet::new(),
            adopted_volumes: BTreeSet::new(),
            earlier_images: BTreeSet::new(),
        };
        self.cluster().map_or(&EMPTY, |cluster| &cluster.stack_access)
    }

    pub fn level(&self) -> FeatureLevel {
        self.cluster().map_or(FeatureLevel::FIRST, |cluster| cluster.level)
    }

    /// Returns the reboot or replacement of nodes that is in progress.
    pub fn maintenance(&self) -> Option<&Maintenance> {
        self.maintenances.iter().map(Arc::as_ref).find(|maintenance| maintenance.current().is_some())
    }

    /// Returns the `swarm node reboot` that is in progress.
    pub fn reboot(&self) -> Option<&Maintenance> {
        self.maintenance().filter(|maintenance| maintenance.is_reboot())
    }

    /// Returns the newest `swarm node reboot`, even if it has ended.
    pub fn last_reboot(&self) -> Option<&Maintenance> {
        self.maintenances.iter().map(Arc::as_ref).find(|maintenance| maintenance.is_reboot())
    }

    /// Returns the newest replacement of an old node, even if it has ended.
    pub fn last_replacement(&self) -> Option<&Maintenance> {
        self.maintenances.iter().map(Arc::as_ref).find(|maintenance| !maintenance.is_reboot())
    }

    /// Returns the hostname of a node for display, or its ID if the node is unknown or has not reported a hostname.
    pub fn hostname_or_id(&self, node: NodeId) -> String {
        self.nodes.get(node).map_or_else(|| node.to_string(), |node| node.hostname_or_id())
    }

    /// Finds a service by its full name. Ignores case and removed services.
    pub fn service_by_name(&self, name: &str) -> Option<&Arc<Service>> {
        self.services.get(self.indexes.service_by_name(name)?)
    }

    /// Returns the services whose current specs contain this name, ordered by ID. Ignores removed services.
    pub fn services_referring_to<'a>(
        &'a self,
        kind: NameReference,
        name: &str,
    ) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
        objects(&self.services, self.indexes.referring_to(kind, name))
    }

    /// Returns the services that publish or request a port, in any mode, ordered by ID. Ignores removed services.
    pub fn services_publishing(
        &self,
        protocol: PortProtocol,
        port: u16,
    ) -> impl Iterator<Item = &Arc<Service>> {
        objects(&self.services, self.indexes.publishing(protocol, port))
    }

    /// Returns all entries of the index that `services_publishing` reads: a port, and a service that publishes it.
    pub fn published_ports(&self) -> impl Iterator<Item = (PortProtocol, u16, ServiceId)> {
        self.indexes.ports()
    }

    /// Finds a secret or config by its full name. Ignores case.
    pub fn payload_by_name(&self, kind: PayloadKind, name: &str) -> Option<&Arc<Payload>> {
        self.payloads.get(self.indexes.payload_by_name(kind, name)?)
    }

    /// Finds a network by its full name. Ignores case.
    pub fn network_by_name(&self, name: &str) -> Option<&Arc<Network>> {
        self.networks.get(self.indexes.network_by_name(name)?)
    }

    /// Returns `true` until all volumes of a lost cluster are restored (`Cluster::restoring_from`).
    pub fn is_being_restored(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.restoring_from.is_some())
    }

    /// Finds a network by its full ID or name.
    pub fn network_by_id_or_name(&self, text: &str) -> Option<&Arc<Network>> {
        text.parse().ok().and_then(|id| self.networks.get(id)).or_else(|| self.network_by_name(text))
    }

    /// Returns the ingress network, which services with ports in ingress mode are attached to.
    pub fn ingress(&self) -> Option<NetworkId> {
        self.indexes.ingress()
    }

    /// Returns the index of assigned IP addresses, by network.
    pub fn addresses(&self) -> &AddressIndex {
        self.indexes.addresses()
    }

    /// Returns the tasks of a service, ordered by slot and ID.
    pub fn tasks_of_service(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        objects(&self.tasks, self.indexes.tasks_of_service(service))
    }

    pub fn tasks_of_slot(&self, service: ServiceId, slot: TaskSlot) -> impl Iterator<Item = &Arc<Task>> {
        objects(&self.tasks, self.indexes.tasks_of_slot(service, slot))
    }

    /// Returns the stored tasks that were assigned to a node, including finished ones.
    pub fn tasks_on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        objects(&self.tasks, self.indexes.tasks_on_node(node))
    }

    pub fn attachments_on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Attachment>> {
        objects(&self.attachments, self.indexes.attachments_on_node(node))
    }

    /// Returns the copies of a volume or folder on all nodes, including outdated ones.
    pub fn copies_of<'a>(&'a self, data: &'a LocalData) -> impl Iterator<Item = &'a Arc<VolumeCopy>> {
        objects(&self.volume_copies, self.indexes.copies_between(data.clone(), data.clone()))
    }

    pub fn copy_on(&self, data: &LocalData, node: NodeId) -> Option<&Arc<VolumeCopy>> {
        self.volume_copies.get(self.indexes.copy_on(data, node)?)
    }

    /// Returns the current or the last job that reads a copy.
    pub fn job_of(&self, copy: &VolumeCopy) -> Option<&Arc<VolumeJob>> {
        self.volume_jobs.get(copy.job?)
    }

    pub fn active_job(&self, copy: &VolumeCopy) -> Option<&Arc<VolumeJob>> {
        self.job_of(copy).filter(|job| job.is_active())
    }

    pub fn certificate(&self, domain: &str) -> Option<&Arc<ManagedCertificate>> {
        self.certificates.iter().find(|certificate| certificate.domain == domain)
    }

    /// Returns the copies of the anonymous volumes of all slots of a service.
    pub fn anonymous_copies_of(&self, service: &str) -> impl Iterator<Item = &Arc<VolumeCopy>> {
        // The range from `service.0` to `service.:` covers all slot numbers, because `:` follows `9` in ASCII.
        let bounds = || ['0', ':'].map(|end| LocalData::Anonymous(format!("{service}.{end}")));
        let bounds = (!self.volume_copies.is_empty()).then(bounds);
        let ids = bounds.into_iter().flat_map(|[first, last]| self.indexes.copies_between(first, last));
        objects(&self.volume_copies, ids)
    }

    /// Returns the stamps that nodes report for a volume, whether it has a record or not.
    pub fn reported_stamps<'a>(
        &'a self,
        data: &'a LocalData,
    ) -> impl Iterator<Item = (NodeId, &'a DataStamp)> {
        self.nodes
            .iter()
            .filter_map(|node| Some((node.id, node.description.as_ref()?.inventory.stamp_of(data)?)))
    }

    /// Returns the nodes on which a volume has files that no task has used.
    pub fn nodes_with_unstamped<'a>(&'a self, data: &'a LocalData) -> impl Iterator<Item = &'a Arc<Node>> {
        self.nodes.iter().filter(move |node| match (data, &node.description) {
            (LocalData::Volume(name), Some(description)) => description.inventory.unstamped.contains(name),
            _ => false,
        })
    }

    pub fn is_ready(&self, node: NodeId) -> bool {
        self.nodes.get(node).is_some_and(|node| node.status.state == NodeState::Ready)
    }

    pub fn is_drained(&self, node: NodeId) -> bool {
        self.nodes.get(node).is_some_and(|node| node.spec.availability == NodeAvailability::Drain)
    }

    /// Returns `true` if a node is down or was removed from the cluster.
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.nodes.get(node).is_none_or(|node| node.status.state == NodeState::Down)
    }

    /// Returns the stored revisions of a stack, oldest first.
    pub fn revisions_of_stack(&self, stack: &str) -> Vec<&Arc<StackRevision>> {
        let mut revisions: Vec<_> =
            self.stack_revisions.iter().filter(|revision| revision.stack == stack).collect();
        revisions.sort_by_key(|revision| revision.number);
        revisions
    }

    /// Returns the nodes that are members of the Raft group, or are about to become one.
    pub fn managers(&self) -> impl Iterator<Item = &Arc<Node>> {
        objects(&self.nodes, self.indexes.managers())
    }

    /// Inserts or replaces an object, or removes it if `after` is `None`. Updates the indexes and returns the previous
    /// object.
    pub fn set<T: StoredObject>(&mut self, id: T::Id, after: Option<Arc<T>>) -> Option<Arc<T>> {
        let before = T::table_mut(self).set(id, after.clone());
        T::index(&mut self.indexes, before.as_deref(), after.as_deref());
        before
    }
}
