//! Resolves service names for a task.
//!
//! Pure. Contains the services and endpoints that the mesh of this node knows, and answers the DNS queries of one
//! client task at a time.
//!
//! ```text
//! web   web.net                  the service: its virtual IP, or the addresses of its ready tasks in dnsrr mode
//! tasks.web   tasks.web.net      the ready tasks of the service
//! 2.web   2.web.net              the task in slot 2; <node id>.web for a global service
//! web.2.<task id>                one task, by its full name
//! web-2   web-2.net              the tasks with this hostname, if no service has this name
//! _http._tcp.web                 SRV: one port, by its name or number; the query for web returns all ports
//! 5.0.0.10.in-addr.arpa          PTR: the service or task that has this address
//! ```
//!
//! Names only resolve to ready tasks, except within one service, and for the starting tasks of the same stack: the members
//! of a database cluster must find each other before any of them can become ready.
//!
//! For the only replica of a service, the name of the service is its own address, as with Docker Compose. Programs such as
//! Kafka listen on this name.
//!
//! An alias refers to a service only on the network for which it is defined. If several services match a name, the
//! services of the client's own stack have priority, and `web` also matches `stack_web` there. Next come services with
//! this name, and then services with this alias. An alias can therefore not take over the name of another service, and
//! a service called `db` cannot take over the `db` of a stack. For a privileged service, the services of admins come before
//! all others, and operators cannot take over domains outside of the cluster.
//!
//! **A service that shares no network with the client does not exist for it**: no response depends on such a service,
//! not even a response without records. This also applies to published services: they are reachable at any node's
//! address and their published port, which a name cannot express.
//!
//! Not here: encoding of DNS messages, identification of the client, and names outside of the cluster (`dns`).

mod index;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use model::object::ports::{EndpointMode, PortConfig};
use model::object::{NetworkId, ServiceId, TaskId, TaskSlot};
use model::wire::mesh::{EndpointState, RoutedEndpoint, RoutedService, RoutedServiceNetwork, ServiceTrust};
use serde::{Deserialize, Serialize};

use super::name_parts::{reverse, slot};
use super::name_scope::NameScope;
use super::table::KnownService;

/// Maximum number of records in a DNS response. For a service with more tasks, each response contains a different
/// selection.
const DNS_ANSWER_RECORDS_MAX: usize = 1_000;

/// Time to live of a DNS record, in seconds.
///
/// A longer time would save nothing, because a response takes microseconds. It would also let clients connect longer to
/// a task that no longer exists. The value is not 0, because some resolvers would then send a query for every single
/// packet.
pub const RECORD_TTL_SECONDS: u32 = 2;

/// The task that resolves a name or connects to an address, with the properties that the result depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsClient {
    /// Networks of the task. If a service is on several of these networks, its name resolves to its address on the
    /// first one in this list.
    pub networks: Vec<NetworkId>,
    /// The service of the task. Its tasks are visible to the client before they are ready.
    pub service: Option<ServiceId>,
    /// Set for a container, which has its cluster addresses on an interface, and can therefore listen on them.
    #[serde(default)]
    pub container: Option<TaskId>,
    /// The stack that the task's service belongs to.
    pub stack: Option<String>,
    /// DNS servers for names outside of the cluster, as set in the service. If empty, the host's DNS servers are used.
    pub resolvers: Vec<IpAddr>,
    /// `true` if all networks of the task are internal, so that its queries must stay in the cluster.
    pub is_internal: bool,
    /// `true` while the task is neither ready nor stopping.
    #[serde(default)]
    pub is_starting: bool,
}

/// The type of records that a DNS query requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryKind {
    A,
    Aaaa,
    Srv,
    Ptr,
    /// Types that only resolvers request, to find the servers of a domain: NS, SOA, DS and DNSKEY.
    Delegation,
    Other,
}

