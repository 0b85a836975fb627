//! Applies a proposal to the tables.
//!
//! Pure. Reads only the log entry and the tables, so the result is the same on every manager. An invalid proposal is
//! rejected as a whole. No input causes a panic or a partial change.

use std::sync::Arc;

use model::limits::PROPOSAL_CHANGES_MAX;
use model::object::container::FileReference;
use model::object::doubt::Doubt;
use model::object::{
    Attachment, CertificateId, Cluster, ClusterId, Maintenance, MaintenanceId, ManagedCertificate, Network,
    NetworkId, Node, NotificationTarget, NotificationTargetId, ObjectKind, Payload, PayloadId, PayloadKind,
    Service, ServiceId, StackRevision, StackRevisionId, Task, TaskId, TrialRecord, Version, VolumeCopy,
    VolumeCopyId, VolumeJob,
};
use model::time::Timestamp;

use super::addresses::{AddressHolder, NetworkAddress, of_service, of_task};
use super::change::{ObjectWrite, Proposal, Rejection};
use super::indexes::StoreIndexes;
use super::table::Object;
use super::{AppliedChange, ApplyResult, Tables, levels, ports, privileged};

/// Applies all changes of `proposal`, or none if one of them is rejected. The written objects get the version
/// `version`.
pub fn apply(tables: &mut Tables, version: Version, proposal: Proposal) -> (ApplyResult, Vec<AppliedChange>) {
    if let Some(before) = applied_before(tables, &proposal) {
        tables.version = version;
        return (Ok(before), Vec::new());
    }
    // While a copy of the tables exists, each write must copy its path in all affected trees. A single change is checked
    // before it is written, except for its ports, so it usually needs no copy to return to.
    let can_fail_late = proposal.changes.len() > 1 || proposal.changes.iter().any(ports::requests_ports);
    let before = can_fail_late.then(|| tables.clone());
    let at = proposal.at;
    let outcome = match apply_all(tables, version, proposal) {
        Ok(changed) => {
            tables.newest = tables.newest.max(at);
            (Ok(version), changed)
        }
        Err(rejection) => {
            if let Some(before) = before {
                *tables = before;
            }
            (Err(rejection), Vec::new())
        }
    };
    tables.version = version;
    outcome
}

/// Returns the version at which this proposal was already applied. Each object stores the ID of the proposal that wrote
/// it last, and a proposal is applied as a whole, so one object with this ID is sufficient. Returns `None` if all
/// objects were written again or removed since, or if the proposal only removes objects.
fn applied_before(tables: &Tables, proposal: &Proposal) -> Option<Version> {
    proposal.changes.iter().find_map(|change| change.applied_version(tables, proposal.id))
}

pub(crate) fn applied_version<T: Object>(
    tables: &Tables,
    write: &ObjectWrite<T>,
    id: u64,
) -> Option<Version> {
    let meta = T::table(tables).get(write.value()?.id())?.meta();
    (meta.written_by == id).then_some(meta.version)
}

fn apply_all(
    tables: &mut Tables,
    version: Version,
    proposal: Proposal,
) -> Result<Vec<AppliedChange>, Rejection> {
    let invalid = |reason: &str| Rejection::Invalid { reason: reason.into() };
    match proposal.changes.len() {
        0 => return Err(invalid("it contains no changes")),
        changes if changes > PROPOSAL_CHANGES_MAX => return Err(invalid("it has too many changes")),
        _ if proposal.id == 0 => return Err(invalid("it has no ID")),
        _ => {}
    }
    // The clocks of managers can differ. The maximum ensures that times in the store never run backwards.
    let stamp = WriteStamp { version, at: proposal.at.max(tables.newest), by: proposal.id };
    let changes = proposal.changes.into_iter().map(|change| change.apply(tables, &stamp));
    let changed = changes.collect::<Result<Vec<_>, _>>()?;
    changed.iter().try_for_each(|change| ports::check_new_ports(tables, change))?;
    Ok(changed)
}

/// Defines for one kind of object which writes are rejected, and how the indexes are updated.
pub trait StoredObject: Object {
    /// Rejects a write that conflicts with other objects. `after` is `None` if the object is removed.
    fn check(
        _tables: &Tables,
        _id: Self::Id,
        _before: Option<&Self>,
        _after: Option<&Self>,
    ) -> Result<(), Rejection> {
        Ok(())
    }

    /// Updates the indexes after a write.
    fn index(_indexes: &mut StoreIndexes, _before: Option<&Self>, _after: Option<&Self>) {}
}

impl StoredObject for Cluster {
    fn check(
        tables: &Tables,
        _: ClusterId,
        before: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        let Some((before, after)) = before.zip(after) else { return Ok(()) };
        privileged::check_cluster(tables, before, after)?;
        levels::check_level_change(tables, before, after)
    }
}

