//! Judges whether new tasks work, and how far the replacement of each slot has come.

pub(crate) mod proof;
pub(crate) mod slot_order;
pub(crate) mod slots;
pub(crate) mod usefulness;
