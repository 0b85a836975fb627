//! Takes nodes out of the cluster on purpose, one at a time. This folder is pure.
//!
//! - `safety`: whether the cluster can do without a node. `data`: whether the disk of a node may be erased.
//! - `overdue`: which nodes have reached the maximum age. `replacement`: the steps that replace such a node.
//! - `reboot`: the steps of `swarm node reboot`.

pub mod data;
pub mod overdue;
pub mod reboot;
pub mod replacement;
pub mod safety;
#[cfg(test)]
mod tests;