/// The data of one DNS record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordData {
    Address(IpAddr),
    /// Port number of a service or task (SRV record), and the name that resolves to its address.
    Port {
        number: u16,
        target: String,
    },
    Name(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameAnswer {
    /// The records for the name. Never empty.
    Found(Vec<RecordData>),
    /// The name exists, but has no records of the requested type.
    NoRecords,
    /// The name does not exist (NXDOMAIN). This is the answer for a name without a dot if no service has this name, and
    /// for the name of a task that is not ready.
    NoSuchName,
    /// The name does not belong to the cluster, so other DNS servers must resolve it.
    External,
}

/// The service or task that a client reaches at an address, and the network of that address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressTarget {
    pub service: ServiceId,
    pub task: Option<TaskId>,
    pub network: NetworkId,
}

/// Index of all services that the mesh of this node knows, by name and by address.
#[derive(Clone, Debug, Default)]
pub struct Zone {
    services: BTreeMap<ServiceId, Arc<KnownService>>,
    /// Services by their names and aliases, in lower case.
    by_name: HashMap<String, BTreeSet<ServiceId>>,
    /// Services by the hostnames of their tasks.
    by_hostname: HashMap<String, BTreeSet<ServiceId>>,
    by_address: HashMap<IpAddr, BTreeSet<AddressOwner>>,
}

/// The service or task that an address belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AddressOwner {
    Service(ServiceId),
    Task(ServiceId, TaskId),
}

/// A service with the properties that one client can see.
struct VisibleService<'a> {
    service: &'a RoutedService,
    endpoints: &'a [RoutedEndpoint],
    /// Networks that the client and the service share, in the client's order. Only includes networks on which the
    /// service has the requested name. Never empty.
    shared: Vec<&'a RoutedServiceNetwork>,
    /// `true` if the client is a task of this service.
    has_client: bool,
    /// The client's own endpoint, if it is a container and the only replica of this service.
    only_replica: Option<&'a RoutedEndpoint>,
    /// `true` if the client also sees the tasks of this service that are not ready.
    shows_starting: bool,
}

/// The part of a service that a name refers to.
enum NameSubject<'a> {
    Service,
    Tasks,
    Slot(TaskSlot),
    Task(TaskId),
    Hostname(&'a str),
    Ports { port: &'a str, protocol: &'a str },
}

impl DnsClient {
    /// Returns `true` for a container that was connected to cluster networks after its creation. Its queries reach the node
    /// first, which asks the engine's DNS server in the container for all other names.
    pub fn has_engine_dns(&self) -> bool {
        self.resolvers == [model::object::container_networks::ENGINE_DNS]
    }

    /// Returns `true` if the task reaches the tasks of `service` before they are ready, as with Docker Compose.
    pub fn is_starting_peer_of(&self, service: &RoutedService) -> bool {
        self.is_starting && self.is_in_stack_of(service)
    }

    fn is_in_stack_of(&self, service: &RoutedService) -> bool {
        self.stack.as_ref().is_some_and(|stack| {
            let parts = service.name.split_at_checked(stack.len());
            parts.is_some_and(|(front, rest)| front.eq_ignore_ascii_case(stack) && rest.starts_with('_'))
        })
    }
}

