//! Assigns the tasks of a group one after the other, because the suitable nodes differ between their slots.

use model::object::task_error::TaskError;
use model::object::{Service, TaskSlot};
use store::Tables;

use super::PlacementState;
use super::affinity::AffectedNodes;
use super::data::DataLocation;
use super::groups::QueuedTask;
use super::index::NodeRanking;
use super::nodes::NodeIndex;
use super::preempt::VictimsByNode;
use super::turn::{GroupPlacement, report_reason};

impl PlacementState {
    /// Returns the tasks that still wait, and the reason why the last of them waits.
    pub(super) fn place_one_by_one(
        &mut self,
        turn: &mut GroupPlacement<'_>,
        service: &Service,
        tables: &Tables,
    ) -> (Vec<QueuedTask>, TaskError) {
        let mut ranking = self.first_ranking(turn);
        let mut left = Vec::new();
        let mut reason = TaskError::default();
        let mut victims = VictimsByNode::new();
        for waiting in turn.queue.clone().map(|waiting| QueuedTask { reason_reported: false, ..*waiting }) {
            if self.queue_of(waiting.task).is_none() {
                left.push(waiting); // an earlier round has found room for the task
                continue;
            }
            let group = &self.groups[turn.group];
            let location = match &group.with_data {
                Some(spec) => self.data.locate(tables, (service, spec), &group.members, waiting.slot),
                None => DataLocation::Anywhere { excluded: Default::default() },
            };
            self.count_predecessors(turn, &mut ranking, tables, waiting, -1);
            let mut node = self.best_node(turn, &mut ranking, &location);
            match node {
                Some(node) => self.assign(turn, waiting, node),
                None => {
                    (node, reason) = match self.make_room(turn, tables, waiting, &location, &mut victims) {
                        Some((node, reason)) => (Some(node), reason),
                        None => (None, self.waiting_reason(turn, &ranking, tables, &location)),
                    };
                    report_reason(tables, waiting.task, &reason, turn.placed);
                    left.push(waiting);
                }
            }
            if let Some(node) = node {
                victims.remove(&node);
                let affected = turn.affinity.add_own_task(node);
                self.rank_again(turn, &mut ranking, node, affected);
            }
            self.count_predecessors(turn, &mut ranking, tables, waiting, 1);
        }
        // Count the new tasks in the shared ranking, which shows whether waiting tasks may fit again.
        let (all, _) = self.rankings.take((turn.needs.number, None), &turn.view_of_all(&self.nodes));
        self.rankings.put((turn.needs.number, None), all);
        (left, reason)
    }

    fn first_ranking(&mut self, turn: &GroupPlacement<'_>) -> NodeRanking {
        let has_tasks = self.services.get(turn.service).is_some_and(|service| !service.counts.is_empty());
        // The first task of a service can use the node ranking that all services share. Most services
        // with data have one task.
        if turn.failures.is_empty() && turn.affinity.is_empty() && !has_tasks && turn.queue.len() == 1 {
            self.rankings.take((turn.needs.number, None), &turn.view_of_all(&self.nodes)).0
        } else {
            NodeRanking::new(&turn.view(&self.nodes, &self.services))
        }
    }

    /// Removes (-1) or adds (1) the other tasks in the slot of a waiting task, for the rules about the service itself.
    fn count_predecessors(
        &self,
        turn: &mut GroupPlacement<'_>,
        ranking: &mut NodeRanking,
        tables: &Tables,
        waiting: QueuedTask,
        change: i32,
    ) {
        if !turn.affinity.is_about_itself() {
            return;
        }
        let in_slot = tables.tasks_of_slot(self.services[turn.service].id, TaskSlot::Number(waiting.slot));
        for task in in_slot.filter(|task| task.is_on_node()) {
            let Some(node) = task.node.and_then(|node| self.nodes.number(node)) else { continue };
            let affected = turn.affinity.count_predecessor(&self.nodes, task, change);
            self.rank_again(turn, ranking, node, affected);
        }
    }

    fn rank_again(
        &self,
        turn: &GroupPlacement<'_>,
        ranking: &mut NodeRanking,
        node: NodeIndex,
        affected: AffectedNodes,
    ) {
        let view = turn.view(&self.nodes, &self.services);
        match affected {
            AffectedNodes::One if self.nodes.entry(node).node.is_none() => {}
            AffectedNodes::One => ranking.update(&view, node),
            AffectedNodes::All => self.nodes.order().iter().for_each(|node| ranking.update(&view, *node)),
        }
    }
}
