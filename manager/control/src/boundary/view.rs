//! The part of the state that a client sees if its role is limited to some stacks.
//!
//! The API gives its handlers only this part. They therefore need no checks of their own, and their errors and suggestions
//! cannot name the objects of other stacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::http::HttpState;
use model::object::stack_access::{SharedKind, StackAccess, StackScope, StackShare};
use model::object::{
    AccessRole, Cluster, LocalData, Network, NetworkId, NetworkSpec, Node, Payload, VolumeCopy,
};
use store::apply::StoredObject;
use store::{AppliedChange, Tables};

use super::{owner_of_data, privileged_stacks};
use crate::domains;

pub struct StackView<'a> {
    all: &'a Tables,
    scope: &'a StackScope,
    /// Stacks with privileged settings. Operators must not read their variables, which can contain passwords for root.
    hidden: BTreeSet<&'a str>,
}

impl<'a> StackView<'a> {
    pub fn new(all: &'a Tables, role: AccessRole, scope: &'a StackScope) -> Self {
        let hidden = if role == AccessRole::Operator { privileged_stacks(all) } else { BTreeSet::new() };
        Self { all, scope, hidden }
    }

    /// Returns the objects of the client's stacks, the objects that are shared with them, and the nodes.
    ///
    /// The result starts empty, so that a new kind of object is hidden until it is added here.
    pub fn tables(&self) -> Tables {
        let all = self.all;
        let mut shown = Tables::default();
        shown.version = all.version;
        shown.newest = all.newest;
        let mut domains = BTreeSet::new();
        for service in all.services.iter().filter(|service| self.owns(service.owner.as_deref())) {
            add(&mut shown, [service.clone()]);
            add(&mut shown, all.tasks_of_service(service.id).cloned());
            domains.extend(domains::domains_and_secrets(all, service).0);
        }
        for copy in all.volume_copies.iter().filter(|copy| self.owns_data(&copy.data)) {
            add(&mut shown, [self.copy(copy)]);
            add(&mut shown, all.job_of(copy).cloned());
        }
        add(&mut shown, all.payloads.iter().filter(|payload| self.shows_payload(payload)).cloned());
        add(&mut shown, all.networks.iter().filter(|network| self.shows_network(network)).cloned());
        add(
            &mut shown,
            all.stack_revisions.iter().filter(|revision| self.owns(Some(&revision.stack))).cloned(),
        );
        add(
            &mut shown,
            all.certificates.iter().filter(|certificate| domains.contains(&certificate.domain)).cloned(),
        );
        // A doubt only becomes a problem if the tables also contain the object that it concerns.
        add(&mut shown, all.doubts.iter().cloned());
        add(&mut shown, all.nodes.iter().map(|node| self.node(node)));
        add(&mut shown, all.cluster().map(|cluster| self.cluster(cluster, &domains)));
        shown
    }

    /// Like `tables`, with one placeholder that has the subnets of all hidden networks. New networks then get free subnets.
    pub fn tables_for_writing(&self) -> Tables {
        let hidden = self.all.networks.iter().filter(|network| !self.shows_network(network));
        let subnets = hidden.flat_map(|network| network.subnets.clone()).collect();
        let spec = NetworkSpec { name: "of another stack".into(), ..NetworkSpec::default() };
        let mut shown = self.tables();
        add(&mut shown, [Arc::new(Network::new(NetworkId(0), spec, subnets))]);
        shown
    }

