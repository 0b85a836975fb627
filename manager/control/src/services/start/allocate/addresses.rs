//! Assigns addresses on the cluster's networks to services and tasks.
//!
//! Pure. The tables contain the assigned addresses. The state here consists only of the services and tasks that wait,
//! and of the position in each network at which the search continues. The cost depends on the number of new and
//! released addresses. An address that is released in a pass is not assigned again in the same pass, because the
//! proposals can be written in any order.
//!
//! Nothing is released here: an address is free as soon as its service is removed or its task has ended in the store.
//!
//! A fixed address is reserved from the moment in which a spec requests it. If the address is still in use, the service
//! and its new tasks wait for it.
//!
//! Addresses on the ingress network only serve clients that discover targets through the API, such as Prometheus.
//! Connections to published ports do not need them, so a task starts without one if the network is full.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::object::ports::EndpointMode;
use model::object::task_error::TaskError;
use model::object::{Network, NetworkId, Service, ServiceId, ServiceSpec, Task, TaskId, TaskState};
use model::policy::fixed_address::fixed_address_on;
use store::Tables;
use store::addresses::{AddressHolder, of_service, of_task};

use super::space::AddressSpace;
use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;

/// Why a network cannot provide an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AllocateAddressError {
    #[error("the fixed address {0} is still in use by another service or container")]
    InUse(IpAddr),
    #[error("network {network} has no free address: all {all} are given out")]
    Exhausted { network: String, all: u128 },
    #[error("network {0} no longer exists")]
    NetworkRemoved(NetworkId),
}

#[derive(Debug, Default)]
pub struct AddressAllocator {
    /// Address ranges of the networks on which an address has been requested.
    spaces: BTreeMap<NetworkId, AddressSpace>,
    /// The address that was assigned last on each network. The search for the next free address continues after it.
    last: BTreeMap<NetworkId, IpAddr>,
    /// For each service or task that waits for an address: the network on which no address was free.
    waits: BTreeMap<AddressHolder, NetworkId>,
    /// The services and tasks that wait for an address on each network.
    queues: BTreeMap<NetworkId, BTreeSet<AddressHolder>>,
    /// Tasks that must be checked for missing addresses.
    due: BTreeSet<TaskId>,
    /// Networks on which an address was released while services or tasks are waiting.
    freed: BTreeSet<NetworkId>,
}

impl AddressAllocator {
    pub fn new(tables: &Tables) -> Self {
        let mut addresses = Self::default();
        let ingress = tables.ingress();
        // Finds services whose tasks can still be in state `New`: they wait for an address or, with the label
        // `swarm.after`, for another service.
        let has_new_tasks = |service: &&std::sync::Arc<Service>| {
            service.versions().map(|version| &version.spec).any(|spec| {
                spec.address_networks(ingress).next().is_some() || !spec.policy().dependencies.is_empty()
            })
        };
        for service in tables.services.iter().filter(has_new_tasks) {
            let tasks = tables.tasks_of_service(service.id).filter(|task| lacks(task));
            addresses.due.extend(tasks.map(|task| task.id));
        }
        addresses
    }

    pub fn is_quiet(&self) -> bool {
        self.due.is_empty() && self.freed.is_empty()
    }

    /// Makes the next pass check whether a task needs addresses. Called for a new task, and after a proposal with the
    /// task has failed.
    pub fn recheck_task(&mut self, task: TaskId) {
        self.due.insert(task);
    }

    pub fn noted_network(&mut self, network: NetworkId) {
        self.spaces.remove(&network);
        self.released(network);
    }

    pub fn noted_service(&mut self, before: Option<&Service>, after: Option<&Service>) {
        let had = of_service(before);
        let has = of_service(after);
        had.iter().filter(|address| !has.contains(address)).for_each(|(network, _)| self.released(*network));
        if let Some(service) = before
            && after.is_none_or(|after| after.removed)
        {
            self.wait(AddressHolder::Service(service.id), None);
        }
    }

    pub fn noted_task(&mut self, before: Option<&Task>, after: Option<&Task>) {
        let had = of_task(before);
        let has = of_task(after);
        had.iter().filter(|address| !has.contains(address)).for_each(|(network, _)| self.released(*network));
        let Some(task) = after.or(before) else { return };
        match after.is_some_and(lacks) {
            true if !self.waits.contains_key(&AddressHolder::Task(task.id)) => self.recheck_task(task.id),
            true => {}
            false if self.waits.is_empty() => {}
            false => self.wait(AddressHolder::Task(task.id), None),
        }
    }

