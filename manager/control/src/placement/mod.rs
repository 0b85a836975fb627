//! Selects the node for each task.
//!
//! This folder is pure.
//!
//! `PlacementState` contains what the placement needs in addition to the tables. It is derived from the tables,
//! updated by `sync_*`, and rebuilt by a new leader. `place` checks only new tasks, and waiting tasks that may fit on a
//! node after a change.
//!
//! - `needs`: what a task requires. `nodes`: free resources of each node. `groups`: waiting tasks.
//! - `filter`: whether a node can run a task. `rank`: how good a node is. `index`: cached results of both, for all
//!   nodes. `spread`: spreads tasks over labels. `packing`: fills nodes instead.
//! - `data`: which nodes have the volumes and folders of a task. `copies`: the copies of one of them. `bound`: selects
//!   one of these nodes. `task_data`: the data of a task that has a node.
//! - `relations`: which services are placed near to or apart from each other. `affinity`: which nodes permit this.
//! - `turn`: assigns many equal tasks. `one_by_one`: assigns tasks with data or relations.
//! - `explain`: why no node can run a task. `fits`: which tasks must leave a node that has changed.
//!   `shortage`: with which smaller reservation waiting tasks would fit. `forecast`: whether new tasks would fit.
//! - `preempt`, `victims`: which tasks stop for a task with a higher priority.
//! - `in_place`: a task that only fits instead of its predecessor. `without_node`: whether a drain would find room.
//! - `reserved`: the resources that tasks have reserved on a node, for users.
//!
//! Not here: how many tasks a service has (`modes`), and when a task is replaced (`restart`, `update`).

mod affinity;
mod bound;
mod copies;
mod data;
pub mod explain;
pub(crate) mod filter;
pub mod fits;
mod forecast;
mod groups;
mod ids;
mod in_place;
mod index;
mod needs;
mod nodes;
mod one_by_one;
mod packing;
mod preempt;
pub(crate) mod problems;
mod rank;
mod relations;
mod reserved;
mod shortage;
mod spare;
mod spread;
mod state;
pub(crate) mod task_data;
mod turn;
mod victims;
mod without_node;

use std::collections::BTreeMap;

pub use bound::{awaited_data_text, split_groups};
pub use explain::{NodeSuitability, explain};
pub use filter::{FilterFailure, NodeFilter};
pub use fits::{fits, has_platform, unsuitable_tasks};
pub use forecast::could_run;
pub(crate) use forecast::skipped_nodes;
pub use in_place::{in_place_of, waits_for_place};
use model::object::resources::GenericGrant;
use model::object::task_error::TaskError;
use model::object::{NodeId, TaskId};
use model::time::Timestamp;
pub use packing::default_strategy;
pub use relations::{NodeLocation, service_of_rule};
pub use reserved::ReservationSums;
pub use shortage::{FreeResources, ReservedResource, ResourceShortage};
pub use spare::{StrandedTasks, worst_failure};
pub use state::PlacementState;
use store::Tables;
pub use task_data::{
    anonymous_data_deadline, assigned_data, awaited_data, bound_data, data_of_slot, data_of_task,
    has_anonymous_volumes, has_data, is_elsewhere, policy_of,
};
pub use without_node::stranded_by_drain;

/// Result of one placement pass. A waiting task can only fit after a change in the cluster, never just because time has
/// passed. The result therefore contains no time for the next pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementResult {
    pub assigned: Vec<TaskPlacement>,
    /// Tasks that wait, with the reason for `TaskStatus::error`. Tasks whose stored error is already correct are left
    /// out.
    pub waiting: Vec<(TaskId, TaskError)>,
    /// Tasks that must stop in favour of a task with a higher priority, with the reason.
    pub preempted: BTreeMap<TaskId, String>,
}

/// A waiting task, and the node to which it is assigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskPlacement {
    pub task: TaskId,
    pub node: NodeId,
    /// Generic resources that the task gets on its node, for `Task::granted`.
    pub granted: Option<Box<[GenericGrant]>>,
}

/// Assigns waiting tasks to nodes, as far as possible. The placement state immediately counts these tasks on their
/// nodes. If the proposal with the assignments fails, `sync_task` corrects the counts.
///
/// Tasks that may only run on one node come first. The others follow by priority, service, spec version and slot.
pub fn place(tables: &Tables, placement: &mut PlacementState, now: Timestamp) -> PlacementResult {
    let mut placed = PlacementResult::default();
    if placement.data.has_released {
        placement.recheck_data();
    }
    if placement.is_quiet() {
        return placed;
    }
    placement.nodes.update_order();
    placement.failures.sweep(now);
    placement.look_at_nodes();
    placement.place_pinned(tables, &mut placed);
    placement.renew_nominations();
    placement.place_due(tables, now, &mut placed);
    placement.end_nominations();
    placement.checked_nodes = placement.nodes.seen();
    placed
}

#[cfg(test)]
mod tests;
