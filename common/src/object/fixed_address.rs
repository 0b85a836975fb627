//! Fixed addresses: the label with which a service selects its own addresses on cluster networks.
//!
//! Pure. A fixed address is the virtual IP of the service, so it outlives tasks and lost nodes. The container of the
//! only task has the same address, so that its programs can bind to it, and other tasks see it as the caller. The label
//! names no networks, because the subnets of cluster networks never overlap.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use super::network::Subnet;
use super::ports::EndpointMode;
use super::{Network, ServiceMode};

pub const FIXED_ADDRESS_LABEL: &str = "swarm.ipv4-address";

/// Parses the value of the label: addresses that are separated by commas.
pub fn parse_fixed_addresses(value: &str) -> Option<Vec<Ipv4Addr>> {
    value.split(',').map(|address| address.trim().parse().ok()).collect()
}

/// Returns the fixed addresses of a service with these labels.
pub fn fixed_addresses(labels: &BTreeMap<String, String>) -> Vec<IpAddr> {
    let addresses = labels.get(FIXED_ADDRESS_LABEL).and_then(|value| parse_fixed_addresses(value));
    addresses.into_iter().flatten().map(IpAddr::V4).collect()
}

/// Returns the fixed address that a service with these labels has on `network`.
pub fn fixed_address_on(labels: &BTreeMap<String, String>, network: &Network) -> Option<IpAddr> {
    let is_inside = |address: &IpAddr| network.subnets.iter().any(|own| own.subnet.contains(*address));
    fixed_addresses(labels).into_iter().find(is_inside)
}

/// Checks that a service with these modes can have a fixed address. The error is a message for users.
pub fn check_fixed_modes(mode: ServiceMode, endpoint: EndpointMode) -> Result<(), &'static str> {
    match (mode, endpoint) {
        (_, EndpointMode::Dnsrr) => Err("a fixed address needs the endpoint mode vip. Remove the mode dnsrr"),
        (ServiceMode::Replicated { replicas: 0 | 1 }, _) => Ok(()),
        (ServiceMode::ReplicatedJob { concurrent_max: 0 | 1, .. }, _) => Ok(()),
        (ServiceMode::Replicated { .. } | ServiceMode::ReplicatedJob { .. }, _)
        | (ServiceMode::Global | ServiceMode::GlobalJob, _) => Err(
            "a fixed address belongs to one task. Use one replica, or remove the address and connect to the service \
             by its name",
        ),
    }
}

/// Checks that a service can have `address`, which `subnet` contains. As in Docker, the address can be outside of the
/// range for automatic addresses. The error is a message for users.
pub fn check_fixed_address(subnet: &Subnet, address: IpAddr) -> Result<(), String> {
    let purpose = match super::cidr::to_number(address) {
        number if number == subnet.subnet.first() => "the first address",
        number if number == subnet.subnet.last() => "the broadcast address",
        _ if address == subnet.gateway => "the gateway",
        _ if subnet.reserved.values().any(|reserved| *reserved == address) => "an auxiliary address",
        _ => return Ok(()),
    };
    Err(format!(
        "the fixed address {address} is {purpose} of the subnet {}. Choose another address",
        subnet.subnet
    ))
}
