//! Selects the slots whose tasks are replaced next: for a new spec, for a node that is no longer suitable, or to rebalance.

pub(crate) mod evict;
pub(crate) mod rebalance;
pub(crate) mod rolling;
