//! Promotes and demotes nodes, with one change of the Raft group at a time.

pub mod steps;
pub(crate) mod topic;
