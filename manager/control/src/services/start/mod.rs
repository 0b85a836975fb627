//! Creates tasks, gives them their addresses, and holds them until they may start.

pub mod allocate;
pub(crate) mod group;
pub(crate) mod hold;
pub mod schedule;
pub(crate) mod start_order;
