//! Keeps track of process tasks on cluster networks: their loopback addresses and their control groups. The DNS server
//! and the routing mesh of this node need both to identify a task.
//!
//! A task is listed from just before its start, so that its first DNS query is answered, until its end is observed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use model::object::TaskId;
use traffic::dns::TaskDirectory;

use super::cgroup::TaskCgroup;
use super::folder::ProcessLaunch;
use super::task_address;

pub struct AttachedTasks {
    names: Arc<TaskDirectory>,
    groups: Mutex<BTreeMap<TaskId, TaskCgroup>>,
}

impl AttachedTasks {
    pub fn new(names: Arc<TaskDirectory>) -> Self {
        Self { names, groups: Mutex::default() }
    }

    /// Adds a task that is about to start to the list of process tasks on cluster networks, and creates its control
    /// groups. Does nothing if the task is on no such network.
    pub fn announce(&self, task: TaskId, launch: &ProcessLaunch) {
        if launch.is_attached {
            // The routing mesh refers to the task's control group in firewall rules as soon as the task is listed, so
            // the group must exist.
            for group in &launch.groups {
                let _ = group.make(); // the supervisor creates the group again and reports errors
            }
            self.add(task, launch);
        }
    }

    /// Waits until the node's DNS server and routing mesh are ready to serve the task, but at most for
    /// `TASK_NETWORK_READY_WAIT`. Does nothing if the task is on no cluster network.
    pub async fn wait_until_served(&self, launch: &ProcessLaunch) {
        if let Some(address) = task_address(launch).filter(|_| launch.is_attached) {
            // Ignore a timeout: packet filter rules redirect the DNS queries of a process, so DNS can
            // still begin to work later.
            let _ = self.names.resolver(IpAddr::V4(address)).await;
        }
    }

    /// Adds a task to the list of process tasks on cluster networks, with its address and control group. Does nothing
    /// if the task is on no such network.
    pub fn add(&self, task: TaskId, launch: &ProcessLaunch) {
        if launch.is_attached {
            let group = launch.groups.iter().find(|group| group.exists_in_v2());
            self.groups().extend(group.map(|group| (task, group.clone())));
            self.names.set_addresses(task, task_address(launch).map(IpAddr::V4));
        }
    }

    /// Removes a task that is no longer running from the list of process tasks on cluster networks.
    pub fn remove(&self, task: TaskId) {
        self.names.set_addresses(task, []);
        self.groups().remove(&task);
    }

    /// Returns the folder of the task's control group, if the group still exists.
    pub fn group(&self, task: TaskId) -> Option<PathBuf> {
        let group = self.groups().get(&task).cloned()?;
        group.exists_in_v2().then_some(group.folder)
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<TaskId, TaskCgroup>> {
        self.groups.lock().expect("no holder panics")
    }
}
