//! Reads and changes the state of this machine: processes, sockets and kernel rules.
//!
//! - `procfs`: processes. `holder`: finds the process that has a port open. `port_owner`: checks that a port belongs to a
//!   task. `foreign_ports`: remembers the ports of other programs.
//! - `program`: runs `nft` and `ip`. `nft`, `iptables`: apply kernel rules. `packet_queue`: packets that wait for the
//!   daemon. `alias_route`: the route for the addresses of callers. `ruleset`: notices changes of the rules.
//!
//! Not here: which rules and ports a node needs (`mesh`, `runtime`).

pub mod alias_route;
pub mod foreign_ports;
pub mod holder;
pub mod iptables;
pub mod nft;
pub mod packet_queue;
pub mod port_owner;
pub mod procfs;
pub mod program;
pub mod ruleset;

use std::io;
use std::net::IpAddr;

use model::object::Cidr;

/// The network bridge of this node, which all its containers on cluster networks use. They can reach the node on this
/// bridge, but not each other: connections between containers go through the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bridge {
    pub interface: String,
    /// Address of this node on the bridge.
    pub address: IpAddr,
    /// Subnet from which the containers on the bridge get their addresses. `None` if the engine does not report it.
    pub subnet: Option<Cidr>,
}

/// Runs `work` in a new thread, which can enter another namespace without affecting other work.
pub async fn in_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(work())))?;
    result.await.map_err(io::Error::other)?
}
