//! Tests of the Raft log, the snapshots and whole Raft groups, including disk faults and failing members.

mod consensus;
mod cost;
mod disk;
mod durability;
mod group;
mod log;
mod reseal;
mod reverted;
mod suite;
mod wire;

use model::object::cluster::Authority;
use model::object::sensitive::Sensitive;
use model::object::{Cluster, ClusterId, Node, NodeDescription, NodeId, NodeRole, NodeSpec, ObjectMeta};
use model::time::Timestamp;
use store::{ObjectWrite, Proposal, ProposedChange};

pub const SECRET: &str = "SWMTKN-1-this-must-not-be-readable-on-a-disk";

/// A proposal that creates the cluster, with a secret in it.
pub fn create_cluster(id: u64) -> Proposal {
    let secret = || Sensitive::new(SECRET.into());
    let cluster = Cluster {
        next_raft_id: 4,
        ..Cluster::new(ClusterId(1), Authority::new(String::new(), secret(), secret(), secret()))
    };
    Proposal { id, at: Timestamp(1), changes: vec![ProposedChange::Cluster(ObjectWrite::create(cluster))] }
}

/// A proposal that creates node `number`, with `padding` bytes of description.
pub fn create_node(number: u64, padding: usize) -> Proposal {
    let node = Node {
        id: NodeId(number.into()),
        meta: ObjectMeta::default(),
        spec: NodeSpec { name: format!("n{number}"), ..NodeSpec::default() },
        version_before_spec_change: Default::default(),
        role: NodeRole::Worker,
        description: Some(NodeDescription { hostname: "x".repeat(padding), ..NodeDescription::default() }),
        status: Default::default(),
        manager: None,
    };
    Proposal {
        id: number + 1,
        at: Timestamp(number),
        changes: vec![ProposedChange::Node(ObjectWrite::create(node))],
    }
}
