//! The services and endpoints that this node can reach.
//!
//! Pure. Applies updates from the managers, together with a digest to verify the result. Returns the ports to listen
//! on, and selects a task for each connection. Without a manager, the table keeps its last state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use model::limits::{STOP_GRACE_DEFAULT, stop_time_max};
use model::map_changes::map_changes;
use model::object::ports::{PortConfig, PortProtocol};
use model::object::{NodeId, ServiceId, TaskId};
use model::policy::connections::{Affinity, Balance, ConnectionPolicy};
use model::wire::assignment::hash_words;
use model::wire::mesh::{
    EndpointState, MeshAccess, MeshUpdate, MovedPort, RoutedEndpoint, RoutedService, endpoint_digest,
    service_digest,
};
use serde::{Deserialize, Serialize};

/// The known services and their endpoints. Clones are cheap, and are not affected by later changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshTable {
    services: OrdMap<ServiceId, Arc<KnownService>>,
    /// The service of each endpoint, which never changes.
    tasks: OrdMap<TaskId, ServiceId>,
    /// While a change is applied, two services can have the same port.
    ports: OrdSet<(PortProtocol, u16, ServiceId)>,
    digest: u64,
}

/// A service and its endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownService {
    pub service: RoutedService,
    /// Endpoints of the service, sorted by task ID.
    pub endpoints: Vec<RoutedEndpoint>,
}

impl KnownService {
    pub fn endpoint(&self, task: TaskId) -> Option<&RoutedEndpoint> {
        let place = self.endpoints.binary_search_by_key(&task, |endpoint| endpoint.task).ok()?;
        self.endpoints.get(place)
    }

    /// Returns the published ports on which this node must listen.
    pub fn published(&self) -> impl Iterator<Item = PublishedPort> {
        self.service.ports.iter().map(|port| PublishedPort {
            protocol: port.protocol,
            port: port.published,
            address: self.service.policy.connections.host_ip(port.published),
        })
    }

    /// Returns how long a stopping task can delay its successor. Returns `None` if a task serves, or if no task is stopping
    /// on a node that `responds`.
    pub fn stop_time_max(&self, responds: impl Fn(NodeId) -> bool) -> Option<Duration> {
        let is_stopping = |one: &RoutedEndpoint| one.state == EndpointState::Leaving && responds(one.node);
        let grace = self.service.policy.stop_grace.unwrap_or(STOP_GRACE_DEFAULT);
        (!self.endpoints.iter().any(RoutedEndpoint::is_serving) && self.endpoints.iter().any(is_stopping))
            .then(|| stop_time_max(grace))
    }
}

/// Changes of the known services and endpoints. Combines all parts of an update that managers sent in several messages.
/// Later parts override earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshChange {
    services: BTreeMap<ServiceId, Option<RoutedService>>,
    endpoints: BTreeMap<TaskId, Option<RoutedEndpoint>>,
}

impl MeshChange {
    pub fn add(&mut self, update: MeshUpdate) {
        let MeshUpdate { services, services_removed, endpoints, endpoints_removed } = update;
        self.services.extend(services_removed.into_iter().map(|id| (id, None)));
        self.services.extend(services.into_iter().map(|service| (service.id, Some(service))));
        self.endpoints.extend(endpoints_removed.into_iter().map(|task| (task, None)));
        self.endpoints.extend(endpoints.into_iter().map(|endpoint| (endpoint.task, Some(endpoint))));
    }

    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.endpoints.is_empty()
    }

    /// Returns the number of services and endpoints in this change.
    pub fn items(&self) -> usize {
        self.services.len() + self.endpoints.len()
    }
}

/// The service and port to which this node forwards a connection. The client has connected to a published port, or to
/// an address on a cluster network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeshRoute {
    pub service: ServiceId,
    /// Set if only this task may accept the connection, because the client connected to the task's own address.
    pub task: Option<TaskId>,
    pub through: MeshAccess,
    pub target: u16,
    pub protocol: PortProtocol,
}

