//! Selects the tasks with a lower priority that must stop so that another task fits on their node.

use model::object::volume::local_data;
use model::object::writers::mounted_for_writing;
use model::object::{Task, TaskId, TaskSlot};
use store::Tables;

use super::filter::{first_failure, is_nearly_full, static_failure};
use super::needs::Needs;
use super::nodes::{NodeEntry, NodeIndex};
use super::preempt::VictimsByNode;
use super::turn::GroupPlacement;
use super::{PlacementState, has_data};

/// The search for one more task of the group that is being placed.
pub(super) struct VictimSearch<'a> {
    pub tables: &'a Tables,
    pub placement: &'a PlacementState,
    pub turn: &'a GroupPlacement<'a>,
    pub priority: i32,
}

pub(super) struct NodeVictims {
    pub tasks: Vec<TaskId>,
    cost: PreemptionCost,
}

/// Lower is better, and the first field that differs decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PreemptionCost {
    victims: usize,
    highest_priority: Option<i32>,
    tasks_of_service: u32,
}

/// A task with the resources that the placement has counted for it.
#[derive(Clone, Copy)]
struct NodeOccupant<'a> {
    task: &'a Task,
    needs: &'a Needs,
    priority: i32,
}

impl<'a> VictimSearch<'a> {
    pub fn best_node(
        &self,
        nodes: impl Iterator<Item = NodeIndex>,
        known: &mut VictimsByNode,
    ) -> Option<NodeIndex> {
        // Search nodes with stopping tasks separately, because only they may have room without evicting a task. Among
        // the other nodes, the first good one ends the search.
        let (stopping, others): (Vec<_>, Vec<_>) = nodes.partition(|node| {
            let load = &self.placement.nodes.entry(*node).load;
            load.held > load.tasks || self.placement.priorities.nominated.contains_key(node)
        });
        let mut cost_of =
            |node| Some((known.entry(node).or_insert_with(|| self.on_node(node)).as_ref()?.cost, node));
        let good = PreemptionCost {
            victims: 1,
            highest_priority: Some(self.placement.priorities.lowest()),
            tasks_of_service: 0,
        };
        let mut best = stopping.into_iter().filter_map(&mut cost_of).min_by_key(|(cost, _)| *cost);
        for node in others {
            if best.is_some_and(|(cost, _)| cost <= good) {
                break;
            }
            best = best.into_iter().chain(cost_of(node)).min_by_key(|(cost, _)| *cost);
        }
        best.map(|(_, node)| node)
    }

    /// Returns the node of a task that should run, if the new task would fit there without it.
    pub fn node_in_place_of(&self, old: &'a Task) -> Option<NodeIndex> {
        let node = self.placement.nodes.number(old.node.filter(|_| old.should_run())?)?;
        let mut entry = self.suitable_entry(node)?;
        self.occupant(old)?.leave(&mut entry);
        self.fits(&entry, node).then_some(node)
    }

    /// Repeatedly takes the task that frees the most of what is missing, and then spares those that are not needed after all.
    fn on_node(&self, node: NodeIndex) -> Option<NodeVictims> {
        let mut entry = self.suitable_entry(node)?;
        let mut candidates = Vec::new();
        for occupant in self.tables.tasks_on_node(entry.id).filter_map(|task| self.occupant(task)) {
            if !occupant.task.should_run() || self.turn.placed.preempted.contains_key(&occupant.task.id) {
                occupant.leave(&mut entry);
            } else if occupant.priority < self.priority && may_be_stopped(self.tables, occupant.task) {
                candidates.push(occupant);
            }
        }
        let mut emptied = entry.clone();
        candidates.iter().for_each(|candidate| candidate.leave(&mut emptied));
        if !self.fits(&emptied, node) {
            return None;
        }
        let mut victims = Vec::new();
        while !self.fits(&entry, node) {
            let rank = |index: &usize| {
                let candidate = candidates[*index];
                candidate.leave(&mut entry);
                let missing = entry.missing_share(&self.turn.needs);
                candidate.stay(&mut entry);
                (missing, candidate.priority, candidate.needs.memory_bytes, candidate.needs.nano_cpus)
            };
            let victim = candidates.remove((0..candidates.len()).min_by_key(rank)?);
            victim.leave(&mut entry);
            victims.push(victim);
        }
        victims.retain(|victim| {
            victim.stay(&mut entry);
            let is_needed = !self.fits(&entry, node);
            if is_needed {
                victim.leave(&mut entry);
            }
            is_needed
        });
        let cost = PreemptionCost {
            victims: victims.len(),
            highest_priority: victims.iter().map(|victim| victim.priority).max(),
            tasks_of_service: self.placement.tasks_of_service(self.turn.service, node),
        };
        Some(NodeVictims { tasks: victims.iter().map(|victim| victim.task.id).collect(), cost })
    }

    fn suitable_entry(&self, node: NodeIndex) -> Option<NodeEntry> {
        let entry = self.placement.nodes.entry(node);
        let node = entry.node.as_ref()?;
        (static_failure(&self.turn.needs, node).is_none() && !is_nearly_full(node)).then(|| entry.clone())
    }

    fn fits(&self, entry: &NodeEntry, node: NodeIndex) -> bool {
        first_failure(&self.turn.needs, None, entry, self.placement.tasks_of_service(self.turn.service, node))
            .is_none()
    }

    fn occupant(&self, task: &'a Task) -> Option<NodeOccupant<'a>> {
        let needs = self.placement.counted_needs(task.id).filter(|_| task.is_on_node())?;
        Some(NodeOccupant { task, needs, priority: self.placement.priorities.of(task.service) })
    }
}

impl NodeOccupant<'_> {
    fn leave(&self, entry: &mut NodeEntry) {
        entry.load.remove(Some(self.needs), self.task.granted.as_deref().unwrap_or_default(), false);
    }

    fn stay(&self, entry: &mut NodeEntry) {
        entry.load.add(Some(self.needs), self.task.granted.as_deref().unwrap_or_default(), false);
    }
}

/// Returns `false` for tasks with data, and for tasks of global services, which can run nowhere else. A member only stops
/// together with its main task.
fn may_be_stopped(tables: &Tables, task: &Task) -> bool {
    let Some(service) = tables.services.get(task.service) else { return false };
    let mut specs =
        tables.member_specs(task.members()).map(|(_, spec)| spec).chain(service.spec_at(task.spec));
    matches!(task.slot, TaskSlot::Number(_))
        && task.main_task().is_none()
        && !has_data(tables, service)
        && specs.all(|spec| {
            local_data(&spec.task.container).is_empty() && mounted_for_writing(spec, service.id, 1).is_empty()
        })
}
