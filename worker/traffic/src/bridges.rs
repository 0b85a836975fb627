//! Recognizes the bridges of containers on this machine.

use std::net::IpAddr;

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

/// Returns `true` if the address can belong to a container at a bridge of the engine, or if this is unknown.
pub fn is_container_address(address: IpAddr) -> bool {
    let (address, Ok(interfaces)) = (address.to_canonical(), nix::ifaddrs::getifaddrs()) else { return true };
    let ip = |address: &SockaddrStorage| match (address.as_sockaddr_in(), address.as_sockaddr_in6()) {
        (Some(address), _) => Some(IpAddr::V4(address.ip())),
        (_, address) => address.map(|address| IpAddr::V6(address.ip())),
    };
    let is_bridge = |name: &str| name == "docker0" || name.starts_with("br-") || is_interface_of_node(name);
    interfaces.filter(|interface| is_bridge(&interface.interface_name)).any(|bridge| {
        match (address, bridge.address.as_ref().and_then(ip), bridge.netmask.as_ref().and_then(ip)) {
            (IpAddr::V4(other), Some(IpAddr::V4(own)), Some(IpAddr::V4(mask))) => {
                other != own && other & mask == own & mask
            }
            (IpAddr::V6(other), Some(IpAddr::V6(own)), Some(IpAddr::V6(mask))) => {
                other != own && other & mask == own & mask
            }
            _ => false,
        }
    })
}
