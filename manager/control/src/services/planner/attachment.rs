//! Attachments of containers that users started with `docker run --network`: updates their state, and removes them.
//!
//! Pure. An attachment exists as long as its container, which the user removes. A draining node therefore keeps its
//! attachments, and they survive a temporary failure of their node. They are removed if their node leaves the cluster
//! or is down for `NODE_ORPHANED_AFTER`.
//!
//! Not here: creating attachments (`dispatch::attach`).

use std::sync::Arc;

use model::limits::NODE_ORPHANED_AFTER;
use model::object::{Attachment, NodeId, NodeState, TaskStatus};

use crate::services::pass::{PlanningPass, WakeTarget};

/// Writes the state that a node has reported for an attached container. Removes the attachment if the state is final:
/// the container was removed, was never created, or no longer uses cluster networks.
pub(crate) fn reported(pass: &mut PlanningPass, attachment: &Attachment, status: TaskStatus) {
    let is_final = status.state.is_final();
    let after = (!is_final).then(|| Arc::new(Attachment { status, ..attachment.clone() }));
    pass.draft.set_attachment(attachment.id, after);
}

/// Removes the attachments on a node that has left the cluster or has been down for `NODE_ORPHANED_AFTER`, because such
/// a node will not report the end of their containers.
pub(crate) fn check_node(pass: &mut PlanningPass, id: NodeId) {
    let until = match pass.tables().nodes.get(id) {
        None => pass.now,
        Some(node) if node.status.state == NodeState::Down => node.status.since.plus(NODE_ORPHANED_AFTER),
        Some(_) => return,
    };
    let attachments: Vec<_> = pass.tables().attachments_on_node(id).map(|attachment| attachment.id).collect();
    if pass.now >= until {
        attachments.into_iter().for_each(|attachment| pass.draft.set_attachment(attachment, None));
    } else if !attachments.is_empty() {
        pass.wake(until, WakeTarget::Node(id));
    }
}

#[cfg(test)]
mod tests {
    use model::object::{Node, NodeRole, TaskId, TaskState};
    use model::random::SeededRandom;
    use model::time::Timestamp;

    use super::*;
    use store::Tables;

    fn tables(node: Option<NodeState>) -> Tables {
        let mut tables = Tables::default();
        if let Some(state) = node {
            let mut node = Node::new(NodeId(1), NodeRole::Worker, Default::default());
            node.status.state = state;
            tables.set(node.id, Some(Arc::new(node)));
        }
        let attachment = Attachment::new(TaskId(1), NodeId(1), Vec::new());
        tables.set(attachment.id, Some(Arc::new(attachment)));
        tables
    }

    #[test]
    fn attachment_is_removed_with_its_container() {
        use TaskState::*;
        for (state, remains) in [(Starting, true), (Running, true), (Complete, false), (Failed, false)] {
            let (tables, mut random) = (tables(Some(NodeState::Ready)), SeededRandom::new(1, "attachment"));
            let mut pass = PlanningPass::new(&tables, Timestamp(1), &mut random);
            let attachment = tables.attachments.get(TaskId(1)).unwrap();
            reported(&mut pass, attachment, TaskStatus { state, ..TaskStatus::default() });
            let left = pass.tables().attachments.get(TaskId(1)).map(|attachment| attachment.status.state);
            assert_eq!(left, remains.then_some(state), "{state}");
            assert_eq!(pass.draft.finish().len(), 1, "{state}");
        }
    }

    #[test]
    fn attachment_survives_temporary_failure_of_its_node() {
        let late = Timestamp::default().plus(NODE_ORPHANED_AFTER);
        #[rustfmt::skip]
        let cases = [ // state of the node (`None`: removed), time, whether the attachment remains, next check
            (Some(NodeState::Ready), late,         true,  None),
            (Some(NodeState::Down),  Timestamp(1), true,  Some(late)),
            (Some(NodeState::Down),  late,         false, None),
            (None,                   Timestamp(1), false, None),
        ];
        for (node, now, remains, next) in cases {
            let (tables, mut random) = (tables(node), SeededRandom::new(1, "attachment"));
            let mut pass = PlanningPass::new(&tables, now, &mut random);
            check_node(&mut pass, NodeId(1));
            assert_eq!(pass.tables().attachments.len(), usize::from(remains), "{node:?} {now}");
            assert_eq!(pass.wakes.first().map(|(at, _)| *at), next, "{node:?} {now}");
        }
    }
}
