//! Where another node can be reached.

use std::net::SocketAddr;

use crate::object::NodeId;

/// A node and the address to connect to. The peer must prove with its certificate that it is `node`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    pub node: NodeId,
    pub addr: SocketAddr,
}
