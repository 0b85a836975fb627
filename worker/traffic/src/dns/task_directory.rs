//! The directory of a runtime's tasks: connects the runtime with the mesh, which resolves names and forwards
//! connections for these tasks.
//!
//! The runtime registers the addresses of its tasks. The mesh registers the addresses at which it serves them. A task
//! is only started when the mesh has done so, so that the first DNS query of the task can be answered.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use model::limits::DNS_UNKNOWN_CLIENT_WAIT;
use model::object::TaskId;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long the start of a task waits until the DNS server and the connection redirection of its network are ready.
/// They usually are, unless the daemon has just started. On an overloaded machine, the mesh can need a second attempt.
const TASK_NETWORK_READY_WAIT: Duration = Duration::from_secs(30);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("waiting for the network rules of this node. `swarm doctor` shows why they are missing")]
pub struct NetworkNotReady;

#[derive(Debug, Default)]
pub struct TaskDirectory {
    /// Addresses at which the mesh accepts connections and DNS queries from the tasks in this directory. The value is
    /// `true` if a DNS server runs at the address, and `false` if it could not start, for example because another
    /// program uses the port. `None` if no mesh serves these tasks.
    served: watch::Sender<Option<BTreeMap<IpAddr, bool>>>,
    known: Mutex<DirectoryEntries>,
    changed: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct DirectoryEntries {
    addresses: HashMap<TaskId, Vec<IpAddr>>,
    tasks: HashMap<IpAddr, TaskId>,
}

impl TaskDirectory {
    /// Creates a directory whose tasks will be served by the mesh. New tasks wait until the mesh is ready.
    pub fn awaiting_mesh() -> Self {
        Self { served: watch::Sender::new(Some(BTreeMap::new())), ..Self::default() }
    }

    pub fn set_served(&self, served: impl IntoIterator<Item = (IpAddr, bool)>) {
        let served: BTreeMap<IpAddr, bool> = served.into_iter().collect();
        self.served.send_if_modified(|known| known.replace(served.clone()) != Some(served));
    }

    /// Returns `at` if the mesh runs a DNS server for tasks at this address, and `None` if it cannot. If the mesh does not
    /// serve this address yet, waits up to `TASK_NETWORK_READY_WAIT`.
    pub async fn resolver(&self, at: IpAddr) -> Result<Option<IpAddr>, NetworkNotReady> {
        let mut served = self.served.subscribe();
        let known = served.wait_for(|served| served.as_ref().is_none_or(|served| served.contains_key(&at)));
        let Ok(Ok(known)) = timeout(TASK_NETWORK_READY_WAIT, known).await else {
            return Err(NetworkNotReady);
        };
        let has_names = known.as_ref().is_some_and(|served| served.get(&at) == Some(&true));
        Ok(has_names.then_some(at))
    }

    /// Sets the current addresses of a task, which are empty while the task is not running. An address that another
    /// task had before belongs to this task from now on. The loopback address of the machine is ignored, because it
    /// does not identify a task.
    pub fn set_addresses(&self, task: TaskId, addresses: impl IntoIterator<Item = IpAddr>) {
        let is_own = |address: &IpAddr| *address != Ipv4Addr::LOCALHOST && *address != Ipv6Addr::LOCALHOST;
        let addresses: Vec<IpAddr> = addresses.into_iter().filter(is_own).collect();
        let mut known = self.known();
        let is_registered = addresses.iter().all(|address| known.tasks.contains_key(address));
        if is_registered && known.addresses.get(&task).map_or(&[][..], Vec::as_slice) == addresses {
            return;
        }
        for address in known.addresses.remove(&task).unwrap_or_default() {
            // Remove an old address only if it still maps to this task, because another task may have
            // received it already.
            if known.tasks.get(&address) == Some(&task) {
                known.tasks.remove(&address);
            }
        }
        known.tasks.extend(addresses.iter().map(|address| (*address, task)));
        if !addresses.is_empty() {
            known.addresses.insert(task, addresses);
        }
        drop(known);
        self.changed.send_modify(|count| *count += 1);
    }

