//! Promotes and demotes nodes, with one change of the Raft group at a time.
//!
//! This folder is pure.

pub mod steps;
pub(crate) mod topic;
