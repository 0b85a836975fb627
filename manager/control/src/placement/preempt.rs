//! Priorities: if a task fits nowhere, selects the node on which the fewest tasks with a lower priority must stop.
//!
//! The task only gets its node when these tasks have ended. Until then, each pass finds this node again, because the task
//! fits there without further victims, and keeps the room free. A new leader therefore needs no record.
//!
//! Not here: the victims on one node (`victims`).

use std::collections::{BTreeMap, BTreeSet};

use model::object::task_error::{TaskCause, TaskError};
use model::object::{Service, ServiceId, TaskId, TaskSlot};
use store::Tables;

use super::PlacementState;
use super::data::DataLocation;
use super::groups::QueuedTask;
use super::nodes::NodeIndex;
use super::turn::GroupPlacement;
use super::victims::{NodeVictims, VictimSearch};

#[derive(Clone, Debug, Default)]
pub(super) struct Priorities {
    /// Services with another priority than 0.
    by_service: BTreeMap<ServiceId, i32>,
    ordered: BTreeSet<(i32, ServiceId)>,
    /// Waiting tasks that count on their future nodes until the end of this pass.
    pub nominated: BTreeMap<NodeIndex, Vec<TaskId>>,
    had_nominations: bool,
}

/// The victims for one more task of a group, on each node that was checked.
pub(super) type VictimsByNode = BTreeMap<NodeIndex, Option<NodeVictims>>;

impl Priorities {
    pub fn sync_service(&mut self, id: ServiceId, service: Option<&Service>) {
        if let Some(priority) = self.by_service.remove(&id) {
            self.ordered.remove(&(priority, id));
        }
        let priority = service.map_or(0, |service| service.spec().policy().placement.priority);
        if priority != 0 {
            self.by_service.insert(id, priority);
            self.ordered.insert((priority, id));
        }
    }

    pub fn of(&self, service: ServiceId) -> i32 {
        self.by_service.get(&service).copied().unwrap_or_default()
    }

    pub fn lowest(&self) -> i32 {
        self.ordered.first().map_or(0, |(priority, _)| *priority).min(0)
    }
}

impl PlacementState {
    /// Stops other tasks for a waiting task, and keeps their room free in this pass. Returns the node, and the reason to wait.
    pub(super) fn make_room(
        &mut self,
        turn: &mut GroupPlacement<'_>,
        tables: &Tables,
        waiting: QueuedTask,
        location: &DataLocation,
        known: &mut VictimsByNode,
    ) -> Option<(NodeIndex, TaskError)> {
        let service = tables.services.get(self.services[turn.service].id).filter(|_| turn.may_preempt)?;
        let search = VictimSearch { tables, placement: self, turn, priority: self.priorities.of(service.id) };
        let is_permitted =
            |node: &NodeIndex| location.permits(self.nodes.entry(*node).id) && turn.affinity.permits(*node);
        // Preempt nothing if the task can take over the resources of its predecessor, which `in_place` arranges.
        let mut predecessors = tables.tasks_of_slot(service.id, TaskSlot::Number(waiting.slot));
        if predecessors.any(|old| search.node_in_place_of(old).is_some_and(|node| is_permitted(&node))) {
            return None;
        }
        let node = search.best_node(self.nodes.order().iter().copied().filter(is_permitted), known)?;
        let reason = format!(
            "stopped to make room for {}.{}, which has a higher priority",
            service.name(),
            waiting.slot
        );
        turn.placed
            .preempted
            .extend(known.remove(&node)??.tasks.into_iter().map(|victim| (victim, reason.clone())));
        self.claim((waiting.task, waiting.slot), turn.group, node);
        self.priorities.nominated.entry(node).or_default().push(waiting.task);
        let text = format!(
            "waiting until other tasks have stopped on {}",
            tables.hostname_or_id(self.nodes.entry(node).id)
        );
        Some((node, TaskError::new(TaskCause::WaitingForRoom, text)))
    }

    /// Checks all waiting tasks again if the last pass has kept room free, because this room may no longer be needed.
    pub(super) fn renew_nominations(&mut self) {
        if self.priorities.had_nominations {
            self.recheck_waiting(|_| true);
        }
    }

    pub(super) fn end_nominations(&mut self) {
        self.priorities.had_nominations = !self.priorities.nominated.is_empty();
        for task in std::mem::take(&mut self.priorities.nominated).into_values().flatten() {
            self.unclaim(task);
        }
    }
}
