//! Selects nodes through which a manager can find the others, even if all managers have new addresses. Pure.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use model::limits::GOSSIP_CONTACTS_MAX;
use model::object::{Node, NodeId, NodeState};
use store::Tables;
use transport::Peer;

/// Returns up to `GOSSIP_CONTACTS_MAX` other nodes with their last known addresses. Nodes that are ready according to
/// the store come first.
pub fn contacts(tables: &Tables, me: NodeId) -> Vec<Peer> {
    let is_ready = |node: &&Arc<Node>| node.status.state == NodeState::Ready;
    let others = || tables.nodes.iter().filter(|node| node.id != me);
    let by_state = others().filter(is_ready).chain(others().filter(|node| !is_ready(node)));
    by_state.filter_map(|node| last_known(node)).take(GOSSIP_CONTACTS_MAX).collect()
}

fn last_known(node: &Node) -> Option<Peer> {
    let ip: IpAddr = node.status.addr.parse().ok()?;
    (node.status.port > 0).then(|| Peer { node: node.id, addr: SocketAddr::new(ip, node.status.port) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::{NodeAvailability, NodeRole};

    use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};

    #[test]
    fn nodes_that_were_ready_come_first() {
        let node = |id, state, addr: &str, port| {
            let mut node = Node::new(NodeId(id), NodeRole::Worker, NodeAvailability::Active);
            (node.status.state, node.status.addr, node.status.port) = (state, addr.into(), port);
            ProposedChange::Node(ObjectWrite::create(node))
        };
        let changes = vec![
            node(1, NodeState::Ready, "10.0.0.1", 2377),
            node(2, NodeState::Down, "10.0.0.2", 2377),
            node(3, NodeState::Ready, "fd00::3", 7000),
            node(4, NodeState::Unknown, "", 0), // has never had a session
        ];
        let store = ClusterStore::new();
        store.apply(1, Proposal { id: 1, at: Default::default(), changes }).unwrap();
        let peer = |id, addr: &str| Peer { node: NodeId(id), addr: addr.parse().unwrap() };
        assert_eq!(
            contacts(&store.snapshot(), NodeId(1)),
            [peer(3, "[fd00::3]:7000"), peer(2, "10.0.0.2:2377")]
        );
    }
}