impl Zone {
    /// Answers a query for `name`, which must be in lower case and without a trailing dot. `seed` determines which of
    /// several equivalent records comes first.
    pub fn answer(&self, asker: &DnsClient, name: &str, wanted: QueryKind, seed: u64) -> NameAnswer {
        if let Some(address) = reverse(name) {
            return self.answer_reverse(asker, address, wanted);
        }
        let find = |scope: &NameScope<'_>| {
            self.find(asker, *scope, name).or_else(|| self.find_hostname(asker, *scope, name))
        };
        let own = asker.service.and_then(|id| self.services.get(&id));
        let trust = own.map_or(&ServiceTrust::OfAdmins, |own| &own.service.policy.trust);
        let scopes = [NameScope::TrustedBy(trust), NameScope::Untrusted];
        let Some((part, base, seen)) = scopes.iter().find_map(find) else {
            // Names without a dot are service names and do not exist on the Internet. They are not forwarded to other
            // DNS servers, because these could return a wrong address while the service is being created.
            let is_ours = !name.is_empty() && !name.contains('.') && wanted != QueryKind::Delegation;
            return if is_ours { NameAnswer::NoSuchName } else { NameAnswer::External };
        };
        let mut data = match (&part, wanted) {
            _ if part.names_one_task() && seen.iter().all(|one| one.tasks(&part, seed).next().is_none()) => {
                return NameAnswer::NoSuchName;
            }
            (_, QueryKind::Srv) => ports(&part, name, base, &seen, seed),
            (NameSubject::Ports { .. }, _) => Vec::new(),
            (_, QueryKind::A) => addresses(&part, &seen, seed, IpAddr::is_ipv4),
            (_, QueryKind::Aaaa) => addresses(&part, &seen, seed, IpAddr::is_ipv6),
            (_, QueryKind::Ptr | QueryKind::Delegation | QueryKind::Other) => Vec::new(),
        };
        data.sort();
        data.dedup();
        if data.is_empty() {
            return NameAnswer::NoRecords;
        }
        let first = usize::try_from(seed % data.len() as u64).unwrap_or_default();
        data.rotate_left(first);
        data.truncate(DNS_ANSWER_RECORDS_MAX);
        NameAnswer::Found(data)
    }

    /// Splits a name such as `tasks.web` into the part of the service that it refers to (all tasks) and the service
    /// name (`web`). Also returns the services with this name. Returns `None` if no such service is visible to the
    /// client.
    fn find<'a, 'n>(
        &'a self,
        asker: &DnsClient,
        scope: NameScope<'_>,
        name: &'n str,
    ) -> Option<(NameSubject<'n>, &'n str, Vec<VisibleService<'a>>)> {
        let services =
            |base: &'n str| Some(self.visible_services(asker, scope, base)).filter(|seen| !seen.is_empty());
        if let Some(seen) = services(name) {
            return Some((NameSubject::Service, name, seen));
        }
        let (first, rest) = name.split_once('.')?;
        if let Some(port) = first.strip_prefix('_') {
            let (protocol, base) = rest.strip_prefix('_')?.split_once('.')?;
            return Some((NameSubject::Ports { port, protocol }, base, services(base)?));
        }
        if first == "tasks" {
            return Some((NameSubject::Tasks, rest, services(rest)?));
        }
        if let Some(slot) = slot(first)
            && let Some(seen) = services(rest)
        {
            return Some((NameSubject::Slot(slot), rest, seen));
        }
        let (front, task) = name.rsplit_once('.')?;
        let (base, _slot) = front.rsplit_once('.')?;
        Some((NameSubject::Task(task.parse().ok()?), base, services(base)?))
    }

    /// Like `find`, for the hostname of a task: `web-2` on any shared network, or `web-2.net` on one network.
    fn find_hostname<'a, 'n>(
        &'a self,
        asker: &DnsClient,
        scope: NameScope<'_>,
        name: &'n str,
    ) -> Option<(NameSubject<'n>, &'n str, Vec<VisibleService<'a>>)> {
        let find = |hostname: &'n str, network: Option<&str>| {
            let known = self.by_hostname.get(hostname)?.iter().filter_map(|id| self.services.get(id));
            let seen = known
                .filter(|known| scope.contains(&known.service, hostname))
                .map(|known| VisibleService::new(asker, known, shared(asker, &known.service, network, None)));
            let mut seen: Vec<_> = seen.filter(|one| !one.shared.is_empty()).collect();
            // Two stacks on the same network can use the same hostnames. Their members must not mix.
            let rank = |one: &VisibleService| (one.has_client, asker.is_in_stack_of(one.service));
            let best = seen.iter().map(rank).max()?;
            seen.retain(|one| rank(one) == best);
            // A proxy such as nginx resolves its upstream only once, and needs an address that survives updates.
            let names_service =
                seen.iter().all(|one| one.service.policy.has_fixed_hostname && !one.has_client);
            let subject = if names_service { NameSubject::Service } else { NameSubject::Hostname(hostname) };
            Some((subject, name, seen))
        };
        let on_network =
            || name.rsplit_once('.').and_then(|(hostname, network)| find(hostname, Some(network)));
        find(name, None).or_else(on_network)
    }

    /// Returns the services that `base` refers to for this client: `web` on any shared network, or `web.net` on one
    /// network.
    fn visible_services(
        &self,
        asker: &DnsClient,
        scope: NameScope<'_>,
        base: &str,
    ) -> Vec<VisibleService<'_>> {
        let everywhere = self.seen_as(asker, scope, base, None);
        match base.rsplit_once('.') {
            Some((label, network)) if everywhere.is_empty() => {
                self.seen_as(asker, scope, label, Some(network))
            }
            _ => everywhere,
        }
    }

    fn seen_as(
        &self,
        asker: &DnsClient,
        scope: NameScope<'_>,
        label: &str,
        network: Option<&str>,
    ) -> Vec<VisibleService<'_>> {
        let whole = asker.stack.as_ref().map(|stack| format!("{}_{label}", stack.to_ascii_lowercase()));
        let ids = [Some(label), whole.as_deref()].into_iter().flatten();
        let ids: BTreeSet<ServiceId> =
            ids.filter_map(|name| self.by_name.get(name)).flatten().copied().collect();
        let mut best = u8::MAX;
        let mut found = Vec::new();
        for known in ids.iter().filter_map(|id| self.services.get(id)) {
            let service = &known.service;
            let name = service.name.to_ascii_lowercase();
            let is_short = whole.as_ref() == Some(&name);
            let is_own = asker.is_in_stack_of(service);
            let is_named = is_short || name == label;
            let shared = shared(asker, service, network, (!is_named).then_some(label));
            let rank = match (is_own, is_named) {
                (true, _) => 0,
                (false, true) => 1,
                (false, false) => 2,
            };
            if shared.is_empty() || rank > best || !scope.contains(service, label) {
                continue;
            }
            if rank < best {
                found.clear();
                best = rank;
            }
            found.push(VisibleService::new(asker, known, shared));
        }
        found
    }

    fn answer_reverse(&self, asker: &DnsClient, address: IpAddr, wanted: QueryKind) -> NameAnswer {
        let owners = self.by_address.get(&address).into_iter().flatten();
        let names: Vec<RecordData> =
            owners.filter_map(|owner| self.name_of(asker, *owner, address)).map(RecordData::Name).collect();
        match (names.is_empty(), wanted) {
            (true, _) => NameAnswer::External,
            (false, QueryKind::Ptr) => NameAnswer::Found(names),
            (false, _) => NameAnswer::NoRecords,
        }
    }

    /// Returns a name with which the client can resolve this service or task. Returns `None` if it is not visible to
    /// the client.
    fn name_of(&self, asker: &DnsClient, owner: AddressOwner, address: IpAddr) -> Option<String> {
        let (AddressOwner::Service(id) | AddressOwner::Task(id, _)) = owner;
        let known = self.services.get(&id)?;
        let service = &known.service;
        let mut shared = shared(asker, service, None, None).into_iter();
        match owner {
            AddressOwner::Service(_) => {
                let there = shared.find(|attachment| attachment.vip == Some(address))?;
                Some(format!("{}.{}", service.name, there.network_name))
            }
            AddressOwner::Task(_, task) => {
                let endpoint = known
                    .endpoint(task)
                    .filter(|endpoint| is_visible(endpoint, asker.service == Some(id)))?;
                let is_there = |attachment: &&RoutedServiceNetwork| {
                    endpoint.addresses.contains(&(attachment.network, address))
                };
                let there = shared.find(is_there)?;
                Some(format!("{}.{}.{}", endpoint.slot, service.name, there.network_name))
            }
        }
    }

    /// Returns the service or task that the client reaches at an address of its networks. Returns `None` if the address
    /// is unused or its owner is not visible to the client.
    pub fn target_at(&self, asker: &DnsClient, address: IpAddr) -> Option<AddressTarget> {
        let owners = self.by_address.get(&address)?;
        owners.iter().find_map(|owner| {
            let (AddressOwner::Service(id) | AddressOwner::Task(id, _)) = *owner;
            let known = self.services.get(&id)?;
            let service = &known.service;
            let has_it = |there: &&RoutedServiceNetwork| match *owner {
                AddressOwner::Service(_) => there.vip == Some(address),
                AddressOwner::Task(_, task) => known
                    .endpoint(task)
                    .is_some_and(|endpoint| endpoint.addresses.contains(&(there.network, address))),
            };
            let network = shared(asker, service, None, None).into_iter().find(has_it)?.network;
            let task = match *owner {
                AddressOwner::Service(_) => None,
                AddressOwner::Task(_, task) => Some(task),
            };
            Some(AddressTarget { service: id, task, network })
        })
    }
}