/// A published port on which this node listens. `address` is set if the port is only published at one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublishedPort {
    pub protocol: PortProtocol,
    pub port: u16,
    pub address: Option<IpAddr>,
}

/// How well a task can be reached from this node. The best value comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reachability {
    /// The task runs on this node. Counts as `Available` unless the service prefers local tasks.
    Local,
    Available,
    /// The task's node is considered dead, or did not respond recently. Such a task is only tried if no other task is
    /// left.
    Doubtful,
}

impl MeshTable {
    /// Returns the table after the change. If `is_whole` is set, the change replaces all current content. Endpoints of
    /// unknown services are skipped.
    pub fn with(&self, change: &MeshChange, is_whole: bool) -> Self {
        let mut next = if is_whole { Self::default() } else { self.clone() };
        for (id, service) in &change.services {
            next.set_service(*id, service.clone());
        }
        for (task, endpoint) in &change.endpoints {
            next.set_endpoint(*task, endpoint.clone());
        }
        next
    }

    /// Returns the digest of all known services and endpoints, to compare with the digest of the managers.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the number of known services and endpoints.
    pub fn items(&self) -> usize {
        self.services.len() + self.tasks.len()
    }

    pub fn service_count(&self) -> usize {
        self.services.len()
    }

    pub fn udp_port_count(&self) -> usize {
        self.ports
            .range((PortProtocol::Udp, 0, ServiceId(0))..=(PortProtocol::Udp, u16::MAX, ServiceId(u128::MAX)))
            .count()
    }

    pub fn services(&self) -> impl Iterator<Item = &KnownService> {
        self.services.values().map(Arc::as_ref)
    }

