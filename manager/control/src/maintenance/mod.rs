//! Takes nodes out of the cluster on purpose, one at a time. This folder is pure.
//!
//! - `safety`: whether the cluster can do without a node. `data`: whether the disk of a node may be erased.
//! - `overdue`: which nodes have reached the maximum age. `replacement`: the steps that replace such a node.
//! - `reboot`: the steps of `swarm node reboot`.

mod data;
pub(crate) mod node_age;
mod overdue;
mod problems;
pub mod reboot;
mod reboot_problems;
pub(crate) mod replacement;
mod safety;
#[cfg(test)]
mod tests;
pub(crate) mod topic;
