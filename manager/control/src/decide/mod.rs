//! Decides what should change, given the stored state and the leader's observations. This folder is pure.
//!
//! Nodes:
//! - `liveness`: which nodes are ready, unknown, disconnected or down. `self_doubt`: when the leader suspects itself.
//! - `nodes`: which updates to write to node objects.
//! - `health`: since when a node has problems, and whether its clock or its manager is one of them.
//! - `roles`: which nodes should be in the Raft group, and the next step to get there.
//! - `rotate_root`: during a CA rotation, which nodes must renew their certificate, and when the rotation is complete.
//! - `upgrade`: when the feature level of the cluster rises.
//!
//! Services and tasks, in the order in which `planner` runs the steps:
//! - `reports`: merges the task states that workers report.
//! - `enforce`: handles the tasks on a node that has changed.
//! - `allocate`: assigns published ports, and addresses on the cluster's networks.
//! - `start_order`: which services wait for others before their first start.
//! - `mode`: which slots and tasks a service should have, with one file per service mode. `slot`: the next steps for
//!   one slot of a service.
//! - `group`: which members a task has, and when a change of them replaces it.
//! - `schedule`: when a scheduled job runs.
//! - `slot_order`: which slots wait for others, in services whose tasks start and are replaced one after the other.
//! - `restart`: whether a task that has ended is replaced, and when. `suspicion`: when a task on a silent node stops.
//! - `update`: which slots to replace next, and when an update is complete. `roll`: the progress of each slot.
//! - `failure`: when an update is paused or rolled back. `deployment`: which services of a stack are rolled back together. `revisions`: which have worked.
//! - `failed_deployment`: how the services of a stack are rolled back or halted.
//! - `retired_secrets`: which values of secrets a rollback must not restore. `rollback_obstacle`: when it must not start.
//! - `update_order`: whether new tasks start first. `handover`: when the old task of a slot stops.
//!   `proof`: when a new version has shown that it works.
//! - `rollout`: which slots have an old and a new task in a canary or blue-green rollout.
//! - `rebalance`: which tasks to move to nodes with fewer tasks.
//! - `reap`: which tasks, services and old specs to delete.
//! - `volumes`: records which nodes have the data of tasks. `volume_jobs`: moves and copies this data.
//!   `project_changes`: records the project files that tasks have changed.
//! - `attachment`: when to remove the attachment of a container that a user has started.
//! - `place`: which node a task runs on.
//!
//! `phase` determines which of these steps apply to a service, and `hold` why a task does not start yet. `dirty` lists what
//! to check. `draft`, `pass` and `context` collect the changes. `up_to_date` checks whether a task matches its service's spec.

pub mod allocate;
mod attachment;
mod context;
mod deployment;
mod dirty;
mod draft;
mod enforce;
pub mod failed_deployment;
mod failure;
mod group;
mod handover;
pub mod health;
mod hold;
pub mod leases;
pub mod liveness;
mod mode;
mod newer_copies;
pub mod nodes;
mod pass;
mod phase;
pub mod place;
mod planner;
mod project_changes;
mod proof;
mod reap;
mod rebalance;
mod reports;
mod restart;
mod retired_secrets;
mod revisions;
pub mod roles;
mod roll;
mod rollback_obstacle;
mod rollout;
pub mod rotate_root;
pub mod schedule;
pub mod self_doubt;
mod slot;
mod slot_order;
mod start_order;
mod suspicion;
mod up_to_date;
mod update;
mod update_order;
pub mod upgrade;
pub mod volume_jobs;
mod volumes;

use std::fmt;

use model::object::NodeId;

pub use deployment::{sees_newer_files, was_idle};
pub use hold::TaskHold;
pub use mode::may_run_global_task;
pub use newer_copies::unconfirm_copies;
pub use pass::{Ctx, ServiceReason};
pub use phase::ServicePhase;
pub use planner::{Decision, Planner};
pub use proof::{is_other_version, lacks_listener};
pub use retired_secrets::{keep_rotated_secrets, used_version};
pub use revisions::{
    commit_of_image, has_program, has_worked, last_working_revision, open_revisions, portable,
};
pub use up_to_date::{has_same_program, has_same_tasks, is_up_to_date};
pub use update_order::OrderReason;

/// Why the leader changes the state of a node or delays a role change. Only written to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReason {
    pub node: NodeId,
    pub text: String,
}

impl fmt::Display for NodeReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}: {}", self.node, self.text)
    }
}
