//! Recognizes the bridges of containers on this machine.

use std::net::IpAddr;

use model::object::Cidr;
use model::object::cidr::to_number;
use model::object::id::SHORT_ID_LENGTH;
use nix::sys::socket::SockaddrStorage;

pub const INTERFACE_PREFIX: &str = "sw";

/// Returns `true` if `name` is the bridge interface of this node, or of another Swarm node that runs or ran on this
/// machine.
pub fn is_interface_of_node(name: &str) -> bool {
    let is_id = |id: &str| {
        id.len() == SHORT_ID_LENGTH
            && id.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    name.strip_prefix(INTERFACE_PREFIX).is_some_and(is_id)
}

/// Returns `true` if `name` is a bridge that the engine has created.
pub fn is_container_bridge(name: &str) -> bool {
    name == "docker0" || name.starts_with("br-") || is_interface_of_node(name)
}

/// Returns `true` if the address can belong to a container at a bridge of the engine, or if this is unknown.
pub fn is_container_address(address: IpAddr) -> bool {
    let (address, Some(mut own)) = (address.to_canonical(), own_addresses()) else { return true };
    own.any(|(own, bridge)| address != own && bridge.is_some_and(|subnet| subnet.contains(address)))
}

/// Returns the addresses of this machine and of its containers, or `None` if they are unknown.
pub fn local_ranges() -> Option<Vec<Cidr>> {
    let single = |address: IpAddr| Cidr::around(address, if address.is_ipv4() { 32 } else { 128 });
    Some(own_addresses()?.filter_map(|(address, bridge)| bridge.or(single(address))).collect())
}

/// Returns each address of this machine, with its subnet if it belongs to a bridge of the engine.
fn own_addresses() -> Option<impl Iterator<Item = (IpAddr, Option<Cidr>)>> {
    let ip = |address: SockaddrStorage| match (address.as_sockaddr_in(), address.as_sockaddr_in6()) {
        (Some(address), _) => Some(IpAddr::V4(address.ip())),
        (_, address) => address.map(|address| IpAddr::V6(address.ip())),
    };
    Some(nix::ifaddrs::getifaddrs().ok()?.filter_map(move |found| {
        let address = ip(found.address?)?;
        let length = to_number(ip(found.netmask?)?).count_ones() as u8;
        Some((address, Cidr::around(address, length).filter(|_| is_container_bridge(&found.interface_name))))
    }))
}
