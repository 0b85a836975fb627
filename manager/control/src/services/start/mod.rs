//! Creates tasks, gives them their addresses, and holds them until they may start.

pub mod allocate;
pub(crate) mod eligibility;
pub(crate) mod group;
pub(crate) mod hold;
pub(crate) mod new_task;
pub(crate) mod overlap;
pub mod schedule;
pub(crate) mod start_order;
