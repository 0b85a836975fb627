//! Takes nodes out of the cluster on purpose, one at a time. This folder is pure.
//!
//! - `safety`: whether the cluster can do without a node. `data`: whether the disk of a node may be erased.
//! - `procedure`: the steps of every maintenance. `reboot`, `replacement`: what these two actions add to the steps.
//! - `overdue`: which nodes have reached the maximum age.

mod data;
mod overdue;
mod problems;
pub mod procedure;
pub mod reboot;
mod replacement;
pub mod safety;
#[cfg(test)]
mod tests;
pub(crate) mod topic;
