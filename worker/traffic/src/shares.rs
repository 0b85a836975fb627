//! Divides the sockets of a node among services and their clients.
//!
//! A process can only open a limited number of files, and each connection needs one or two. Each service therefore has
//! some sockets for itself, and all services share the others. A single client cannot use all sockets of a service, so
//! that other clients can still connect.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use model::object::ServiceId;
use model::rate_limit::client_network;
use tokio::sync::Semaphore;
use tracing::warn;

/// Percentage of the sockets for connections to services that is divided equally among the services. All services
/// share the rest.
const MESH_OWN_SOCKETS_PERCENT: usize = 25;
/// Limits the number of sockets that one client can have open to a service. The limit is `MESH_CLIENT_SHARE` times the
/// number of sockets that the service can still open, so it falls as free sockets run out.
const MESH_CLIENT_SHARE: usize = 8;
/// Maximum number of connections to one service for which a node looks for a task at the same time. Further connections
/// wait.
const MESH_DIALS_MAX: usize = 512;

/// Counts the open sockets of all connections to services, and limits their number per service and client. Clones share
/// the same counts.
#[derive(Clone, Debug)]
pub struct SocketBudget(Arc<Mutex<Sockets>>);

#[derive(Debug)]
struct Sockets {
    max: usize,
    /// Number of sockets that are reserved for each service.
    own_max: usize,
    /// Number of sockets that are currently open beyond the reserved ones, for all services together.
    shared: usize,
    services: BTreeMap<ServiceId, ServiceUse>,
}

#[derive(Debug)]
struct ServiceUse {
    sockets: usize,
    clients: BTreeMap<IpAddr, usize>,
    dials: Arc<Semaphore>,
    /// `true` after a rejected connection of the service was logged. Further rejections are not logged until all
    /// connections of the service have ended.
    is_reported: bool,
}

impl Default for ServiceUse {
    fn default() -> Self {
        let dials = Arc::new(Semaphore::new(MESH_DIALS_MAX));
        Self { sockets: 0, clients: BTreeMap::new(), dials, is_reported: false }
    }
}

/// The sockets of one connection. They are released when this value is dropped.
#[derive(Debug)]
pub struct SocketShare {
    shares: SocketBudget,
    service: ServiceId,
    client: IpAddr,
    sockets: usize,
    /// Limits the number of connections to the service that search for a task at the same time.
    pub dials: Arc<Semaphore>,
}

impl SocketBudget {
    pub fn new(max: usize) -> Self {
        let shares =
            Self(Arc::new(Mutex::new(Sockets { max, own_max: 0, shared: 0, services: BTreeMap::new() })));
        shares.divide(1);
        shares
    }

    /// Divides the reserved sockets equally among this number of services. Connections that are already open stay open.
    pub fn divide(&self, services: usize) {
        let mut sockets = self.lock();
        let own_max = sockets.max * MESH_OWN_SOCKETS_PERCENT / 100 / services.max(1);
        sockets.own_max = own_max;
        sockets.shared = sockets.services.values().map(|used| used.sockets.saturating_sub(own_max)).sum();
    }

    /// Reserves a socket for a connection. Returns `None` if the service or the client already has as many sockets as
    /// it may use.
    pub fn take(&self, service: ServiceId, client: IpAddr) -> Option<SocketShare> {
        let client = client_network(client);
        let mut sockets = self.lock();
        let (of_service, of_client) = sockets
            .services
            .get(&service)
            .map_or((0, 0), |used| (used.sockets, used.clients.get(&client).copied().unwrap_or_default()));
        let free = sockets.free(of_service);
        if !is_admitted(free, of_client) {
            if let Some(used) = sockets.services.get_mut(&service).filter(|used| !used.is_reported) {
                used.is_reported = true;
                warn!(service.id = %service, %client, of_service, of_client, free, "connections rejected: too many are open");
            }
            return None;
        }
        let dials = sockets.open(service, client);
        Some(SocketShare { shares: self.clone(), service, client, sockets: 1, dials })
    }

