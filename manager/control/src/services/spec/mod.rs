//! What the user has requested for a service, and whether a task matches it. This level changes no task.

pub(crate) mod halted;
pub(crate) mod mode;
pub(crate) mod phase;
pub(crate) mod retired_secrets;
pub(crate) mod revisions;
pub(crate) mod up_to_date;
pub(crate) mod update_order;
