//! Invariant: each Raft ID belongs to one log on one disk and is never reused. A second node with the same ID, or the
//! same node after losing its log, could vote twice in one term or forget entries that it has acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use model::object::NodeId;
use store::Tables;

use crate::roles::group::SimulatedGroup;

#[derive(Debug, Default)]
pub struct RaftIds {
    assigned: BTreeMap<u64, NodeId>,
    /// Raft IDs whose logs were deleted.
    abandoned: BTreeSet<u64>,
}

impl RaftIds {
    pub fn abandon(&mut self, raft_id: u64) {
        self.abandoned.insert(raft_id);
    }

    pub fn check(&mut self, tables: &Tables, group: &SimulatedGroup) {
        let next = tables.cluster().expect("the cluster exists").next_raft_id;
        for (raft_id, seat) in group.seats() {
            self.record(raft_id, seat.node);
            assert!(
                !self.abandoned.contains(&raft_id),
                "the Raft group still contains {raft_id}, whose log was deleted: {group:?}"
            );
        }
        for node in tables.nodes.iter() {
            let Some(record) = &node.manager else { continue };
            assert!(
                record.raft_id < next,
                "a node has the Raft ID {}, which was not assigned yet",
                record.raft_id
            );
            self.record(record.raft_id, node.id);
        }
    }

    fn record(&mut self, raft_id: u64, node: NodeId) {
        if !self.assigned.contains_key(&raft_id) {
            let last = self.assigned.last_key_value().map_or(0, |(last, _)| *last);
            assert!(raft_id > last, "Raft ID {raft_id} was assigned after {last}");
        }
        let owner = *self.assigned.entry(raft_id).or_insert(node);
        assert_eq!(owner, node, "Raft ID {raft_id} belongs to another node");
    }
}
