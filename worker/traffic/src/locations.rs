//! Where the tasks of this node listen: their addresses and, for tasks that share the addresses of the node, their
//! sockets.
//!
//! The daemon finds both and sends them in advance, so that connections work without it. The traffic process only asks
//! the kernel which socket receives at a port, and asks the daemon about sockets that it does not know.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use model::limits::LOOK_TIME_MAX;
use model::object::TaskId;
use tokio::time::Instant;

use super::daemon::DaemonLink;
use super::orders::{AddressLookupError, DaemonRequest, PortVerdict, TaskLocation};
use crate::socket_table;
use crate::task_port::{PORT_OWNER_TRUST_TIME, PortCheck, TaskAddresses, TaskPort, TaskPortError};

/// How long a connection waits for the daemon to confirm addresses at which an earlier connection has failed.
const REFRESH_WAIT: Duration = Duration::from_millis(500);

/// Clones share their state.
#[derive(Clone)]
pub struct TaskLocations {
    daemon: DaemonLink,
    known: Arc<Mutex<HashMap<TaskId, KnownLocation>>>,
}

#[derive(Default)]
struct KnownLocation {
    location: TaskLocation,
    /// Set after a failed connection, because containers can get new addresses when their engine restarts.
    is_doubtful: bool,
    /// Ports whose sockets all belonged to the task, with these sockets and the time of the check.
    confirmed: BTreeMap<TaskPort, (Vec<u64>, Instant)>,
}

impl TaskLocations {
    pub fn new(daemon: DaemonLink) -> Self {
        Self { daemon, known: Arc::default() }
    }

    pub fn set(&self, task: TaskId, location: TaskLocation) {
        self.lock().entry(task).or_default().location = location;
    }

    pub fn forget(&self, task: TaskId) {
        self.lock().remove(&task);
    }

    /// Records the new owner of an address. The engine can reuse the address of a container before the daemon has noticed
    /// its exit, and connections to its task would then reach another service.
    pub fn reassign(&self, address: IpAddr, owner: TaskId) {
        self.lock()
            .retain(|task, known| *task == owner || !known.location.addresses.addresses.contains(&address));
    }

    /// Returns `false` after the task has ended, or another task has got the address.
    pub fn has_address(&self, task: TaskId, address: IpAddr) -> bool {
        self.lock().get(&task).is_some_and(|known| known.location.addresses.addresses.contains(&address))
    }

    pub fn doubt(&self, task: TaskId) {
        self.lock().entry(task).and_modify(|known| known.is_doubtful = true);
    }

    pub async fn addresses(&self, task: TaskId) -> Result<TaskAddresses, AddressLookupError> {
        let (before, is_doubtful) = {
            let mut known = self.lock();
            let known = known.entry(task).or_default();
            (known.location.addresses.clone(), std::mem::take(&mut known.is_doubtful))
        };
        let is_known = !before.addresses.is_empty();
        if is_known && !is_doubtful {
            return Ok(before);
        }
        let wait = if is_known { REFRESH_WAIT } else { LOOK_TIME_MAX };
        let found: Option<Result<TaskAddresses, AddressLookupError>> =
            self.daemon.ask(DaemonRequest::Addresses(task), wait).await;
        match found {
            Some(Ok(found)) => {
                self.lock().entry(task).and_modify(|known| known.location.addresses = found.clone());
                Ok(found)
            }
            _ if is_known => Ok(before),
            Some(Err(reason)) => Err(reason),
            None => {
                Err(AddressLookupError { reason: "the daemon of the task's node does not respond".into() })
            }
        }
    }

    /// Returns the sockets of the port if they all belong to the task.
    async fn sockets_of_task(&self, port: TaskPort) -> Result<Vec<u64>, TaskPortError> {
        let TaskPort { task, protocol, address, .. } = port;
        let closed = TaskPortError::NotListening { port: address.port() };
        let sockets = socket_table::receivers(&socket_table::bound(protocol, address.port()), address.ip());
        if sockets.is_empty() {
            return Err(closed);
        }
        let are_known =
            |known: &KnownLocation| sockets.iter().all(|socket| known.location.sockets.contains(socket));
        if self.lock().get(&task).is_some_and(are_known) {
            return Ok(sockets);
        }
        match self.daemon.ask(DaemonRequest::CheckPort { task, protocol, address }, LOOK_TIME_MAX).await {
            Some(PortVerdict::OfTask(owned)) if sockets.iter().any(|socket| owned.contains(socket)) => {
                self.lock().entry(task).and_modify(|known| known.location.sockets.extend(&owned));
                Ok(owned)
            }
            Some(PortVerdict::OtherProgram(program)) => Err(TaskPortError::OtherProgram { address, program }),
            Some(PortVerdict::OfTask(_) | PortVerdict::Closed) | None => Err(closed),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<TaskId, KnownLocation>> {
        self.known.lock().expect("no holder panics")
    }
}

impl PortCheck for TaskLocations {
    async fn check(&self, port: TaskPort) -> Result<Vec<u64>, TaskPortError> {
        if port.host_process.is_none() {
            return Ok(Vec::new());
        }
        // The lookup of one socket is fast, but does not show other sockets that share the port. The complete list is
        // therefore read again after `PORT_OWNER_TRUST_TIME`.
        let confirmed = self.lock().get(&port.task).and_then(|known| known.confirmed.get(&port).cloned());
        if let Some((sockets, at)) = confirmed
            && at.elapsed() < PORT_OWNER_TRUST_TIME
            && socket_table::receiver(port.protocol, port.address)
                .is_some_and(|socket| sockets.contains(&socket))
        {
            return Ok(sockets);
        }
        let found = self.sockets_of_task(port).await;
        self.lock().entry(port.task).and_modify(|known| match &found {
            Ok(sockets) => drop(known.confirmed.insert(port, (sockets.clone(), Instant::now()))),
            Err(_) => drop(known.confirmed.remove(&port)),
        });
        found
    }

    fn is_confirmed(&self, port: &TaskPort) -> bool {
        self.lock().get(&port.task).is_some_and(|known| known.confirmed.contains_key(port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reused_address_no_longer_leads_to_the_previous_task() {
        let (locations, address) = (TaskLocations::new(DaemonLink::default()), IpAddr::from([172, 18, 0, 2]));
        let addresses = TaskAddresses { addresses: vec![address], ..TaskAddresses::default() };
        locations.set(TaskId(1), TaskLocation { addresses, ..TaskLocation::default() });
        locations.reassign(address, TaskId(1));
        assert!(locations.addresses(TaskId(1)).await.is_ok());
        locations.reassign(address, TaskId(2));
        assert!(locations.addresses(TaskId(1)).await.is_err());
    }
}
