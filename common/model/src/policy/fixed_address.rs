//! Fixed addresses: the label with which a service selects its own addresses on cluster networks.
//!
//! A fixed address is the virtual IP of the service, so it outlives tasks and lost nodes. The container of the
//! only task has the same address, so that its programs can bind to it, and other tasks see it as the caller. The label
//! names no networks, because the subnets of cluster networks never overlap.

use std::net::IpAddr;

use anyhow::anyhow;

use super::Labels;
use super::table::{Label, LabelReader, LabelledObject, set_list};
use crate::object::cidr::to_number;
use crate::object::network::Subnet;
use crate::object::{AccessRole, FeatureLevel, Network};

pub const FIXED_ADDRESS_LABEL: &str = "swarm.ipv4-address";

pub(super) const LABELS: &[Label] = &[Label {
    name: FIXED_ADDRESS_LABEL,
    objects: &[LabelledObject::Service],
    role: AccessRole::Operator,
    level: FeatureLevel::FIRST,
    values: "an IPv4 address for each network that needs one, such as 172.30.0.2,10.5.0.9",
    help: "gives a service with one replica fixed addresses on its networks",
    read: LabelReader::Whole(|policy, text| set_list(&mut policy.fixed_addresses, parse_addresses(text))),
}];

fn parse_addresses(text: &str) -> Option<Vec<IpAddr>> {
    text.split(',').map(|address| address.trim().parse().ok().map(IpAddr::V4)).collect()
}

/// Returns the fixed address that a service with these labels has on `network`.
pub fn fixed_address_on(labels: &Labels, network: &Network) -> Option<IpAddr> {
    let is_inside = |address: &IpAddr| network.subnets.iter().any(|own| own.subnet.contains(*address));
    labels.policy().fixed_addresses.iter().copied().find(is_inside)
}

pub fn remove_fixed_addresses(labels: &mut Labels) {
    labels.remove(FIXED_ADDRESS_LABEL);
}

/// Checks that a service can have `address`, which `subnet` contains. As in Docker, the address can be outside of the
/// range for automatic addresses. The error is a message for users.
pub fn check_fixed_address(subnet: &Subnet, address: IpAddr) -> anyhow::Result<()> {
    let purpose = match to_number(address) {
        number if number == subnet.subnet.first() => "the first address",
        number if number == subnet.subnet.last() => "the broadcast address",
        _ if address == subnet.gateway => "the gateway",
        _ if subnet.reserved.values().any(|reserved| *reserved == address) => "an auxiliary address",
        _ => return Ok(()),
    };
    Err(anyhow!(
        "the fixed address {address} is {purpose} of the subnet {}. Choose another address",
        subnet.subnet
    ))
}
