//! Identity of a node in gossip: its ID, its address, its role and its generation.

use std::net::SocketAddr;

use model::object::NodeId;
use serde::{Deserialize, Serialize};
use transport::Peer;

/// The highest valid generation of a node. The limit prevents an overflow when a node increments its generation.
pub(super) const GENERATION_MAX: u64 = 1 << 48;
/// The highest generation that a worker can report about another node. It is lower than `GENERATION_MAX`, so that the
/// other node can refute a false report with a higher generation that is still valid.
///
/// Generations start with the time in seconds, which stays below this limit for four million years.
pub(super) const GENERATION_RELAYED_MAX: u64 = 1 << 47;

/// Identity of a node during one generation. Foca identifies members by their node ID, so that each node is a single
/// member. Of two identities with the same ID, the one with the higher generation wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipIdentity {
    pub node: NodeId,
    pub addr: SocketAddr,
    /// Number that increases each time the node starts, changes its address or role, or returns after it was declared
    /// down.
    pub generation: u64,
    /// `true` if the node claims to be a manager. Only the node's certificate proves this.
    pub manager: bool,
}

impl GossipIdentity {
    pub fn new(node: NodeId, addr: SocketAddr, generation: u64, manager: bool) -> Self {
        Self { node, addr: as_encoded(addr), generation, manager }
    }

    /// Creates the identity of a node of which only the ID and address are known. This is sufficient to contact the
    /// node, because it accepts an `Announce` message for any of its generations.
    pub(super) fn of_peer(peer: Peer) -> Self {
        Self::new(peer.node, peer.addr, 0, false)
    }

    pub fn peer(&self) -> Peer {
        Peer { node: self.node, addr: self.addr }
    }
}

/// Removes the IPv6 scope and flow label, which datagrams do not contain. Otherwise, the identity would differ from its
/// encoded form, and the node would not accept messages that are addressed to it.
fn as_encoded(mut addr: SocketAddr) -> SocketAddr {
    if let SocketAddr::V6(v6) = &mut addr {
        v6.set_scope_id(0);
        v6.set_flowinfo(0);
    }
    addr
}

impl foca::Identity for GossipIdentity {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        (self.generation < GENERATION_MAX).then(|| Self { generation: self.generation + 1, ..*self })
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.generation > adversary.generation
    }
}
