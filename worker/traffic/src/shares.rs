//! Divides a limited resource of the node, such as its sockets, among services and their clients.
//!
//! Each service has a part for itself, and all services share the rest. A single client cannot use everything that its
//! service can get. If nothing is left for a client, it replaces an idle connection of a client that has more.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use model::object::ServiceId;
use model::rate_limit::{Pace, client_network};
use model::time::Clock;
use system::clock::SystemClock;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::limits::{DropCounts, TrafficLimit};
use crate::progress::Progress;

/// Percentage of a resource that is divided equally among the services. All services share the rest.
const OWN_PERCENT: usize = 25;
/// The limit of a client is this factor times the units that are still free for its service, so some units always remain.
const CLIENT_SHARE: usize = 8;
/// Maximum number of connections to one service for which a node looks for a task at the same time. Further connections
/// wait.
const DIALS_MAX: usize = 512;
/// Time without progress after which a connection or a request can be replaced.
const IDLE_TIME_MIN: Duration = Duration::from_secs(10);
/// Like `IDLE_TIME_MIN`, for a UDP flow. Its end only loses late responses.
const FLOW_IDLE_TIME_MIN: Duration = Duration::from_secs(1);
/// Searches for idle connections may use one part of the time in this number. This limits the cost of a flood.
const SEARCH_TIME_SHARE: u32 = 10;
/// A burst of connections may use the search time of this period in advance.
const SEARCH_BURST_PERIOD: Duration = Duration::from_secs(2);

/// `K` identifies a service. Clones share the counts.
#[derive(Clone, Debug)]
pub struct ResourceBudget<K = ServiceId>(Arc<Mutex<BudgetUse<K>>>);

/// The part of a resource that one connection uses. It is released when this value is dropped.
#[derive(Debug)]
pub struct ResourceShare<K: Ord + Copy = ServiceId> {
    budget: ResourceBudget<K>,
    id: ShareId<K>,
    pub progress: Arc<Progress>,
    /// Limits the number of connections to the service that search for a task at the same time.
    pub dials: Arc<Semaphore>,
}

#[derive(Clone, Copy, Debug)]
struct ShareId<K> {
    service: K,
    client: IpAddr,
    number: u64,
}

#[derive(Debug)]
struct BudgetUse<K> {
    limit: TrafficLimit,
    drops: DropCounts,
    max: usize,
    /// Number of units that are reserved for each service.
    own_max: usize,
    /// Number of units that all services together use beyond their reserved ones.
    shared: usize,
    services: BTreeMap<K, ServiceUse>,
    last_number: u64,
    /// Limits the time that searches for idle connections take.
    search_pace: Pace,
}

#[derive(Debug)]
struct ServiceUse {
    units: usize,
    clients: BTreeMap<IpAddr, ClientUse>,
    dials: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct ClientUse {
    units: usize,
    /// The units and the progress of each share, the oldest share first.
    shares: BTreeMap<u64, (usize, Arc<Progress>)>,
}

impl<K: Ord + Copy> ResourceBudget<K> {
    pub fn new(limit: TrafficLimit, max: usize, drops: &DropCounts) -> Self {
        let budget = Self(Arc::new(Mutex::new(BudgetUse {
            limit,
            drops: drops.clone(),
            max,
            own_max: 0,
            shared: 0,
            services: BTreeMap::new(),
            last_number: 0,
            search_pace: Pace::new(SEARCH_BURST_PERIOD),
        })));
        budget.divide(1);
        budget
    }

    /// Divides the reserved part equally among this number of services. Existing shares stay.
    pub fn divide(&self, services: usize) {
        let mut used = self.lock();
        let own_max = used.max * OWN_PERCENT / 100 / services.max(1);
        used.own_max = own_max;
        used.shared = used.services.values().map(|service| service.units.saturating_sub(own_max)).sum();
    }

    /// Reserves one unit. Returns `None` if the service or the client already has as much as it may use.
    pub fn take(&self, service: K, client: IpAddr, progress: Arc<Progress>) -> Option<ResourceShare<K>> {
        let client = client_network(client);
        let mut used = self.lock();
        if !used.admits(service, client) && !used.make_room(service, client) {
            used.drops.add(used.limit);
            return None;
        }
        used.last_number += 1;
        let id = ShareId { service, client, number: used.last_number };
        let dials = used.add_unit(id, &progress);
        Some(ResourceShare { budget: self.clone(), id, progress, dials })
    }

    pub fn cut_where(&self, is_selected: impl Fn(&Progress) -> bool) {
        self.for_each(.., |progress| {
            if is_selected(progress) {
                progress.cut();
            }
        });
    }

