//! Determines which part of the mesh a node receives: the services that it can connect to, and the location of their
//! tasks.
//!
//! Pure. All nodes receive all services with routes or with published ports in ingress mode, with the tasks that are serving or about
//! to stop. Services on a cluster network are only sent to nodes with a task on this network. For these services, tasks
//! that are still starting are included, because they already connect to others.
//!
//! What a node has received is stored as digests, and only differences are sent. A change of one task or service only
//! causes a check of that task or service, so the cost per node depends on the size of the change.
//!
//! Not here: the other content of the messages (`assignments`), and which sessions must check for changes (`follow`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use control::domains;
use model::object::ports::{PortConfig, PublishMode};
use model::object::template::{TemplateValues, expand_hostname};
use model::object::{NetworkId, NodeId, Service, ServiceId, Task, TaskId, TaskSpec, TaskState, TaskStatus};
use model::wire::assignment::AssignedNetwork;
use model::wire::codec::encoded_bytes;
use model::wire::mesh::{
    EndpointState, MeshPolicy, MeshUpdate, RoutedEndpoint, RoutedService, RoutedServiceNetwork, ServiceTrust,
    endpoint_digest, service_digest,
};
use store::Tables;

use super::attached;
use super::batches::{BATCH_BYTES_MAX, batches};

/// Maximum number of services, endpoints or removals for the routing mesh in one assignment message. Further ones
/// are sent in further messages.
const ASSIGNMENT_MESH_MAX: usize = 1000;
/// Maximum number of routing mesh changes that are tracked individually for one node session. With more changes, the
/// leader checks all services and endpoints of the node for differences.
const SESSION_MESH_CHANGES_MAX: usize = 4096;
/// Maximum length of a hostname in Linux. A task with a longer hostname cannot start, and its hostname is not sent.
const HOSTNAME_BYTES_MAX: usize = 64;

/// Services and tasks that have changed. Each session compares their mesh data with the data that its node has
/// received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirtyMesh {
    pub everything: bool,
    /// Services to check, including all their tasks.
    services: BTreeSet<ServiceId>,
    tasks: BTreeSet<(ServiceId, TaskId)>,
}

impl DirtyMesh {
    pub fn all() -> Self {
        Self { everything: true, ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        !self.everything && self.services.is_empty() && self.tasks.is_empty()
    }

    pub fn mark_service(&mut self, service: ServiceId) {
        self.services.insert(service);
        self.bound();
    }

    pub fn mark_task(&mut self, service: ServiceId, task: TaskId) {
        self.tasks.insert((service, task));
        self.bound();
    }

    pub fn add(&mut self, other: &DirtyMesh) {
        self.everything |= other.everything;
        self.services.extend(&other.services);
        self.tasks.extend(&other.tasks);
        self.bound();
    }

    fn bound(&mut self) {
        if self.everything || self.services.len() + self.tasks.len() > SESSION_MESH_CHANGES_MAX {
            *self = Self::all();
        }
    }
}

/// The part of the mesh that was sent to a node in its current session.
#[derive(Debug, Default)]
pub struct SentMesh {
    /// Cluster networks on which the node has tasks.
    networks: BTreeSet<NetworkId>,
    services: BTreeMap<ServiceId, SentMeshService>,
    digest: u64,
}

#[derive(Debug, Default)]
struct SentMeshService {
    digest: u64,
    endpoints: BTreeMap<TaskId, u64>,
}

impl SentMesh {
    /// Returns the sum of the digests of all services and endpoints that the node should have. The node compares this
    /// sum, together with the digest of its assignments, with its own copy.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the differences between the mesh data that the node has received and the data in `tables`. Only checks
    /// the services and tasks in `look`, unless the networks of the node have changed. Pass `node` if the tasks of this
    /// node can have changed, because they determine its networks.
    pub fn update(&mut self, tables: &Tables, node: Option<NodeId>, look: &DirtyMesh) -> MeshUpdate {
        let mut update = MeshUpdate::default();
        let networks = node.map(|node| networks_of(tables, node));
        let is_elsewhere = networks.as_ref().is_some_and(|networks| *networks != self.networks);
        self.networks = networks.unwrap_or_else(|| std::mem::take(&mut self.networks));
        if look.everything || is_elsewhere {
            let known = self.services.keys().copied();
            let attached = tables.attachments.iter().map(|attachment| attached::service_id(attachment));
            let services = tables.services.iter().map(|service| service.id);
            let all: BTreeSet<ServiceId> = known.chain(services).chain(attached).collect();
            all.into_iter().for_each(|service| self.update_service(tables, service, &mut update));
        } else {
            for service in &look.services {
                self.update_service(tables, *service, &mut update);
            }
            let others = look.tasks.iter().filter(|(service, _)| !look.services.contains(service));
            for (service, task) in others {
                let endpoint = tables.tasks.get(*task).and_then(|task| endpoint(tables, task));
                self.update_endpoint(*service, *task, endpoint, &mut update);
            }
        }
        update
    }