impl StoredObject for TrialRecord {}

impl StoredObject for VolumeJob {}

impl StoredObject for Doubt {}

impl StoredObject for ManagedCertificate {
    fn check(
        tables: &Tables,
        id: CertificateId,
        _: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        match after.and_then(|after| tables.certificate(&after.domain)).filter(|other| other.id != id) {
            Some(other) => Err(Rejection::Conflict {
                kind: ObjectKind::ManagedCertificate,
                id: other.id.to_string(),
                read_at: tables.version,
                found: other.meta.version,
            }),
            None => Ok(()),
        }
    }
}

impl StoredObject for Maintenance {
    fn check(
        tables: &Tables,
        id: MaintenanceId,
        _: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        let Some(after) = after else { return Ok(()) };
        let mut others = tables.maintenances.iter().filter(|other| other.id != id);
        // Reject concurrent maintenances: a user and the leader could each start one, and take two nodes
        // out of service.
        if others.any(|other| {
            other.is_reboot() == after.is_reboot() || other.current().and(after.current()).is_some()
        }) {
            return Err(Rejection::NameTaken { kind: ObjectKind::Maintenance, name: "of nodes".into() });
        }
        Ok(())
    }
}

impl StoredObject for NotificationTarget {
    fn check(
        tables: &Tables,
        id: NotificationTargetId,
        _: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        let mut others = tables.notification_targets.iter().filter(|other| other.id != id);
        match after.filter(|after| others.any(|other| other.name == after.name)) {
            Some(after) => {
                Err(Rejection::NameTaken { kind: ObjectKind::NotificationTarget, name: after.name.clone() })
            }
            None => Ok(()),
        }
    }
}

impl StoredObject for Node {
    fn index(indexes: &mut StoreIndexes, before: Option<&Self>, after: Option<&Self>) {
        indexes.node(before, after);
    }
}

impl StoredObject for Service {
    fn check(
        tables: &Tables,
        id: ServiceId,
        before: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        if let Some(service) = after {
            check_name(tables, service)?;
            check_references(tables, service, before)?;
            if before.is_none_or(|before| before.current.number != service.current.number) {
                privileged::check_spec(tables, service, &service.current)?;
            }
        }
        check_addresses(tables, AddressHolder::Service(id), of_service(after))
    }

    fn index(indexes: &mut StoreIndexes, before: Option<&Self>, after: Option<&Self>) {
        indexes.service(before, after);
    }
}

impl StoredObject for Task {
    fn check(tables: &Tables, id: TaskId, _: Option<&Self>, after: Option<&Self>) -> Result<(), Rejection> {
        check_addresses(tables, AddressHolder::Task(id), of_task(after))
    }

    fn index(indexes: &mut StoreIndexes, before: Option<&Self>, after: Option<&Self>) {
        indexes.task(before, after);
    }
}

impl StoredObject for Payload {
    fn check(
        tables: &Tables,
        id: PayloadId,
        _: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        match after {
            Some(payload) => check_payload(tables, payload),
            None => check_unused(tables, id),
        }
    }

    fn index(indexes: &mut StoreIndexes, before: Option<&Self>, after: Option<&Self>) {
        indexes.payload(before, after);
    }
}

impl StoredObject for Network {
    fn check(
        tables: &Tables,
        id: NetworkId,
        _: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        let Some(network) = after else { return check_unattached(tables, id) };
        check_network(tables, network)
    }

    fn index(indexes: &mut StoreIndexes, before: Option<&Self>, after: Option<&Self>) {
        indexes.network(before, after);
    }
}

impl StoredObject for StackRevision {
    fn check(
        tables: &Tables,
        id: StackRevisionId,
        _: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        after.map_or(Ok(()), |revision| check_revision(tables, id, revision))
    }
}

impl StoredObject for Attachment {
    fn check(
        tables: &Tables,
        id: TaskId,
        before: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        match (before, after) {
            (None, Some(attachment)) => check_attachment(tables, id, attachment),
            (Some(_), _) | (None, None) => Ok(()),
        }
    }

    fn index(indexes: &mut StoreIndexes, before: Option<&Self>, after: Option<&Self>) {
        indexes.attachment(before, after);
    }
}

impl StoredObject for VolumeCopy {
    fn check(
        tables: &Tables,
        id: VolumeCopyId,
        _: Option<&Self>,
        after: Option<&Self>,
    ) -> Result<(), Rejection> {
        after.map_or(Ok(()), |copy| check_copy(tables, id, copy))
    }

    fn index(indexes: &mut StoreIndexes, before: Option<&Self>, after: Option<&Self>) {
        indexes.copy(before, after);
    }
}

