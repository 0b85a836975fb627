//! Decides which tasks each service has. The levels follow the life of a service, and each only imports earlier ones:
//!
//! 1. `spec`: what the user has requested, and whether a task matches it.
//! 2. `pass`: the draft in which all later levels collect their changes.
//! 3. `start`: creates tasks, and holds them until they may start.
//! 4. `data`: records where the started tasks keep their data.
//! 5. `progress`: whether new tasks work, and how far an update has come.
//! 6. `rollback`: pauses or undoes an update that has failed.
//! 7. `replace`: restarts, stops and deletes the tasks of one slot.
//! 8. `modes`: which slots a replicated service, a global service or a job has.
//! 9. `update`: which slots to replace next, for a new spec, a drain or a rebalance.
//! 10. `planner`: runs these steps for the objects that have changed.
//!
//! `problems` explains why a service does not work. Not here: which node runs a task (`placement`).
//!
//! This folder is pure.

pub(crate) mod data;
mod modes;
pub(crate) mod pass;
mod planner;
pub mod problems;
pub(crate) mod progress;
mod replace;
pub(crate) mod rollback;
pub(crate) mod spec;
pub mod start;
pub(crate) mod topic;
mod update;

pub use data::newer_copies::unconfirm_copies;
pub use pass::{Ctx, ServiceReason};
pub use planner::{Decision, Planner};
pub use progress::proof::{is_other_version, lacks_listener};
pub use rollback::deployment::{sees_newer_files, was_idle};
pub use spec::phase::ServicePhase;
pub use spec::retired_secrets::{keep_rotated_secrets, used_version};
pub use spec::revisions::{
    commit_of_image, has_program, has_worked, last_working_revision, open_revisions, portable,
};
pub use spec::up_to_date::{has_same_program, has_same_tasks, is_up_to_date};
pub use spec::update_order::OrderReason;
pub use start::eligibility::may_run_global_task;
pub use start::hold::TaskHold;