    /// Returns `true` if the client may receive events about this change.
    pub fn shows_change(&self, change: &AppliedChange) -> bool {
        match change {
            AppliedChange::Node { .. } => true,
            AppliedChange::Service { before, after } => {
                before.iter().chain(after).all(|service| self.owns(service.owner.as_deref()))
            }
            AppliedChange::Task { before, after } => before.iter().chain(after).all(|task| {
                self.all.services.get(task.service).is_some_and(|service| self.owns(service.owner.as_deref()))
            }),
            AppliedChange::Payload { before, after } => {
                before.iter().chain(after).all(|payload| self.shows_payload(payload))
            }
            AppliedChange::Network { before, after } => {
                before.iter().chain(after).all(|network| self.shows_network(network))
            }
            AppliedChange::VolumeCopy { before, after } => {
                before.iter().chain(after).all(|copy| self.owns_data(&copy.data))
            }
            AppliedChange::Cluster { .. }
            | AppliedChange::StackRevision { .. }
            | AppliedChange::Attachment { .. }
            | AppliedChange::VolumeJob { .. }
            | AppliedChange::ManagedCertificate { .. }
            | AppliedChange::Doubt { .. }
            | AppliedChange::NotificationTarget { .. }
            | AppliedChange::Maintenance { .. }
            | AppliedChange::TrialRecord { .. } => false,
        }
    }

    pub fn owns(&self, owner: Option<&str>) -> bool {
        owner.is_some_and(|stack| self.scope.contains(stack) && !self.hidden.contains(stack))
    }

    pub fn owns_data(&self, data: &LocalData) -> bool {
        self.owns(owner_of_data(self.all, data))
    }

    /// Returns `true` if an object is shared with at least one of the client's stacks.
    pub fn is_shared(&self, kind: SharedKind, name: &str) -> bool {
        self.all.stack_access().shares_of(kind, name).any(|share| self.shows_share(share))
    }

    fn shows_share(&self, share: &StackShare) -> bool {
        self.owns(Some(share.stack.as_str()))
            || self.scope.patterns().iter().any(|own| share.stack.matches(own))
    }

    fn shows_payload(&self, payload: &Payload) -> bool {
        self.owns(payload.owner.as_deref()) || self.is_shared(payload.kind.into(), &payload.spec.name)
    }

    fn shows_network(&self, network: &Network) -> bool {
        network.spec.ingress
            || self.owns(network.owner.as_deref())
            || self.is_shared(SharedKind::Network, &network.spec.name)
    }

    fn copy(&self, copy: &VolumeCopy) -> Arc<VolumeCopy> {
        let mut shown = copy.clone();
        shown.users.retain(|name, _| {
            self.all.service_by_name(name).is_none_or(|user| self.owns(user.owner.as_deref()))
        });
        shown.into()
    }

    /// Removes the volumes of other stacks, and the problems, whose texts can name any service or image.
    fn node(&self, node: &Node) -> Arc<Node> {
        let mut shown = node.clone();
        if let Some(description) = &mut shown.description {
            let is_own = |name: &String| self.owns_data(&LocalData::Volume(name.clone()));
            description.inventory.volumes.retain(|name, _| is_own(name));
            description.inventory.unstamped.retain(is_own);
            description.problems.clear();
        }
        shown.into()
    }

    fn cluster(&self, cluster: &Cluster, domains: &BTreeSet<String>) -> Arc<Cluster> {
        let StackAccess { mut sandboxed, mut shares, .. } = cluster.stack_access.clone();
        sandboxed.retain(|stack| self.owns(Some(stack)));
        shares.retain(|share| self.shows_share(share));
        let mut registry_logins = cluster.registry_logins.clone();
        registry_logins.retain(|registry, _| self.is_shared(SharedKind::Registry, registry));
        let mut owners = cluster.http.owners.clone();
        owners.retain(|domain, _| domains.contains(domain));
        Arc::new(Cluster {
            meta: cluster.meta.clone(),
            spec: cluster.spec.clone(),
            level: cluster.level,
            address_pools: cluster.address_pools.clone(),
            subnet_size: cluster.subnet_size,
            backup_targets: cluster.backup_targets.clone(),
            job_labels: cluster.job_labels,
            known_problems: cluster.known_problems.clone(),
            entry: cluster.entry.clone(),
            http: HttpState { settings: cluster.http.settings.clone(), owners },
            stack_access: StackAccess { sandboxed, shares, ..StackAccess::default() },
            registry_logins,
            ..Cluster::new(cluster.id, cluster.authority.clone())
        })
    }
}

fn add<T: StoredObject>(tables: &mut Tables, objects: impl IntoIterator<Item = Arc<T>>) {
    for object in objects {
        tables.set(object.id(), Some(object));
    }
}