fn addresses(
    part: &NameSubject,
    seen: &[VisibleService],
    seed: u64,
    family: fn(&IpAddr) -> bool,
) -> Vec<RecordData> {
    let mut found = Vec::new();
    for one in seen {
        if let (NameSubject::Service, Some(own)) = (part, one.only_replica) {
            found.extend(one.address(own, family));
        } else if one.has_vip(part) {
            found.extend(one.vips().find(family));
        } else {
            // Return the addresses of tasks, because the name refers to tasks (`tasks.web`), or the service has no
            // virtual IP. This includes a service that should have a virtual IP but has none.
            found.extend(one.tasks(part, seed).filter_map(|endpoint| one.address(endpoint, family)));
        }
    }
    found.into_iter().map(RecordData::Address).collect()
}

fn ports(part: &NameSubject, name: &str, base: &str, seen: &[VisibleService], seed: u64) -> Vec<RecordData> {
    let mut found = Vec::new();
    for one in seen {
        let numbers = one.service.ports.iter().filter(|port| part.has(port)).map(|port| port.target);
        let targets: Vec<String> = match part {
            _ if part.names_one_task() => vec![name.into()],
            _ if one.has_vip(part) => vec![base.into()],
            _ => one.tasks(part, seed).map(|endpoint| format!("{}.{base}", endpoint.slot)).collect(),
        };
        for number in numbers {
            found.extend(targets.iter().map(|target| RecordData::Port { number, target: target.clone() }));
        }
    }
    found
}