    /// Returns the task at an address. If no task is known to have the address, waits up to `DNS_UNKNOWN_CLIENT_WAIT`,
    /// because a container can send packets before its engine has reported its address.
    pub async fn wait_for_task(&self, address: IpAddr) -> Option<TaskId> {
        let mut changed = self.changed();
        let known = async {
            loop {
                if let Some(task) = self.task_at(address) {
                    return Some(task);
                }
                changed.changed().await.ok()?;
            }
        };
        timeout(DNS_UNKNOWN_CLIENT_WAIT, known).await.ok().flatten()
    }

    pub fn task_at(&self, address: IpAddr) -> Option<TaskId> {
        self.known().tasks.get(&address).copied()
    }

    /// Waits until a task no longer has an address.
    pub async fn wait_until_released(&self, address: IpAddr, task: TaskId) {
        let mut changed = self.changed();
        while self.task_at(address) == Some(task) && changed.changed().await.is_ok() {}
    }

    /// Returns the addresses of all tasks, each with its task.
    pub fn all(&self) -> Vec<(IpAddr, TaskId)> {
        self.known().tasks.iter().map(|(address, task)| (*address, *task)).collect()
    }

    /// Subscribes to changes of the task addresses.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    fn known(&self) -> MutexGuard<'_, DirectoryEntries> {
        self.known.lock().expect("no holder panics")
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_waits_until_it_is_known_what_it_finds() {
        let at = IpAddr::from([172, 18, 0, 1]);
        let started = tokio::time::Instant::now();
        assert_eq!(TaskDirectory::default().resolver(at).await, Ok(None));
        assert!(started.elapsed().is_zero(), "there is no wait if the tasks are never served");
        let door = TaskDirectory::awaiting_mesh();
        assert_eq!(door.resolver(at).await, Err(NetworkNotReady));
        let (asked, ()) = tokio::join!(door.resolver(at), async {
            tokio::time::sleep(TASK_NETWORK_READY_WAIT / 2).await;
            door.set_served([(at, true)]);
        });
        assert_eq!(asked, Ok(Some(at)));
        door.set_served([(at, false)]);
        assert_eq!(door.resolver(at).await, Ok(None));
    }

    #[test]
    fn an_address_is_released_when_another_task_gets_it() {
        let (directory, address) = (TaskDirectory::default(), IpAddr::from([172, 17, 0, 2]));
        directory.set_addresses(TaskId(1), [address]);
        let mut released = std::pin::pin!(directory.wait_until_released(address, TaskId(1)));
        assert_eq!(released.as_mut().now_or_never(), None);
        directory.set_addresses(TaskId(2), [address]);
        assert_eq!(released.now_or_never(), Some(()));
    }

    #[test]
    fn an_address_is_of_the_task_that_has_it_now() {
        let door = TaskDirectory::default();
        let mut changed = door.changed();
        let address = |last: u8| IpAddr::from([172, 17, 0, last]);
        let (one, two) = (TaskId(1), TaskId(2));
        door.set_addresses(one, [address(2), address(3), IpAddr::from([127, 0, 0, 1])]);
        assert!(changed.has_changed().unwrap());
        changed.mark_unchanged();
        assert_eq!((door.task_at(address(2)), door.task_at(address(3))), (Some(one), Some(one)));
        assert_eq!(door.task_at(IpAddr::from([127, 0, 0, 1])), None);
        door.set_addresses(one, [address(2), address(3)]);
        assert!(!changed.has_changed().unwrap(), "the addresses are unchanged");
        // The engine has given the address of task `one` to the new container of task `two`, before it reported the
        // exit of the old container.
        door.set_addresses(two, [address(2)]);
        door.set_addresses(one, []);
        assert_eq!((door.task_at(address(2)), door.task_at(address(3))), (Some(two), None));
        door.set_addresses(two, []);
        assert!(door.known().tasks.is_empty() && door.known().addresses.is_empty());
    }
}
