//! Records which nodes have the data of tasks, and stops tasks while a volume job needs their data.
//!
//! Not here: moves, copies and backups (`volumes`).

pub(crate) mod locations;
pub(crate) mod newer_copies;
mod project_changes;
pub(crate) mod stop_for_job;