    fn update_service(&mut self, tables: &Tables, id: ServiceId, update: &mut MeshUpdate) {
        let attachment = attached::find(tables, id);
        let service = match attachment {
            Some(attachment) => attached::routed_service(tables, attachment, &self.networks),
            None => tables.services.get(id).and_then(|service| service_for(tables, service, &self.networks)),
        };
        let Some(service) = service else {
            if let Some(sent) = self.services.remove(&id) {
                let shares = sent.endpoints.values().fold(sent.digest, |sum, share| sum.wrapping_add(*share));
                self.digest = self.digest.wrapping_sub(shares);
                update.services_removed.push(id);
            }
            return;
        };
        let sent = self.services.entry(id).or_default();
        let share = service_digest(&service);
        if sent.digest != share {
            self.digest = self.digest.wrapping_sub(sent.digest).wrapping_add(share);
            sent.digest = share;
            update.services.push(service);
        }
        let known: Vec<TaskId> = sent.endpoints.keys().copied().collect();
        let tasks = tables.tasks_of_service(id).filter_map(|task| endpoint(tables, task));
        let endpoints: Vec<RoutedEndpoint> =
            tasks.chain(attachment.map(|attachment| attached::endpoint(attachment))).collect();
        let wanted: BTreeSet<TaskId> = endpoints.iter().map(|endpoint| endpoint.task).collect();
        let removed = known.into_iter().filter(|task| !wanted.contains(task));
        endpoints
            .into_iter()
            .for_each(|endpoint| self.update_endpoint(id, endpoint.task, Some(endpoint), update));
        removed.for_each(|task| self.update_endpoint(id, task, None, update));
    }

