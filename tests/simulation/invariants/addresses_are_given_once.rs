//! Invariant: no two services or tasks have the same address on a network. Otherwise, connections would reach the wrong
//! task. The check does not use the index that assigns addresses, so it also detects a wrong index.

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::object::NetworkId;
use store::Tables;

pub fn check(tables: &Tables) -> Result<(), String> {
    let mut holders: BTreeMap<(NetworkId, IpAddr), String> = BTreeMap::new();
    let services = tables.services.iter().filter(|service| !service.removed);
    let of_services = services.flat_map(|service| {
        service.virtual_ips.iter().map(|address| (*address, format!("service {}", service.name())))
    });
    let tasks = tables.tasks.iter().filter(|task| !task.status.state.is_final());
    let of_tasks = tasks.flat_map(|task| {
        let addresses = task.addresses.as_deref().unwrap_or_default();
        addresses.iter().map(|address| (*address, format!("task {}", task.id)))
    });
    for (address, holder) in of_services.chain(of_tasks) {
        let network = tables.networks.get(address.0);
        let fits = |network: &std::sync::Arc<model::object::Network>| {
            let mut subnets = network.subnets.iter();
            subnets.any(|subnet| subnet.subnet.contains(address.1) && subnet.gateway != address.1)
        };
        if !network.is_none_or(fits) {
            return Err(format!("{holder} has {}, which its network cannot assign", address.1));
        }
        if let Some(other) = holders.insert(address, holder.clone()) {
            return Err(format!("{other} and {holder} both have {}", address.1));
        }
    }
    Ok(())
}