impl<'a> VisibleService<'a> {
    fn new(asker: &DnsClient, known: &'a KnownService, shared: Vec<&'a RoutedServiceNetwork>) -> Self {
        let KnownService { service, endpoints } = known;
        let has_client = asker.service == Some(service.id);
        // A container with a fixed address has the virtual IP itself.
        let own = asker.container.filter(|_| has_client && service.policy.fixed_addresses.is_empty());
        let is_only_replica = |own: &&RoutedEndpoint| {
            endpoints.iter().all(|other| other.slot == own.slot || other.state == EndpointState::Leaving)
        };
        Self {
            service,
            endpoints,
            only_replica: own.and_then(|task| known.endpoint(task)).filter(is_only_replica),
            shared,
            has_client,
            shows_starting: has_client || asker.is_starting_peer_of(service),
        }
    }

    /// Returns the visible tasks that `part` refers to. For a service with more than `DNS_ANSWER_RECORDS_MAX` tasks,
    /// returns at most this number of them, starting with a task that depends on `seed`.
    fn tasks(&self, part: &NameSubject, seed: u64) -> impl Iterator<Item = &RoutedEndpoint> {
        let all = self.endpoints;
        let is_one = part.names_one_task();
        let (from, most) = match all.len() as u64 {
            many if many > DNS_ANSWER_RECORDS_MAX as u64 && !is_one => (seed % many, DNS_ANSWER_RECORDS_MAX),
            _ => (0, all.len()),
        };
        let (before, after) = all.split_at(usize::try_from(from).unwrap_or_default().min(all.len()));
        let all = after.iter().chain(before);
        // While a new task starts next to the old task of its slot, their common name still refers to the old task.
        let has_ready = is_one && self.endpoints.iter().any(|one| one.is_serving() && part.is_about(one));
        let shows_starting = self.shows_starting && !has_ready;
        all.filter(move |endpoint| is_visible(endpoint, shows_starting) && part.is_about(endpoint)).take(most)
    }