    /// Adds the change of one endpoint to `update`. `endpoint` is `None` if the task is no longer part of the mesh.
    /// Does nothing if the node does not have the service of the endpoint.
    fn update_endpoint(
        &mut self,
        service: ServiceId,
        task: TaskId,
        endpoint: Option<RoutedEndpoint>,
        update: &mut MeshUpdate,
    ) {
        let Some(sent) = self.services.get_mut(&service) else { return };
        let share = endpoint.as_ref().map(endpoint_digest);
        let before = match share {
            Some(share) => sent.endpoints.insert(task, share),
            None => sent.endpoints.remove(&task),
        };
        if before == share {
            return;
        }
        let without = self.digest.wrapping_sub(before.unwrap_or_default());
        self.digest = without.wrapping_add(share.unwrap_or_default());
        match endpoint {
            Some(endpoint) => update.endpoints.push(endpoint),
            None => update.endpoints_removed.push(task),
        }
    }
}

/// Returns the cluster networks of the tasks and attached containers on a node.
fn networks_of(tables: &Tables, node: NodeId) -> BTreeSet<NetworkId> {
    let there = tables.tasks_on_node(node).filter(|task| task.is_on_node());
    let attached = tables.attachments_on_node(node).flat_map(|attachment| attachment.addresses());
    there.flat_map(|task| addresses(tables, task)).chain(attached).map(|(network, _)| network).collect()
}

/// Returns a service as it is sent to a node with tasks on `networks`, or `None` if the node does not receive the
/// service.
fn service_for(tables: &Tables, service: &Service, networks: &BTreeSet<NetworkId>) -> Option<RoutedService> {
    let ports = published(service);
    let attached = service.spec().task.networks.iter();
    let attached = attached.filter_map(|attachment| Some((attachment.network()?, &attachment.aliases)));
    let mut there: Vec<RoutedServiceNetwork> = Vec::new();
    for (id, aliases) in attached.filter(|(id, _)| networks.contains(id)) {
        if !there.iter().any(|known| known.network == id) {
            // The tasks of a removed service are reachable at their own addresses until they have ended. The service
            // itself has no address or aliases any more.
            let vips = if service.removed { &[][..] } else { &service.virtual_ips[..] };
            let aliases = if service.removed { &[][..] } else { &aliases[..] };
            let vip = vips.iter().find(|(on, _)| *on == id).map(|(_, address)| *address);
            there.extend(routed_network(tables, id, vip, aliases));
        }
    }
    (!ports.is_empty() || !there.is_empty() || domains::is_routed(tables, service)).then(|| RoutedService {
        id: service.id,
        name: service.name().into(),
        force_update: service.spec().task.force_update,
        mode: service.spec().endpoint_mode(),
        ports,
        networks: there,
        policy: mesh_policy(service),
    })
}

pub fn routed_network(
    tables: &Tables,
    id: NetworkId,
    vip: Option<IpAddr>,
    aliases: &[String],
) -> Option<RoutedServiceNetwork> {
    let network = tables.networks.get(id)?;
    Some(RoutedServiceNetwork {
        network: id,
        network_name: network.spec.name.clone(),
        vip,
        aliases: aliases.to_vec(),
    })
}

/// Returns the cluster networks of a task, with the properties that its node needs to isolate the task.
pub fn assigned_networks(tables: &Tables, task: &TaskSpec) -> Vec<AssignedNetwork> {
    let networks = task.cluster_networks().filter_map(|network| tables.networks.get(network));
    let assigned = networks.map(|network| AssignedNetwork {
        network: network.id,
        subnets: network.subnets.iter().map(|subnet| subnet.subnet).collect(),
        internal: network.spec.internal,
    });
    assigned.collect()
}

fn mesh_policy(service: &Service) -> MeshPolicy {
    let trust = match service.sandboxed_stack() {
        Some(stack) => ServiceTrust::Sandboxed { stack: stack.into() },
        None if service.is_privileged() => ServiceTrust::Privileged,
        None => ServiceTrust::OfAdmins,
    };
    let split = service.rollout.as_ref().and_then(|status| status.active_split());
    let is_updating = service.update.as_ref().is_some_and(|update| update.state.is_unfinished());
    let container = &service.spec().task.container;
    MeshPolicy {
        split,
        trust,
        is_updating,
        moved_ports: domains::moved_ports(service),
        stop_grace: container.stop_grace_period,
        has_fixed_hostname: !container.hostname.is_empty() && !container.hostname.contains("{{"),
        ..service.spec().policy().into()
    }
}

/// Returns the published ports of a service that all nodes listen on.
fn published(service: &Service) -> Vec<PortConfig> {
    if service.removed {
        return Vec::new();
    }
    let is_published = |port: &&PortConfig| port.mode == PublishMode::Ingress && port.published != 0;
    service.ports.iter().filter(is_published).cloned().collect()
}

/// Returns the data about a task that nodes receive for the mesh: its node, addresses and state. Returns `None` if the
/// task neither accepts connections nor is attached to a cluster network.
pub fn endpoint(tables: &Tables, task: &Task) -> Option<RoutedEndpoint> {
    let is_running = task.status.state == TaskState::Running;
    let state = match () {
        () if is_running && !task.should_run() => EndpointState::Leaving,
        () if is_running && task.status.ready && task.status.is_impaired => EndpointState::Impaired,
        () if is_running && task.status.ready && task.is_unproven => EndpointState::Unproven,
        () if is_running && task.status.ready => EndpointState::Serving,
        () if !is_attached(tables, task) => return None,
        () if task.should_run() => EndpointState::Starting,
        () => EndpointState::Leaving,
    };
    Some(RoutedEndpoint {
        task: task.id,
        service: task.service,
        slot: task.slot,
        node: task.node?,
        addresses: addresses(tables, task).collect(),
        state,
        hostname: hostname(tables, task).or_else(|| default_hostname(&task.status)).unwrap_or_default(),
        version: task.spec,
        primary_since: task.status.primary_since.filter(|_| is_running && task.should_run()),
    })
}

/// Returns the hostname that the engine gives a container: the beginning of its ID. The node has reported the ID, and must
/// not be able to claim any other name with it.
pub(super) fn default_hostname(status: &TaskStatus) -> Option<String> {
    let name = status.container.as_ref()?.id.get(..12)?;
    name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')).then(|| name.into())
}

/// Returns the hostname that the spec of a task sets, in lower case.
fn hostname(tables: &Tables, task: &Task) -> Option<String> {
    let service = tables.services.get(task.service)?;
    let spec = service.spec_at(task.spec).filter(|spec| !spec.task.container.hostname.is_empty())?;
    let node = tables.nodes.get(task.node?)?;
    let platform = &node.description.as_ref()?.platform;
    let values = TemplateValues {
        service: service.id,
        service_name: &spec.name,
        service_labels: Some(&spec.labels),
        node: node.id,
        node_hostname: node.hostname(),
        platform,
        task: task.id,
        task_name: &format!("{}.{}.{}", spec.name, task.slot, task.id),
        slot: task.slot,
    };
    let hostname = expand_hostname(&spec.task.container.hostname, &values, HOSTNAME_BYTES_MAX)?;
    // A worker reports its own hostname and platform, so it could claim any domain with them.
    let is_free = spec.task.container.hostname.starts_with("{{") && !node.has_admin_access();
    let reported = [node.hostname(), &platform.os, &platform.architecture];
    let is_domain = is_free && reported.iter().any(|value| value.contains('.') && hostname.contains(value));
    (!is_domain).then(|| hostname.to_ascii_lowercase())
}

/// Returns `true` if the task is on its node and attached to a cluster network, so that the node receives the services
/// on this network.
pub fn is_attached(tables: &Tables, task: &Task) -> bool {
    task.is_on_node() && addresses(tables, task).next().is_some()
}

/// Returns the addresses at which other tasks reach this one. Addresses on the ingress network are not sent to nodes,
/// because nothing responds at these addresses.
fn addresses(tables: &Tables, task: &Task) -> impl Iterator<Item = (NetworkId, IpAddr)> {
    let ingress = tables.ingress();
    let all = task.addresses.as_deref().unwrap_or_default().iter().copied();
    all.filter(move |(network, _)| ingress != Some(*network))
}

/// Returns `true` if the change of a service affects the data about this service that nodes receive for the mesh.
pub fn affects_mesh(before: Option<&Service>, after: Option<&Service>) -> bool {
    let seen = |service: &Service| {
        let spec = service.spec();
        let networks = spec.task.networks.clone();
        let routes = domains::has_labels(service).then(|| domains::routing_labels(service));
        let is_known = !networks.is_empty() || !published(service).is_empty() || routes.is_some();
        is_known.then(|| {
            let name = service.name().to_owned();
            let mode = spec.endpoint_mode();
            let vips = (!service.removed).then(|| service.virtual_ips.clone());
            (
                name,
                mode,
                published(service),
                networks,
                vips,
                mesh_policy(service),
                routes,
                spec.task.force_update,
            )
        })
    };
    before.and_then(seen) != after.and_then(seen)
}

/// Returns `true` if the service has a cluster network, a route or a port that all nodes listen on, so that nodes can receive it
/// for their mesh.
pub fn is_in_mesh(tables: &Tables, service: ServiceId) -> bool {
    let is_known = |service: &Service| {
        let mut networks = service.spec().task.cluster_networks();
        networks.next().is_some() || !published(service).is_empty() || domains::is_routed(tables, service)
    };
    tables.services.get(service).is_some_and(|service| is_known(service))
}

/// Splits an update into parts that fit into one message each. Returns no parts for an empty update.
pub fn in_parts(update: MeshUpdate) -> Vec<MeshUpdate> {
    let MeshUpdate { services, services_removed, endpoints, endpoints_removed } = update;
    let empty = MeshUpdate::default;
    let service_removals = services_removed.chunks(ASSIGNMENT_MESH_MAX);
    let service_removals =
        service_removals.map(|chunk| MeshUpdate { services_removed: chunk.to_vec(), ..empty() });
    let services = batches(services, ASSIGNMENT_MESH_MAX, encoded_bytes).into_iter();
    let services = services.map(|services| MeshUpdate { services, ..empty() });
    let endpoint_removals = endpoints_removed.chunks(ASSIGNMENT_MESH_MAX);
    let endpoint_removals =
        endpoint_removals.map(|chunk| MeshUpdate { endpoints_removed: chunk.to_vec(), ..empty() });
    let endpoints = batches(endpoints, ASSIGNMENT_MESH_MAX, encoded_bytes).into_iter();
    let endpoints = endpoints.map(|endpoints| MeshUpdate { endpoints, ..empty() });
    let mut parts: Vec<MeshUpdate> = Vec::new();
    // Nodes must receive a service before its endpoints, so the endpoints come last.
    for part in service_removals.chain(services).chain(endpoint_removals).chain(endpoints) {
        match parts.last_mut() {
            Some(last)
                if items(last) + items(&part) <= ASSIGNMENT_MESH_MAX
                    && encoded_bytes(last) + encoded_bytes(&part) <= BATCH_BYTES_MAX =>
            {
                merge(last, part)
            }
            _ => parts.push(part),
        }
    }
    parts
}

fn items(update: &MeshUpdate) -> usize {
    update.services.len()
        + update.services_removed.len()
        + update.endpoints.len()
        + update.endpoints_removed.len()
}

fn merge(into: &mut MeshUpdate, part: MeshUpdate) {
    into.services.extend(part.services);
    into.services_removed.extend(part.services_removed);
    into.endpoints.extend(part.endpoints);
    into.endpoints_removed.extend(part.endpoints_removed);
}

#[cfg(test)]
mod tests;
