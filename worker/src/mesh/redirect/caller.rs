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

use nix::net::if_::if_nametoindex;
use tokio::process::Command;

use super::program;

/// The range of all aliases. It is reserved, and is not routed on the Internet.
pub const ALIASES: &str = "241.0.0.0/8";

/// Returns the local address from which the mesh connects to a container on behalf of the task at `address`.
pub fn alias(address: Ipv4Addr) -> Ipv4Addr {
    let [_, second, third, fourth] = address.octets();
    Ipv4Addr::new(241, second, third, fourth)
}

/// Makes all aliases local addresses of this machine, for as long as the bridge `interface` exists.
pub async fn add_route(interface: &str) -> Result<(), String> {
    // Each node on a machine needs a route of its own. Routes with different metrics do not replace each other.
    let metric = if_nametoindex(interface).map_err(|error| format!("interface {interface}: {error}"))?;
    let mut command = Command::new("ip");
    command.args(["route", "replace", "local", ALIASES, "dev", interface, "metric", &metric.to_string()]);
    program::run(&mut command, "iproute2", "").await.map(drop)
}