    /// Returns `true` if a name that refers to `part` resolves to the virtual IP of the service. Otherwise, the name
    /// resolves to the addresses of tasks.
    fn has_vip(&self, part: &NameSubject) -> bool {
        let is_whole = matches!(part, NameSubject::Service | NameSubject::Ports { .. });
        is_whole && self.service.mode == EndpointMode::Vip && self.vips().next().is_some()
    }

    fn vips(&self) -> impl Iterator<Item = IpAddr> {
        self.shared.iter().filter_map(|attachment| attachment.vip)
    }

    fn address(&self, endpoint: &RoutedEndpoint, family: fn(&IpAddr) -> bool) -> Option<IpAddr> {
        self.shared.iter().find_map(|attachment| {
            let here = endpoint.addresses.iter().filter(|(network, _)| *network == attachment.network);
            here.map(|(_, address)| *address).find(family)
        })
    }
}

impl NameSubject<'_> {
    fn names_one_task(&self) -> bool {
        matches!(self, NameSubject::Slot(_) | NameSubject::Task(_) | NameSubject::Hostname(_))
    }

    fn is_about(&self, endpoint: &RoutedEndpoint) -> bool {
        match self {
            NameSubject::Service | NameSubject::Tasks | NameSubject::Ports { .. } => true,
            NameSubject::Slot(slot) => endpoint.slot == *slot,
            NameSubject::Task(task) => endpoint.task == *task,
            NameSubject::Hostname(hostname) => endpoint.hostname == *hostname,
        }
    }

    fn has(&self, wanted: &PortConfig) -> bool {
        let NameSubject::Ports { port, protocol } = self else { return true };
        let is_called = wanted.name.eq_ignore_ascii_case(port) || wanted.target.to_string() == **port;
        is_called && wanted.protocol.to_string() == **protocol
    }
}

/// Returns the networks that the client and the service share, in the client's order. `network` limits the result to
/// the network with this name, and `alias` to networks on which the service has this alias.
fn shared<'a>(
    asker: &DnsClient,
    service: &'a RoutedService,
    network: Option<&str>,
    alias: Option<&str>,
) -> Vec<&'a RoutedServiceNetwork> {
    let on = |id: &NetworkId| service.networks.iter().find(|attachment| attachment.network == *id);
    let is_named = |attachment: &&RoutedServiceNetwork| {
        network.is_none_or(|network| attachment.network_name.eq_ignore_ascii_case(network))
    };
    let has_alias = |attachment: &&RoutedServiceNetwork| {
        alias.is_none_or(|alias| attachment.aliases.iter().any(|own| own.eq_ignore_ascii_case(alias)))
    };
    asker.networks.iter().filter_map(on).filter(is_named).filter(has_alias).collect()
}

fn is_visible(endpoint: &RoutedEndpoint, shows_starting: bool) -> bool {
    endpoint.is_serving() || (shows_starting && endpoint.state == EndpointState::Starting)
}

#[cfg(test)]
mod tests;
