//! Index of the IP addresses that services and tasks have on cluster networks. Like all indexes, it is derived from the
//! tables and never stored.

use std::net::IpAddr;

use imbl::{OrdMap, OrdSet};
use model::object::{Cidr, NetworkId, Service, ServiceId, Task, TaskId};

/// An IP address on a cluster network.
pub type NetworkAddress = (NetworkId, IpAddr);

/// The service or task that an address is assigned to. An attached container counts as a task. The order of the
/// variants matters: if a network has too few free addresses, services get theirs before tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressHolder {
    Service(ServiceId),
    Task(TaskId),
}

/// Index of assigned addresses. A clone is cheap, like the clone of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressIndex {
    holders: OrdMap<NetworkAddress, AddressHolder>,
    counts: OrdMap<NetworkId, u64>,
    /// The fixed addresses in the current specs of services, whether they are already assigned or not.
    requests: OrdSet<(IpAddr, ServiceId)>,
}

/// Returns the virtual IPs of a service. They stay assigned until the service is removed.
pub fn of_service(service: Option<&Service>) -> &[NetworkAddress] {
    service.filter(|service| !service.removed).map_or(&[], |service| &service.virtual_ips)
}

/// Returns the addresses of a task. They stay assigned until the task has ended.
pub fn of_task(task: Option<&Task>) -> &[NetworkAddress] {
    let held = task.filter(|task| !task.status.state.is_final()).and_then(|task| task.addresses.as_deref());
    held.unwrap_or_default()
}

impl AddressIndex {
    pub fn holder(&self, address: NetworkAddress) -> Option<AddressHolder> {
        self.holders.get(&address).copied()
    }

    /// Returns the number of assigned addresses on a network.
    pub fn count(&self, network: NetworkId) -> u64 {
        self.counts.get(&network).copied().unwrap_or_default()
    }

    /// Returns the highest assigned address on a network. A new leader continues to assign addresses after it.
    pub fn last(&self, network: NetworkId) -> Option<IpAddr> {
        let first = IpAddr::from([0; 4]);
        let last = IpAddr::from([u16::MAX; 8]);
        self.holders.range((network, first)..=(network, last)).next_back().map(|((_, address), _)| *address)
    }

    /// Returns the services that request `address` as a fixed address. Nothing else may get this address.
    pub fn requesters(&self, address: IpAddr) -> impl Iterator<Item = ServiceId> {
        let following = self.requests.range((address, ServiceId(0))..);
        following.take_while(move |(own, _)| *own == address).map(|(_, service)| *service)
    }

    /// Returns the number of requests for fixed addresses in a subnet.
    pub fn request_count(&self, subnet: Cidr) -> usize {
        let following = self.requests.range((subnet.base(), ServiceId(0))..);
        following.take_while(|(address, _)| subnet.contains(*address)).count()
    }

    pub(crate) fn set_requests(&mut self, before: Option<&Service>, after: Option<&Service>) {
        let requests = |service: Option<&Service>| {
            let service = service.filter(|service| !service.removed);
            let all = service.map(|service| (service.id, service.spec().policy().fixed_addresses.clone()));
            all.into_iter()
                .flat_map(|(id, addresses)| addresses.into_iter().map(move |address| (address, id)))
        };
        for request in requests(before) {
            self.requests.remove(&request);
        }
        self.requests.extend(requests(after));
    }

    pub(crate) fn set(&mut self, holder: AddressHolder, before: &[NetworkAddress], after: &[NetworkAddress]) {
        if before == after {
            return;
        }
        for address in before.iter().filter(|address| !after.contains(address)) {
            if self.holder(*address) == Some(holder) {
                self.holders.remove(address);
                let left = self.count(address.0).saturating_sub(1);
                match left {
                    0 => self.counts.remove(&address.0),
                    left => self.counts.insert(address.0, left),
                };
            }
        }
        for address in after {
            if self.holders.insert(*address, holder).is_none() {
                *self.counts.entry(address.0).or_default() += 1;
            }
        }
    }
}