    /// Returns the services that differ from those in `before`, each with its old and its new version.
    pub fn changes_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a ServiceId, Option<&'a Arc<KnownService>>, Option<&'a Arc<KnownService>>)>
    {
        map_changes(&before.services, &self.services)
    }

    pub fn service(&self, service: ServiceId) -> Option<&KnownService> {
        self.services.get(&service).map(Arc::as_ref)
    }

    /// Returns the service that publishes a port.
    pub fn publisher(&self, protocol: PortProtocol, published: u16) -> Option<&KnownService> {
        let (first, last) = (ServiceId(0), ServiceId(u128::MAX));
        let (.., service) =
            self.ports.range((protocol, published, first)..=(protocol, published, last)).next()?;
        self.service(*service)
    }

    /// Returns the options for a connection on this route, such as load balancing and affinity, from the labels of its
    /// service.
    pub fn connection_policy(&self, way: MeshRoute) -> ConnectionPolicy {
        self.service(way.service)
            .map(|known| known.service.policy.connections.for_port(way.target))
            .unwrap_or_default()
    }

    /// Returns the current destination of a published port.
    pub fn route(&self, protocol: PortProtocol, published: u16) -> Option<MeshRoute> {
        let known = self.publisher(protocol, published)?;
        let port = known
            .service
            .ports
            .iter()
            .find(|port| (port.protocol, port.published) == (protocol, published))?;
        let service = known.service.id;
        let through = MeshAccess::Published;
        Some(MeshRoute { service, task: None, through, target: port.target, protocol })
    }

    /// Returns the port at which a task of an earlier version expects the TCP clients of a route or a published port.
    pub fn earlier_port(&self, service: ServiceId, task: TaskId, target: u16) -> Option<u16> {
        self.moved_ports(service, task).find(|moved| moved.current == target).map(|moved| moved.earlier)
    }

    pub fn moved_ports(&self, service: ServiceId, task: TaskId) -> impl Iterator<Item = &MovedPort> {
        self.service(service).into_iter().flat_map(move |known| {
            let is_of_task = move |moved: &&MovedPort| {
                known.endpoint(task).is_some_and(|endpoint| endpoint.version == moved.version)
            };
            known.service.policy.moved_ports.iter().filter(is_of_task)
        })
    }

    /// Returns `true` if the service publishes the port `target` of its tasks in ingress mode.
    pub fn publishes(&self, service: ServiceId, protocol: PortProtocol, target: u16) -> bool {
        let ports = self.service(service).into_iter().flat_map(|known| &known.service.ports);
        ports.into_iter().any(|port| (port.protocol, port.target) == (protocol, target))
    }

    /// Returns `true` if only the primary task of the service accepts connections on this route.
    pub fn needs_primary(&self, way: MeshRoute) -> bool {
        way.task.is_none() && self.service(way.service).is_some_and(|known| known.service.policy.has_primary)
    }

    /// Returns `true` if the destination of a route still exists: the service, or the task whose address it leads to.
    pub fn has_target(&self, way: MeshRoute) -> bool {
        self.service(way.service)
            .is_some_and(|known| way.task.is_none_or(|task| known.endpoint(task).is_some()))
    }

    /// For a connection from `node` over a cluster network, checks that the calling task runs on `node`, and that its
    /// service and `service` are both on this network. Returns `true` for any other kind of connection, which the
    /// caller must check itself.
    pub fn allows(&self, node: NodeId, service: ServiceId, through: MeshAccess) -> bool {
        let MeshAccess::Network { network, service: callers, caller, accepts_unready: _ } = through else {
            return true;
        };
        let on = |known: &KnownService| known.service.networks.iter().any(|there| there.network == network);
        let calls = self.service(callers).filter(|known| on(known)).and_then(|known| known.endpoint(caller));
        calls.is_some_and(|endpoint| endpoint.node == node) && self.service(service).is_some_and(on)
    }

    /// Selects the task to try next. Chooses two tasks at random among those with the best reachability, and returns
    /// the less busy one. If the service requests client affinity, all connections of a client go to the same task.
    /// Returns `None` if no ready task is left that has not been tried.
    ///
    /// During a rollout, first chooses between the old and the new tasks. The other tasks only get the connection if none
    /// of the chosen ones can be reached. Excluded tasks are tried after the others.
    ///
    /// If the client has connected to the address of one task, only this task is selected, in any state. A starting
    /// task of the same stack also gets tasks that are not ready, after all ready ones.
    ///
    /// A primary task comes first. All other members follow, because the role can move while no manager reports it.
    pub fn pick(
        &self,
        (way, client): (MeshRoute, IpAddr),
        tried: &BTreeSet<TaskId>,
        chance: impl Fn(NodeId) -> Reachability,
        is_excluded: impl Fn(TaskId) -> bool,
        busy: impl Fn(TaskId) -> usize,
        mut draw: impl FnMut() -> u64,
    ) -> Option<&RoutedEndpoint> {
        let known = self.service(way.service)?;
        if let Some(task) = way.task {
            return known.endpoint(task).filter(|_| !tried.contains(&task));
        }
        let accepts_unready = known.service.policy.has_primary
            || matches!(way.through, MeshAccess::Network { accepts_unready: true, .. });
        let is_usable = |one: &RoutedEndpoint| {
            one.is_serving()
                || one.state == EndpointState::Unproven
                || (accepts_unready && one.state == EndpointState::Starting)
        };
        let serving = known.endpoints.iter().filter(|one| is_usable(one) && !tried.contains(&one.task));
        let policy = self.connection_policy(way);
        let chance = |node| match (policy.balance, chance(node)) {
            (Balance::Any, Reachability::Local) => Reachability::Available,
            (_, chance) => chance,
        };
        let split = known.service.policy.split.map(|split| match policy.affinity {
            Affinity::Client => (split, client_affinity(client, TaskId(way.service.0))),
            Affinity::None => (split, draw()),
        });
        let rank = |endpoint: &RoutedEndpoint| {
            let chance = chance(endpoint.node);
            let is_other = split.is_some_and(|(split, number)| !split.selects(number, endpoint.version));
            let is_unready = endpoint.state != EndpointState::Serving;
            let claim = Reverse(endpoint.primary_since);
            (
                chance == Reachability::Doubtful,
                claim,
                is_unready,
                is_other,
                is_excluded(endpoint.task),
                chance,
            )
        };
        let mut candidates: Vec<_> = serving.map(|endpoint| (rank(endpoint), endpoint)).collect();
        let best = candidates.iter().map(|(chance, _)| *chance).min()?;
        candidates.retain(|(chance, _)| *chance == best);
        if policy.affinity == Affinity::Client {
            let candidates = candidates.into_iter().map(|(_, endpoint)| endpoint);
            return candidates.max_by_key(|endpoint| (client_affinity(client, endpoint.task), endpoint.task));
        }
        let mut one = || {
            let place = draw() % candidates.len().max(1) as u64;
            candidates.get(place as usize).map(|(_, endpoint)| *endpoint)
        };
        let first = one()?;
        let second = one()?;
        Some(if busy(second.task) < busy(first.task) { second } else { first })
    }

    fn set_service(&mut self, id: ServiceId, service: Option<RoutedService>) {
        let key = |port: &PortConfig| (port.protocol, port.published, id);
        for port in self.services.get(&id).into_iter().flat_map(|known| &known.service.ports) {
            self.ports.remove(&key(port));
        }
        self.ports.extend(service.iter().flat_map(|service| &service.ports).map(key));
        let Some(service) = service else {
            let Some(known) = self.services.remove(&id) else { return };
            for endpoint in &known.endpoints {
                self.tasks.remove(&endpoint.task);
            }
            let shares = known.endpoints.iter().map(endpoint_digest).chain([service_digest(&known.service)]);
            self.digest = shares.fold(self.digest, u64::wrapping_sub);
            return;
        };
        self.digest = self.digest.wrapping_add(service_digest(&service));
        match self.services.get_mut(&id) {
            Some(known) => {
                self.digest = self.digest.wrapping_sub(service_digest(&known.service));
                Arc::make_mut(known).service = service;
            }
            None => drop(self.services.insert(id, Arc::new(KnownService { service, endpoints: Vec::new() }))),
        }
    }

    fn set_endpoint(&mut self, task: TaskId, endpoint: Option<RoutedEndpoint>) {
        let service = match &endpoint {
            Some(endpoint) => Some(self.tasks.get(&task).copied().unwrap_or(endpoint.service)),
            None => self.tasks.remove(&task),
        };
        let Some(known) = service.and_then(|service| self.services.get_mut(&service)) else { return };
        let known = Arc::make_mut(known);
        let found = known.endpoints.binary_search_by_key(&task, |known| known.task);
        if let Ok(place) = found {
            self.digest = self.digest.wrapping_sub(endpoint_digest(&known.endpoints[place]));
        }
        match (endpoint, found) {
            (Some(endpoint), found) => {
                self.tasks.insert(task, known.service.id);
                self.digest = self.digest.wrapping_add(endpoint_digest(&endpoint));
                match found {
                    Ok(place) => known.endpoints[place] = endpoint,
                    Err(place) => known.endpoints.insert(place, endpoint),
                }
            }
            (None, Ok(place)) => {
                known.endpoints.remove(place);
            }
            (None, Err(_)) => {}
        }
    }
}

/// Returns the affinity between a client and a task. A client uses the task with the highest value, so a task that
/// starts or stops only affects its own clients, and all nodes choose the same task without communication (rendezvous
/// hashing).
fn client_affinity(client: IpAddr, task: TaskId) -> u64 {
    let client = match client {
        IpAddr::V4(client) => client.to_ipv6_mapped(),
        IpAddr::V6(client) => client,
    };
    let halves = |number: u128| [(number >> 64) as u64, number as u64];
    hash_words(AFFINITY_HASH_KIND, [halves(client.to_bits()), halves(task.0)].concat())
}

/// Separates affinity values from other hashes that use the same function.
const AFFINITY_HASH_KIND: u64 = 4;

#[cfg(test)]
mod tests;