/// Version, time and proposal that a written object stores in its metadata.
pub(crate) struct WriteStamp {
    version: Version,
    at: Timestamp,
    by: u64,
}

/// An object before and after a write.
type ObjectTransition<T> = (Option<Arc<T>>, Option<Arc<T>>);

pub(crate) fn write_object<T: StoredObject>(
    tables: &mut Tables,
    write: ObjectWrite<T>,
    stamp: &WriteStamp,
) -> Result<ObjectTransition<T>, Rejection> {
    let (id, before) = match &write {
        ObjectWrite::Create(value) => (value.id(), None),
        ObjectWrite::Update { value, read_at } => (value.id(), Some(*read_at)),
        ObjectWrite::Remove { id, read_at } => (*id, Some(*read_at)),
    };
    let present = T::table(tables).get(id).cloned();
    match (&present, before) {
        (None, None) => {}
        (Some(_), None) => return Err(Rejection::Exists { kind: T::KIND, id: id.to_string() }),
        (None, Some(_)) => return Err(Rejection::Missing { kind: T::KIND, id: id.to_string() }),
        (Some(object), Some(read_at)) => {
            let found = object.meta().version;
            // The object has the version of this proposal if an earlier change of the same proposal has written it.
            // This is not a conflict, because both changes are based on the same state.
            if found != read_at && found != stamp.version {
                return Err(Rejection::Conflict { kind: T::KIND, id: id.to_string(), read_at, found });
            }
        }
    }
    let after = match write {
        ObjectWrite::Remove { .. } => None,
        ObjectWrite::Create(mut value) | ObjectWrite::Update { mut value, .. } => {
            let created_at = present.as_ref().map_or(stamp.at, |object| object.meta().created_at);
            // `make_mut` copies the object only if something else refers to it. Nothing else refers to an object that
            // was decoded from the Raft log.
            let meta = Arc::make_mut(&mut value).meta_mut();
            meta.version = stamp.version;
            meta.created_at = created_at;
            meta.updated_at = stamp.at;
            meta.written_by = stamp.by;
            Some(value)
        }
    };
    T::check(tables, id, present.as_deref(), after.as_deref())?;
    tables.set(id, after.clone());
    Ok((present, after))
}

/// Rejects a service if another service has the same name. Removed services do not count.
fn check_name(tables: &Tables, service: &Service) -> Result<(), Rejection> {
    let name = service.name();
    match tables.service_by_name(name) {
        Some(other) if other.id != service.id && !service.removed => {
            Err(Rejection::NameTaken { kind: ObjectKind::Service, name: name.into() })
        }
        _ => Ok(()),
    }
}

/// Rejects a secret or config that contains no version of its value, or whose name is already in use by another object
/// of its kind.
fn check_payload(tables: &Tables, payload: &Payload) -> Result<(), Rejection> {
    let name = &payload.spec.name;
    if payload.versions.is_empty() {
        return Err(Rejection::Invalid { reason: format!("{} {name} has no version", payload.kind) });
    }
    match tables.payload_by_name(payload.kind, name) {
        Some(other) if other.id != payload.id => {
            Err(Rejection::NameTaken { kind: ObjectKind::Payload, name: name.clone() })
        }
        _ => Ok(()),
    }
}

/// Rejects a new service spec that refers to a missing secret, config or network. This object was removed after the
/// proposer read the state, so the rejection is a conflict, and the proposer must try again with the current state.
fn check_references(tables: &Tables, service: &Service, before: Option<&Service>) -> Result<(), Rejection> {
    if before.is_some_and(|before| before.spec_at(service.current.number).is_some()) {
        return Ok(());
    }
    let is_missing = |(_, reference): &(PayloadKind, &FileReference)| {
        let payload = reference.payload().and_then(|id| tables.payloads.get(id));
        payload.is_none_or(|payload| payload.version(reference.version).is_none())
    };
    match service.spec().task.container.references().find(is_missing) {
        Some((_, reference)) => Err(Rejection::Conflict {
            kind: ObjectKind::Payload,
            id: reference.id.clone(),
            read_at: tables.version,
            found: Version::default(),
        }),
        None => check_networks(tables, service.spec().task.cluster_networks()),
    }
}

fn check_networks(tables: &Tables, mut networks: impl Iterator<Item = NetworkId>) -> Result<(), Rejection> {
    match networks.find(|network| tables.networks.get(*network).is_none()) {
        Some(network) => Err(Rejection::Conflict {
            kind: ObjectKind::Network,
            id: network.to_string(),
            read_at: tables.version,
            found: Version::default(),
        }),
        None => Ok(()),
    }
}