    pub fn for_each(&self, services: impl RangeBounds<K>, mut visit: impl FnMut(&Progress)) {
        let used = self.lock();
        let clients = used.services.range(services).flat_map(|(_, service)| service.clients.values());
        clients.flat_map(|client| client.shares.values()).for_each(|(_, progress)| visit(progress));
    }

    pub fn is_empty(&self) -> bool {
        self.lock().services.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, BudgetUse<K>> {
        self.0.lock().expect("no holder panics")
    }
}

impl<K: Ord + Copy> BudgetUse<K> {
    fn admits(&self, service: K, client: IpAddr) -> bool {
        let of_service = self.services.get(&service).map_or(0, |service| service.units);
        let shared_max = self.max - self.max * OWN_PERCENT / 100;
        let free = shared_max.saturating_sub(self.shared) + self.own_max.saturating_sub(of_service);
        self.units_of(service, client) < free.saturating_mul(CLIENT_SHARE)
    }

    fn units_of(&self, service: K, client: IpAddr) -> usize {
        let client = self.services.get(&service).and_then(|service| service.clients.get(&client));
        client.map_or(0, |client| client.units)
    }

    /// Cuts one idle connection. Returns `false` if there is none that this client may replace.
    fn make_room(&mut self, service: K, client: IpAddr) -> bool {
        let now = SystemClock.monotonic();
        if !self.search_pace.pause(now).is_zero() {
            return false;
        }
        let found = self.find_idle(service, client, Instant::now());
        self.search_pace.record(SystemClock.monotonic().since(now) * SEARCH_TIME_SHARE, now);
        let Some(progress) = found.and_then(|id| self.release(id)) else { return false };
        progress.cut();
        if !self.has_flows() {
            self.drops.add(self.limit);
        }
        true
    }

    /// Returns the oldest idle share of the largest client that has one.
    fn find_idle(&self, service: K, client: IpAddr, now: Instant) -> Option<ShareId<K>> {
        // A UDP client never closes its flows, so it may also replace its own.
        let (units_min, idle_min) = if self.has_flows() {
            (self.units_of(service, client), FLOW_IDLE_TIME_MIN)
        } else {
            (self.units_of(service, client) + 1, IDLE_TIME_MIN)
        };
        // The reserved part of another service is of no use to this one.
        let services = self.services.iter().filter(|(id, used)| **id == service || used.units > self.own_max);
        let clients = services.flat_map(|(id, used)| used.clients.iter().map(move |client| (*id, client)));
        let mut larger = Vec::from_iter(clients.filter(|(_, (_, used))| used.units >= units_min));
        larger.sort_by_key(|(_, (_, used))| Reverse(used.units));
        larger.into_iter().find_map(|(service, (&client, used))| {
            let mut shares = used.shares.iter();
            let (&number, _) = shares.find(|(_, (_, progress))| now - progress.moved_at() >= idle_min)?;
            Some(ShareId { service, client, number })
        })
    }

    fn has_flows(&self) -> bool {
        self.limit == TrafficLimit::UdpFlows
    }

    fn add_unit(&mut self, id: ShareId<K>, progress: &Arc<Progress>) -> Arc<Semaphore> {
        let service = self.services.entry(id.service).or_insert_with(|| ServiceUse {
            units: 0,
            clients: BTreeMap::new(),
            dials: Arc::new(Semaphore::new(DIALS_MAX)),
        });
        self.shared += usize::from(service.units >= self.own_max);
        service.units += 1;
        let client = service.clients.entry(id.client).or_default();
        client.units += 1;
        client.shares.entry(id.number).or_insert_with(|| (0, progress.clone())).0 += 1;
        service.dials.clone()
    }

    /// Returns `None` if the share was already released, because it was replaced.
    fn release(&mut self, id: ShareId<K>) -> Option<Arc<Progress>> {
        let service = self.services.get_mut(&id.service)?;
        let client = service.clients.get_mut(&id.client)?;
        let (units, progress) = client.shares.remove(&id.number)?;
        client.units -= units;
        if client.units == 0 {
            service.clients.remove(&id.client);
        }
        self.shared -= units.min(service.units.saturating_sub(self.own_max));
        service.units -= units;
        if service.units == 0 {
            self.services.remove(&id.service);
        }
        Some(progress)
    }
}

impl<K: Ord + Copy> ResourceShare<K> {
    /// Counts the second socket of a connection: the one to a task on this node. This socket is already open, so it is
    /// counted even if this exceeds a limit.
    pub fn add_socket(&self) {
        self.budget.lock().add_unit(self.id, &self.progress);
    }
}

impl<K: Ord + Copy> Drop for ResourceShare<K> {
    fn drop(&mut self) {
        self.budget.lock().release(self.id);
    }
}

#[cfg(test)]
mod tests;