    pub fn is_empty(&self) -> bool {
        self.lock().services.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, Sockets> {
        self.0.lock().expect("no holder panics")
    }
}

impl Sockets {
    /// Returns how many more sockets a service can open if it has `of_service` open sockets.
    fn free(&self, of_service: usize) -> usize {
        let shared_max = self.max - self.max * MESH_OWN_SOCKETS_PERCENT / 100;
        shared_max.saturating_sub(self.shared) + self.own_max.saturating_sub(of_service)
    }

    fn open(&mut self, service: ServiceId, client: IpAddr) -> Arc<Semaphore> {
        let used = self.services.entry(service).or_default();
        self.shared += usize::from(used.sockets >= self.own_max);
        used.sockets += 1;
        *used.clients.entry(client).or_default() += 1;
        used.dials.clone()
    }

    fn close(&mut self, service: ServiceId, client: IpAddr) {
        let Some(used) = self.services.get_mut(&service) else { return };
        used.sockets -= 1;
        self.shared -= usize::from(used.sockets >= self.own_max);
        match used.clients.get_mut(&client) {
            Some(sockets) if *sockets > 1 => *sockets -= 1,
            _ => drop(used.clients.remove(&client)),
        }
        if used.sockets == 0 {
            self.services.remove(&service);
        }
    }
}

impl SocketShare {
    /// Counts the second socket of a connection: the one to a task on this node. This socket is already open, so it is
    /// counted even if this exceeds a limit.
    pub fn add_socket(&mut self) {
        self.shares.lock().open(self.service, self.client);
        self.sockets += 1;
    }
}

impl Drop for SocketShare {
    fn drop(&mut self) {
        let mut sockets = self.shares.lock();
        (0..self.sockets).for_each(|_| sockets.close(self.service, self.client));
    }
}

/// Returns `true` if a client with `of_client` open sockets may open another one. `free` is the number of sockets that
/// its service can still open: the fewer are left, the fewer each client may have.
fn is_admitted(free: usize, of_client: usize) -> bool {
    of_client < free.saturating_mul(MESH_CLIENT_SHARE)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens connections of a client until one is rejected.
    fn fill(shares: &SocketBudget, service: u128, client: u8) -> Vec<SocketShare> {
        std::iter::from_fn(|| shares.take(ServiceId(service), [10, 0, 0, client].into())).collect()
    }

    #[test]
    fn no_client_and_no_service_takes_all_sockets() {
        let shares = SocketBudget::new(16_000);
        shares.divide(4);
        let first = fill(&shares, 1, 1);
        let second = fill(&shares, 1, 2);
        assert_eq!((first.len(), second.len()), (11_556, 1_284));
        let others: Vec<_> = (3..=255).map(|client| fill(&shares, 1, client)).collect();
        assert_eq!(others.iter().map(Vec::len).sum::<usize>(), 13_000 - 11_556 - 1_284);
        // The first service uses its reserved sockets and all shared ones. The other services still have their reserved
        // sockets.
        let greedy: Vec<_> = (2..=4).map(|service| fill(&shares, service, 1)).collect();
        assert_eq!(greedy.iter().map(Vec::len).collect::<Vec<_>>(), [889; 3]);

        shares.divide(40);
        assert!(shares.take(ServiceId(2), [10, 0, 0, 2].into()).is_none());
        assert!(shares.take(ServiceId(5), [10, 0, 0, 1].into()).is_some());
        drop((first, second, others, greedy));
        let sockets = shares.lock();
        assert_eq!((sockets.services.len(), sockets.shared), (0, 0));
    }

    #[test]
    fn all_sockets_of_a_connection_count_until_it_ends() {
        let shares = SocketBudget::new(100);
        let mut connection = shares.take(ServiceId(1), [10, 0, 0, 1].into()).expect("sockets are free");
        connection.add_socket();
        assert_eq!(shares.lock().services[&ServiceId(1)].sockets, 2);
        drop(connection);
        assert!(shares.lock().services.is_empty());
    }
}