    /// Assigns the virtual IPs that the service's spec requires, as far as addresses are available.
    pub fn virtual_ips(&mut self, pass: &mut PlanningPass, context: &mut ServiceContext) {
        let service = context.service.clone();
        let spec = context.service.spec().clone();
        let wanted: Vec<NetworkId> = match spec.endpoint_mode() {
            EndpointMode::Vip => spec.address_networks(pass.tables().ingress()).collect(),
            EndpointMode::Dnsrr => Vec::new(),
        };
        if wanted.is_empty() && service.virtual_ips.is_empty() && self.waits.is_empty() {
            return;
        }
        let holder = AddressHolder::Service(service.id);
        let mut assigned = Vec::with_capacity(wanted.len());
        let mut lacking = None;
        for network in wanted {
            match self.virtual_ip(pass, &service, network) {
                Ok(address) => assigned.push((network, address)),
                Err(reason) => lacking = Some((network, reason)),
            }
        }
        self.wait(holder, lacking.as_ref().map(|(network, _)| *network));
        if let Some((_, reason)) = lacking {
            pass.because(service.id, None, reason.to_string());
        }
        if assigned != service.virtual_ips {
            context.edit(pass, |service| service.virtual_ips = assigned);
        }
    }

    /// Returns the virtual IP that a service must have on a network, or the reason why it must wait.
    fn virtual_ip(
        &mut self,
        pass: &PlanningPass,
        service: &Service,
        network: NetworkId,
    ) -> Result<IpAddr, AllocateAddressError> {
        if let Some(address) = fixed_address(pass.tables(), service.spec(), network) {
            let is_other = |holder: AddressHolder| holder != AddressHolder::Service(service.id);
            let is_taken = holders(pass, network, address).any(is_other);
            return if is_taken { Err(AllocateAddressError::InUse(address)) } else { Ok(address) };
        }
        // The service keeps its virtual IP unless another service requests that address, which can
        // happen after a rollback.
        let is_requested = |address| pass.tables().addresses().requesters(address).next().is_some();
        let kept = service.virtual_ips.iter().find(|(of, address)| *of == network && !is_requested(*address));
        let address = kept.map(|(_, address)| *address).or_else(|| self.next(pass, network));
        address.ok_or_else(|| no_address(pass.tables(), network))
    }

    /// Assigns addresses to new tasks, and to services and tasks that can use released addresses. Returns the tasks
    /// that still wait.
    pub fn assign_addresses(&mut self, pass: &mut PlanningPass) -> Vec<TaskId> {
        // Services and tasks that are already waiting come before new tasks.
        let mut waiting = Vec::new();
        for network in std::mem::take(&mut self.freed) {
            let room = usize::try_from(self.room(pass, network)).unwrap_or(usize::MAX);
            let queue = self.queues.get(&network).into_iter().flatten();
            for holder in queue.take(room).copied().collect::<Vec<_>>() {
                match holder {
                    AddressHolder::Service(id) => {
                        let service = pass.tables().services.get(id).filter(|service| !service.removed);
                        match service.cloned() {
                            Some(service) => self.virtual_ips(pass, &mut ServiceContext::new(service)),
                            None => self.wait(holder, None),
                        }
                    }
                    AddressHolder::Task(id) => waiting.extend((!self.serve(pass, id)).then_some(id)),
                }
            }
        }
        let mut due = std::mem::take(&mut self.due);
        due.append(&mut pass.unaddressed);
        waiting.extend(due.into_iter().filter(|task| !self.serve(pass, *task)));
        waiting
    }

    /// Assigns a task an address on each of its networks. Returns `false` if the task must wait for an address. A task
    /// never waits for an address on the ingress network.
    fn serve(&mut self, pass: &mut PlanningPass, id: TaskId) -> bool {
        let holder = AddressHolder::Task(id);
        let Some(task) = pass.tables().tasks.get(id).filter(|task| lacks(task)).cloned() else {
            self.wait(holder, None);
            return true;
        };
        let service = pass.tables().services.get(task.service);
        let service = service.filter(|service| {
            service.waiting.is_none() || !crate::services::start::hold::waits_for_service(&task)
        });
        let Some(spec) = service.and_then(|service| service.spec_at(task.spec)).cloned() else { return true };
        let ingress = pass.tables().ingress();
        let mut assigned = Vec::new();
        for network in spec.address_networks(ingress) {
            let fixed = fixed_address(pass.tables(), &spec, network);
            let address =
                match fixed.filter(|fixed| is_of_others(pass.tables(), task.service, network, *fixed)) {
                    Some(fixed) => Err(AllocateAddressError::InUse(fixed)),
                    None => self.next(pass, network).ok_or_else(|| no_address(pass.tables(), network)),
                };
            match address {
                Ok(address) => assigned.push((network, address)),
                Err(_) if ingress == Some(network) => {}
                Err(reason) => {
                    self.wait(holder, Some(network));
                    pass.draft.edit_task(id, |task| task.status.error = TaskError::from(reason.to_string()));
                    return false;
                }
            }
        }
        self.wait(holder, None);
        let now = pass.now;
        pass.draft.edit_task(id, |task| {
            task.addresses = (!assigned.is_empty()).then(|| assigned.into());
            task.status.state = TaskState::Pending;
            task.status.error = TaskError::default();
            task.status.at = now;
            task.status.applied_at = now;
        });
        true
    }

