//! Raises the feature level of the cluster after all managers have been upgraded.
//!
//! Not here: replacing the program of a node (the crate `install`).
//!
//! This folder is pure.

pub mod level;
pub(crate) mod topic;
