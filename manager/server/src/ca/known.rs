//! Checks callers against the store, in addition to their certificate. Pure.

use model::identity::NodeCertificate;
use model::limits::RECOVERY_GRACE;
use model::object::{NodeId, NodeRole};
use model::time::Timestamp;
use store::Tables;

/// Returns the role of a node whose certificate has expired or belongs to an earlier root CA, so that the node can
/// still connect and renew the certificate. Returns `None` if the node was removed, if the newest certificate of the
/// node expired more than `RECOVERY_GRACE` ago, or if the store does not contain the key of the certificate.
///
/// Only the node ID and the key of the certificate are trusted. The caller has proved that it has the private key.
pub fn role_by_recorded_key(tables: &Tables, facts: &NodeCertificate, now: Timestamp) -> Option<NodeRole> {
    let cluster = tables.cluster()?;
    let node = tables.nodes.get(facts.node)?;
    if facts.cluster != cluster.id || cluster.denied.contains_key(&facts.node) {
        return None;
    }
    let issued = node.status.issued.as_ref()?;
    // Also accept the key that the node last reported, because the newest certificate may not have reached the node.
    let reported = node.description.as_ref().map(|description| description.tls.public_key.as_slice());
    let known = [Some(issued.public_key.as_slice()), reported].contains(&Some(facts.public_key.as_slice()));
    let in_time = now <= issued.until.plus(RECOVERY_GRACE);
    // Return the role of a manager only if both the certificate and the store contain it. If they contain different
    // roles, the role has changed since the certificate was issued. The node then connects as a worker and renews its
    // certificate.
    let role = if facts.role == node.role { node.role } else { NodeRole::Worker };
    (known && in_time && !facts.public_key.is_empty()).then_some(role)
}

/// Returns `true` if the node is a worker or was removed, according to the store. If its certificate contains the role
/// of a manager, the certificate is outdated.
pub fn is_not_manager(tables: &Tables, node: NodeId) -> bool {
    let denied = tables.cluster().is_some_and(|cluster| cluster.denied.contains_key(&node));
    denied || tables.nodes.get(node).is_some_and(|node| node.role == NodeRole::Worker)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::cluster::Authority;
    use model::object::node::IssuedNodeCertificate;
    use model::object::sensitive::Sensitive;
    use model::object::{Cluster, ClusterId, Node, NodeAvailability, NodeDescription};
    use std::time::Duration;
    use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};

    const UNTIL: Timestamp = Timestamp(1_795_161_600_000_000_000);

    fn tables() -> Tables {
        let none = || Sensitive::new(String::new());
        let cluster = Cluster {
            denied: [(NodeId(3), UNTIL)].into(),
            ..Cluster::new(ClusterId(1), Authority::new(String::new(), none(), none(), none()))
        };
        let mut changes = vec![ProposedChange::Cluster(ObjectWrite::create(cluster))];
        for (id, role) in
            [(1, NodeRole::Manager), (2, NodeRole::Worker), (3, NodeRole::Worker), (4, NodeRole::Worker)]
        {
            let mut node = Node::new(NodeId(id), role, NodeAvailability::Active);
            let mut description = NodeDescription::default();
            description.tls.public_key = vec![id as u8];
            node.description = Some(description);
            node.status.issued = (id != 4).then(|| IssuedNodeCertificate {
                public_key: vec![id as u8, 1],
                issued_at: Timestamp(0),
                until: UNTIL,
            });
            changes.push(ProposedChange::Node(ObjectWrite::create(node)));
        }
        let store = ClusterStore::new();
        store.apply(1, Proposal { id: 1, at: UNTIL, changes }).unwrap();
        store.snapshot()
    }

    #[test]
    fn expired_certificate_needs_a_recorded_key_and_a_present_node() {
        let tables = tables();
        let second = Duration::from_secs(1);
        let (last, late) = (UNTIL.plus(RECOVERY_GRACE), UNTIL.plus(RECOVERY_GRACE).plus(second));
        let (manager, worker) = (NodeRole::Manager, NodeRole::Worker);
        #[rustfmt::skip]
        let cases = [ // node, cluster, role in the certificate, key, now, expected role
            (1, 1, manager, vec![1, 1], UNTIL, Some(manager)),
            (1, 1, manager, vec![1],    UNTIL, Some(manager)), // previous certificate: the newest never arrived
            (1, 1, manager, vec![1, 1], last,  Some(manager)),
            (1, 1, manager, vec![1, 1], late,  None),
            (1, 1, manager, vec![9],    UNTIL, None),          // an older or unknown key
            (1, 1, manager, vec![],     UNTIL, None),
            (1, 1, manager, vec![2, 1], UNTIL, None),          // key of another node
            (1, 2, manager, vec![1, 1], UNTIL, None),          // certificate of another cluster
            (1, 1, worker,  vec![1, 1], UNTIL, Some(worker)),  // promoted since: only the next certificate grants it
            (2, 1, worker,  vec![2, 1], UNTIL, Some(worker)),
            (2, 1, manager, vec![2, 1], UNTIL, Some(worker)),  // demoted since
            (3, 1, worker,  vec![3, 1], UNTIL, None),          // denied
            (4, 1, worker,  vec![4],    UNTIL, None),          // no certificate on record
            (5, 1, worker,  vec![5],    UNTIL, None),          // removed
        ];
        for (node, cluster, role, public_key, now, expected) in cases {
            let facts = NodeCertificate {
                node: NodeId(node),
                role,
                cluster: ClusterId(cluster),
                not_before: Timestamp(0),
                not_after: Timestamp(u64::MAX), // must be ignored, because the certificate may be forged
                public_key,
            };
            assert_eq!(role_by_recorded_key(&tables, &facts, now), expected, "{facts:?}");
        }
    }

    #[test]
    fn demoted_and_removed_nodes_are_distinguished_from_unknown_ones() {
        let demoted: Vec<bool> = (1..=5).map(|id| is_not_manager(&tables(), NodeId(id))).collect();
        assert_eq!(demoted, [false, true, true, true, false]);
    }
}