/// Rejects a new attachment if its node or one of its networks no longer exists, or if one of its addresses was
/// assigned after the proposer read the state.
fn check_attachment(tables: &Tables, id: TaskId, attachment: &Attachment) -> Result<(), Rejection> {
    if tables.nodes.get(attachment.node).is_none() {
        return Err(Rejection::Missing { kind: ObjectKind::Node, id: attachment.node.to_string() });
    }
    check_networks(tables, attachment.networks.iter().map(|there| there.network))?;
    privileged::check_attachment(tables, attachment)?;
    check_addresses(tables, AddressHolder::Task(id), &attachment.addresses())
}

/// Rejects a network if its name is in use, if its subnets overlap those of another network, or if it is a second
/// ingress network. The last two cases are conflicts: the other network was created after the proposer read the state,
/// so the proposer must try again with the current state.
fn check_network(tables: &Tables, network: &Network) -> Result<(), Rejection> {
    let name = &network.spec.name;
    if tables.network_by_name(name).is_some_and(|other| other.id != network.id) {
        return Err(Rejection::NameTaken { kind: ObjectKind::Network, name: name.clone() });
    }
    let overlaps = |other: &Network| {
        let pairs =
            network.subnets.iter().flat_map(|one| other.subnets.iter().map(move |other| (one, other)));
        pairs.into_iter().any(|(one, other)| one.subnet.overlaps(&other.subnet))
    };
    let others = tables.networks.iter().filter(|other| other.id != network.id);
    match others.into_iter().find(|other| overlaps(other) || (other.spec.ingress && network.spec.ingress)) {
        Some(other) => Err(Rejection::Conflict {
            kind: ObjectKind::Network,
            id: other.id.to_string(),
            read_at: tables.version,
            found: other.meta.version,
        }),
        None => Ok(()),
    }
}

/// Rejects a write to any revision but the newest: another client has deployed the stack after the proposer read the state.
fn check_revision(tables: &Tables, id: StackRevisionId, revision: &StackRevision) -> Result<(), Rejection> {
    let is_rival = |other: &&Arc<StackRevision>| {
        other.id != id && other.number >= revision.number && other.stack == revision.stack
    };
    match tables.stack_revisions.iter().find(is_rival) {
        Some(other) => Err(Rejection::Conflict {
            kind: ObjectKind::StackRevision,
            id: other.id.to_string(),
            read_at: tables.version,
            found: other.meta.version,
        }),
        None => Ok(()),
    }
}

/// Rejects a second record for the same data on the same node. The first one was created after the proposer read the
/// state.
fn check_copy(tables: &Tables, id: VolumeCopyId, copy: &VolumeCopy) -> Result<(), Rejection> {
    match tables.copies_of(&copy.data).find(|other| other.node == copy.node && other.id != id) {
        Some(other) => Err(Rejection::Conflict {
            kind: ObjectKind::VolumeCopy,
            id: other.id.to_string(),
            read_at: tables.version,
            found: other.meta.version,
        }),
        None => Ok(()),
    }
}

/// Rejects addresses that are already assigned to another service or task, so that no address is used twice.
fn check_addresses(tables: &Tables, holder: AddressHolder, held: &[NetworkAddress]) -> Result<(), Rejection> {
    let others =
        |address: &&NetworkAddress| tables.addresses().holder(**address).is_some_and(|other| other != holder);
    match held.iter().find(others) {
        Some((network, _)) => Err(Rejection::Conflict {
            kind: ObjectKind::Network,
            id: network.to_string(),
            read_at: tables.version,
            found: tables.version,
        }),
        None => Ok(()),
    }
}

/// Rejects the removal of a network if a service or container was attached to it after the proposer read the state.
fn check_unattached(tables: &Tables, id: NetworkId) -> Result<(), Rejection> {
    let is_on = |service: &&Arc<Service>| {
        !service.removed && service.spec().task.cluster_networks().any(|network| network == id)
    };
    let service = tables.services.iter().find(is_on).map(|service| &service.meta);
    let attachment = || tables.attachments.iter().find(|attachment| attachment.is_on(id));
    match service.or_else(|| attachment().map(|attachment| &attachment.meta)) {
        Some(user) => Err(Rejection::Conflict {
            kind: ObjectKind::Network,
            id: id.to_string(),
            read_at: tables.version,
            found: user.version,
        }),
        None => Ok(()),
    }
}

/// Rejects the removal of a secret or config if a service started to use it after the proposer read the state.
fn check_unused(tables: &Tables, id: PayloadId) -> Result<(), Rejection> {
    let uses = |service: &&Arc<Service>| {
        let mut references = service.spec().task.container.references();
        !service.removed && references.any(|(_, reference)| reference.payload() == Some(id))
    };
    match tables.services.iter().find(uses) {
        Some(service) => Err(Rejection::Conflict {
            kind: ObjectKind::Payload,
            id: id.to_string(),
            read_at: tables.version,
            found: service.meta.version,
        }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
