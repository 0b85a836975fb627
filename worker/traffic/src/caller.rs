//! Lets a container see the cluster address of its caller as the source of a connection from the mesh.
//!
//! Redis Cluster, for example, connects back to this source. Only privileged programs can send from an address of
//! another machine, and cluster addresses cannot be local addresses, because clusters on one machine can have the same
//! subnets. Each cluster address therefore has an *alias*, which is local on every node, and differs only in its first
//! byte. The mesh binds its socket to the alias, and a rule in the container's namespace restores the first byte.
//!
//! ```text
//! mesh: 241.0.1.9 → 172.18.0.2 ── rules of the container ──▶ program: 10.0.1.9 → 10.0.1.5
//! ```
//!
//! Not here: the rules of the container (`runtime::docker::address`).

use std::net::Ipv4Addr;

/// The range of all aliases. It is reserved, and is not routed on the Internet.
pub const ALIASES: &str = "241.0.0.0/8";

/// Returns the local address from which the mesh connects to a container on behalf of the task at `address`.
pub fn alias(address: Ipv4Addr) -> Ipv4Addr {
    let [_, second, third, fourth] = address.octets();
    Ipv4Addr::new(241, second, third, fourth)
}
