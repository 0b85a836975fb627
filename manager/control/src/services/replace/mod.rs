//! The steps within one slot: restarts a task, stops it in favour of its successor, and finally deletes it.

pub(crate) mod canary;
mod handover;
pub(crate) mod misplaced;
pub(crate) mod reap;
pub(crate) mod restart;
pub(crate) mod restart_policy;
pub(crate) mod slot;
pub(crate) mod suspicion;
