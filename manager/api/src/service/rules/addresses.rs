//! Checks the fixed addresses of a service against its networks, and against the addresses that are in use.

use std::net::IpAddr;

use model::object::{NetworkId, ServiceId, ServiceSpec};
use model::policy::fixed_address::{check_fixed_address, fixed_address_on};
use store::Tables;
use store::addresses::AddressHolder;

use crate::http::error::ApiError;

/// Returns an error if the service `id` cannot get a fixed address of `spec`, whose networks must be resolved.
pub fn check(tables: &Tables, id: ServiceId, spec: &ServiceSpec) -> Result<(), ApiError> {
    for &address in &spec.policy().fixed_addresses {
        let networks = spec.task.cluster_networks().filter_map(|network| tables.networks.get(network));
        let mut subnets = networks.flat_map(|network| network.subnets.iter().map(move |own| (network, own)));
        let Some((network, subnet)) = subnets.find(|(_, own)| own.subnet.contains(address)) else {
            return Err(ApiError::invalid(format!(
                "the fixed address {address} is in no subnet of the service's networks. Choose an address in a subnet \
                 that `swarm network inspect` shows"
            )));
        };
        check_fixed_address(subnet, address).map_err(|error| ApiError::invalid(format!("{error:#}")))?;
        let name = &network.spec.name;
        if fixed_address_on(&spec.labels, network) != Some(address) {
            return Err(ApiError::invalid(format!(
                "the service has several fixed addresses on network {name}. Remove {address}"
            )));
        }
        if let Some(user) = other_user(tables, id, network.id, address) {
            return Err(ApiError::invalid(format!(
                "the fixed address {address} on network {name} is already in use by {user}. Choose another address, or \
                 remove {user} first"
            )));
        }
    }
    Ok(())
}

/// Returns the service or container, other than the service `id`, that has or requests the address. Tasks that are
/// stopping do not count, because the service only has to wait for them.
fn other_user(tables: &Tables, id: ServiceId, network: NetworkId, address: IpAddr) -> Option<String> {
    let holder = match tables.addresses().holder((network, address)) {
        Some(AddressHolder::Service(service)) => Some(service),
        Some(AddressHolder::Task(task)) => match tables.attachments.get(task) {
            Some(attachment) => return Some(format!("container {}", attachment.container_name())),
            None => tables.tasks.get(task).filter(|task| task.should_run()).map(|task| task.service),
        },
        None => None,
    };
    let users = tables.addresses().requesters(address).chain(holder).filter(|user| *user != id);
    let mut users = users.filter_map(|user| tables.services.get(user));
    users.find(|user| !user.removed).map(|user| format!("service {}", user.name()))
}
