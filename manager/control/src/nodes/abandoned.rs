//! Removes the nodes of joins that were never completed. If a join times out, the managers may have admitted a node whose
//! machine has not received its certificate.

use std::collections::BTreeSet;
use std::time::Duration;

use model::object::{Cluster, Node, NodeId, NodeState};
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

/// Time in which an admitted node must open its first session.
const FIRST_SESSION_WAIT: Duration = Duration::from_secs(300);
/// Maximum number of nodes that one proposal removes. The next check of all nodes removes further ones.
const REMOVALS_MAX: usize = 100;

/// Returns the proposal that removes the abandoned nodes among `checked`, and rejects their certificates.
pub(super) fn removal(
    tables: &Tables,
    checked: &BTreeSet<NodeId>,
    now: Timestamp,
) -> Option<Vec<ProposedChange>> {
    let nodes = checked.iter().filter_map(|id| tables.nodes.get(*id));
    let mut abandoned = nodes.filter(|node| is_abandoned(node, now)).take(REMOVALS_MAX).peekable();
    abandoned.peek()?;
    let mut cluster = Cluster::clone(tables.cluster()?);
    let mut changes = Vec::new();
    for node in abandoned {
        cluster.deny(node, now);
        changes.push(ProposedChange::Node(ObjectWrite::Remove { id: node.id, read_at: node.meta.version }));
    }
    changes.push(ProposedChange::Cluster(ObjectWrite::update(cluster)));
    Some(changes)
}

/// A node sends its description at the start of each session.
fn is_abandoned(node: &Node, now: Timestamp) -> bool {
    let admitted_at = node.status.issued.as_ref().map(|issued| issued.issued_at);
    node.description.is_none()
        && node.manager.is_none()
        && node.status.state == NodeState::Down
        && admitted_at.is_some_and(|at| now.since(at) >= FIRST_SESSION_WAIT)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::problems::testing::{NOW, TestView, ago};

    #[test]
    fn only_a_node_that_has_never_connected_is_removed_and_rejected() {
        #[rustfmt::skip]
        let cases = [ // has connected, state, seconds since its admission, is removed
            (false, NodeState::Down,  300, true),
            (false, NodeState::Down,  299, false),
            (false, NodeState::Ready, 300, false),
            (true,  NodeState::Down,  300, false),
        ];
        for (has_connected, state, seconds, is_removed) in cases {
            let mut tables = TestView::new(1, 1).tables;
            let mut node = Node::clone(tables.nodes.get(NodeId(2)).unwrap());
            node.description = node.description.filter(|_| has_connected);
            node.status.state = state;
            node.status.issued.as_mut().unwrap().issued_at = ago(seconds);
            tables.set(node.id, Some(Arc::new(node)));
            for change in removal(&tables, &[NodeId(1), NodeId(2)].into(), NOW).unwrap_or_default() {
                change.preview(&mut tables);
            }
            let is_denied = tables.cluster().unwrap().denied.contains_key(&NodeId(2));
            assert_eq!(
                [tables.nodes.get(NodeId(2)).is_none(), is_denied],
                [is_removed; 2],
                "{state} {seconds}"
            );
        }
    }
}