    fn next(&mut self, pass: &PlanningPass, network: NetworkId) -> Option<IpAddr> {
        if self.room(pass, network) == 0 {
            return None;
        }
        let index = pass.tables().addresses();
        let last = self.last.get(&network).copied().or_else(|| index.last(network));
        let is_taken = |address| {
            holders(pass, network, address).next().is_some() || index.requesters(address).next().is_some()
        };
        let found = self.spaces.get(&network)?.next(last, is_taken)?;
        self.last.insert(network, found);
        Some(found)
    }

    /// Returns an upper bound for the number of free addresses on a network, without searching for them.
    fn room(&mut self, pass: &PlanningPass, network: NetworkId) -> u128 {
        let Some(object) = pass.tables().networks.get(network) else {
            self.spaces.remove(&network);
            return 0;
        };
        let space = self.spaces.entry(network).or_insert_with(|| AddressSpace::of(&object.subnets));
        let index = pass.tables().addresses();
        // Fixed addresses can be outside of the ranges, so they may use none of the capacity.
        let fixed: usize = object.subnets.iter().map(|own| index.request_count(own.subnet)).sum();
        space.capacity().saturating_add(fixed as u128).saturating_sub(index.count(network).into())
    }

    /// Makes the next pass assign addresses to the services and tasks that wait on this network. Called when an address
    /// on the network may have become free.
    pub fn released(&mut self, network: NetworkId) {
        if self.queues.contains_key(&network) {
            self.freed.insert(network);
        }
    }

    fn wait(&mut self, holder: AddressHolder, network: Option<NetworkId>) {
        if let Some(before) = self.waits.remove(&holder)
            && let Some(queue) = self.queues.get_mut(&before)
        {
            queue.remove(&holder);
            if queue.is_empty() {
                self.queues.remove(&before);
            }
        }
        if let Some(network) = network {
            self.waits.insert(holder, network);
            self.queues.entry(network).or_default().insert(holder);
        }
    }
}

/// Returns a free address on a network for an attached container, or the reason why there is none. The manager that
/// creates the attachment calls this function, while the leader may assign addresses to tasks at the same time. The
/// search therefore starts at a position that depends on `seed`, so that both managers rarely select the same address.
/// If they do, the store rejects one of the two writes.
pub fn free_address(tables: &Tables, network: &Network, seed: u128) -> Result<IpAddr, AllocateAddressError> {
    let space = AddressSpace::of(&network.subnets);
    let index = tables.addresses();
    let is_taken =
        |address| index.holder((network.id, address)).is_some() || index.requesters(address).next().is_some();
    space.next(space.address_from_seed(seed), is_taken).ok_or_else(|| no_address(tables, network.id))
}

/// Returns the holders of an address at the start of the pass and now.
fn holders(
    pass: &PlanningPass,
    network: NetworkId,
    address: IpAddr,
) -> impl Iterator<Item = AddressHolder> + use<> {
    let holder = |tables: &Tables| tables.addresses().holder((network, address));
    [holder(pass.draft.before()), holder(pass.tables())].into_iter().flatten()
}

fn fixed_address(tables: &Tables, spec: &ServiceSpec, network: NetworkId) -> Option<IpAddr> {
    fixed_address_on(&spec.labels, tables.networks.get(network)?)
}

/// Returns `true` if the address belongs to something other than `service` and its tasks. A task must not wait for the
/// address of its predecessor, because an update can stop the predecessor last.
fn is_of_others(tables: &Tables, service: ServiceId, network: NetworkId, address: IpAddr) -> bool {
    tables.addresses().holder((network, address)).is_some_and(|holder| match holder {
        AddressHolder::Service(other) => other != service,
        AddressHolder::Task(task) => tables.tasks.get(task).is_none_or(|task| task.service != service),
    })
}

fn lacks(task: &Task) -> bool {
    task.status.state == TaskState::New && task.should_run()
}

/// Describes why no address is available on a network.
pub fn no_address(tables: &Tables, network: NetworkId) -> AllocateAddressError {
    match tables.networks.get(network) {
        Some(network) => {
            let all = AddressSpace::of(&network.subnets).capacity();
            AllocateAddressError::Exhausted { network: network.spec.name.clone(), all }
        }
        None => AllocateAddressError::NetworkRemoved(network),
    }
}
