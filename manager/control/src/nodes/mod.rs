//! Decides whether each node is ready or down, and stores what the nodes report about themselves.
//!
//! `liveness` contains the rules, and `writes` turns their results into changes. `abandoned` cleans up after failed joins.
//! Not here: promotions and demotions (`roles`).
//!
//! This folder is pure.

mod abandoned;
pub mod health;
pub mod liveness;
pub(crate) mod problems;
mod self_doubt;
pub(crate) mod topic;
mod wake;
mod writes;

use std::fmt;

use model::object::NodeId;

/// Why the leader changes the state of a node or delays a role change. Only written to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReason {
    pub node: NodeId,
    pub text: String,
}

impl fmt::Display for NodeReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}: {}", self.node, self.text)
    }
}
