//! The tasks of this node: their assignments, their state, and the steps that run and stop them.
//!
//! - `assigned`: the assignments from the managers. `order`: the desired state of one task.
//! - `next_step`: decides the next step of a task. `slots`: limits the number of steps that run in parallel.
//! - `local_restart`: whether a task restarts without a leader. `group`, `writers`: when it waits for other tasks.
//! - `table`: the current state of all tasks. `outbox`: reports that the managers have not acknowledged.
//! - `hidden_options`: removes secrets from the errors of a task.
//! - `disk`: the journal that preserves assignments and task states when the daemon restarts.
//!
//! Not here: carrying out the steps (`agent::runner`).

pub mod assigned;
pub mod disk;
mod group;
pub mod hidden_options;
pub mod local_restart;
pub mod next_step;
pub mod order;
pub mod outbox;
pub mod slots;
pub mod table;
pub mod writers;
