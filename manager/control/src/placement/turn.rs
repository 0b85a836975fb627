//! One placement pass: selects the groups to check, and assigns their tasks to nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use model::object::TaskId;
use model::object::task_error::TaskError;
use model::time::Timestamp;
use slab::Slab;
use store::Tables;

use super::affinity::NodeAffinity;
use super::explain::{cause_of, describe_rejection, no_suitable_node};
use super::groups::{GroupKey, QueuedTask, ServiceEntry, SharedNeeds, TaskQueue};
use super::index::{NodeRanking, RankingInput};
use super::nodes::{NodeIndex, NodeTable};
use super::rank::{FAILURES_THAT_COUNT, NodeRank};
use super::spread::SpreadTree;
use super::{PlacementResult, PlacementState, TaskPlacement, filter, has_anonymous_volumes};

/// Assignment of the waiting tasks of one group.
pub(super) struct GroupPlacement<'a> {
    pub group: usize,
    pub service: usize,
    pub needs: SharedNeeds,
    /// Nodes on which the tasks of this group failed so often that other nodes are preferred, with the number of
    /// failures.
    pub failures: BTreeMap<NodeIndex, usize>,
    pub affinity: NodeAffinity,
    /// Tasks with a lower priority may have the resources that these tasks need.
    pub may_preempt: bool,
    pub queue: std::slice::Iter<'a, QueuedTask>,
    pub placed: &'a mut PlacementResult,
}

impl PlacementState {
    /// Returns `true` if a placement pass would have nothing to do.
    pub(super) fn is_quiet(&self) -> bool {
        let nodes_are_seen = self.waiting.is_empty() || self.checked_nodes == self.nodes.seen();
        self.due.is_empty() && self.due_pinned.is_empty() && nodes_are_seen
    }

    /// Marks the groups whose waiting tasks may fit on a node that has changed, so that this pass tries to assign these
    /// tasks again.
    pub(super) fn look_at_nodes(&mut self) {
        if self.checked_nodes == self.nodes.seen() {
            return;
        }
        self.recheck_waiting(|group| group.depends_on_tasks);
        for (number, groups) in &self.waiting {
            let first = groups.first().and_then(|group| self.groups.get(*group));
            let Some(needs) = first.and_then(|group| group.needs.clone()) else { continue };
            let view = RankingInput {
                nodes: &self.nodes,
                needs: &needs,
                counts: None,
                failures: None,
                affinity: None,
            };
            let (ranking, opened) = self.rankings.take((*number, None), &view);
            self.rankings.put((*number, None), ranking);
            for number in groups.iter().filter(|_| opened) {
                if let Some(group) = self.groups.get_mut(*number) {
                    group.mark_due(*number, &mut self.due);
                }
            }
        }
    }

    pub(super) fn place_pinned(&mut self, tables: &Tables, placed: &mut PlacementResult) {
        for task in std::mem::take(&mut self.due_pinned) {
            let Some((group, node)) = self.pinned(task) else { continue };
            let reason = self.pinned_reason(group, node);
            if reason.is_empty() {
                let granted = self.claim((task, 0), group, node);
                placed.assigned.push(TaskPlacement { task, node: self.nodes.entry(node).id, granted });
            } else {
                report_reason(tables, task, &reason, placed);
            }
        }
    }

    /// Returns why a node cannot run a task that may only run there. Returns an empty text if the node can run it.
    pub(super) fn pinned_reason(&self, group: usize, node: NodeIndex) -> TaskError {
        let Some(group) = self.groups.get(group) else { return TaskError::default() };
        let entry = self.nodes.entry(node);
        let verdict = match (&group.needs, &entry.node) {
            (Some(needs), Some(node_facts)) => {
                let tasks = self.tasks_of_service(group.service, node);
                filter::first_failure(needs, filter::static_failure(needs, node_facts), entry, tasks)
            }
            (None, _) | (_, None) => Some(filter::NodeFilter::Ready),
        };
        verdict.map_or(TaskError::default(), |filter| {
            TaskError::new(cause_of(filter), describe_rejection(filter, 1))
        })
    }

    /// Assigns the tasks of the marked groups. A task can become placeable because another one has got a node.
    pub(super) fn place_due(&mut self, tables: &Tables, now: Timestamp, placed: &mut PlacementResult) {
        while !self.due.is_empty() {
            let mut due = std::mem::take(&mut self.due);
            let assigned_before = placed.assigned.len();
            due.sort_unstable();
            due.sort_by_key(|((service, _), _)| Reverse(self.priorities.of(*service)));
            if !placed.waiting.is_empty() {
                // Drop the earlier reasons for waiting of the task groups in `due`, because placing them
                // reports their reasons again.
                let repeated: BTreeSet<_> = due.iter().map(|(_, group)| *group).collect();
                placed
                    .waiting
                    .retain(|(task, _)| !self.queue_of(*task).is_some_and(|group| repeated.contains(&group)));
            }
            for (key, group) in due {
                if self.is_due(key, group) {
                    self.place_group(group, tables, now, placed);
                }
            }
            if placed.assigned.len() > assigned_before {
                self.recheck_waiting(|group| group.depends_on_tasks);
            }
        }
    }

    fn is_due(&self, key: GroupKey, number: usize) -> bool {
        self.groups.get(number).is_some_and(|group| group.is_due && group.key == key)
    }

    fn place_group(&mut self, number: usize, tables: &Tables, now: Timestamp, placed: &mut PlacementResult) {
        let Some(group) = self.groups.get_mut(number) else { return };
        group.is_due = false;
        let Some(needs) = group.needs.clone() else { return };
        let service = group.service;
        let key = group.key;
        let Some(stored) = tables.services.get(key.0) else { return };
        // Only nodes know the anonymous volumes of an image, so a group can get data at any time.
        let of_members =
            tables.member_specs(&group.members).any(|(member, _)| has_anonymous_volumes(tables, member));
        if of_members || has_anonymous_volumes(tables, stored) {
            group.with_data = stored.spec_at(key.1).cloned();
        }
        let has_data = group.with_data.is_some();
        let mut queue = std::mem::take(&mut group.queue);
        queue.tidy(|task| self.queue_of(task) == Some(number));
        let many = self.failures.recent(key, now).filter(|(_, count)| *count >= FAILURES_THAT_COUNT);
        let failures = many.filter_map(|(node, count)| Some((self.nodes.number(node)?, count))).collect();
        let mut turn = GroupPlacement {
            group: number,
            service,
            needs: needs.clone(),
            failures,
            affinity: NodeAffinity::of(tables, self, stored),
            may_preempt: (needs.reserves() || !needs.host_ports.is_empty())
                && self.priorities.of(key.0) > self.priorities.lowest(),
            queue: queue.waiting.iter(),
            placed,
        };
        self.groups[number].depends_on_tasks = !turn.affinity.is_empty() || turn.may_preempt;
        // In a later round of the same pass, the queue can contain tasks for which room is kept free.
        let has_nominations = turn.may_preempt && !self.priorities.nominated.is_empty();
        let are_equal = !has_data && turn.affinity.is_empty() && !has_nominations;
        let reason = if are_equal { self.place_turn(&mut turn) } else { TaskError::default() };
        if !are_equal || (turn.may_preempt && turn.queue.len() > 0) {
            let (left, reason) = self.place_one_by_one(&mut turn, stored, tables);
            return self.end_turn(
                number,
                needs.number,
                TaskQueue { waiting: left, is_untidy: false },
                reason,
            );
        }
        let first_left = queue.waiting.len() - turn.queue.len();
        queue.waiting.drain(..first_left);
        let is_news = self.groups.get(number).is_some_and(|group| group.reason != reason);
        for waiting in queue.waiting.iter_mut().filter(|waiting| is_news || !waiting.reason_reported) {
            waiting.reason_reported = true;
            report_reason(tables, waiting.task, &reason, placed);
        }
        self.end_turn(number, needs.number, queue, reason);
    }

    /// Stores the tasks of a group that still wait, and the reason.
    pub(super) fn end_turn(&mut self, number: usize, needs: usize, queue: TaskQueue, reason: TaskError) {
        let is_waiting = !queue.waiting.is_empty();
        if let Some(group) = self.groups.get_mut(number) {
            group.reason = reason;
            // Replace an empty queue to free its memory, because there can be a large number of groups.
            group.queue = if is_waiting { queue } else { TaskQueue::default() };
        }
        if is_waiting {
            self.waiting.entry(needs).or_default().insert(number);
        } else {
            self.remove_waiting_group(needs, number);
        }
    }

    /// Assigns as many tasks as possible. Returns why the remaining tasks wait, or an empty text if there are none.
    fn place_turn(&mut self, turn: &mut GroupPlacement<'_>) -> TaskError {
        let key = (turn.needs.number, None);
        let (mut ranking, _) = self.rankings.take(key, &turn.view_of_all(&self.nodes));
        let prefers_unused_nodes = turn.needs.packed_tasks.is_none_or(|tasks| tasks == 1);
        if turn.failures.is_empty() && turn.needs.spread_over.is_empty() && prefers_unused_nodes {
            self.place_on_unused_nodes(turn, &mut ranking);
        }
        // If no node can run the tasks, return the reason without building a separate ranking for this service.
        let reason = (ranking.passing() == 0 && turn.queue.len() > 0).then(|| no_suitable_node(&ranking));
        self.rankings.put(key, ranking);
        if turn.queue.len() == 0 {
            return TaskError::default();
        }
        if let Some(reason) = reason {
            return reason;
        }
        let key = (turn.needs.number, Some(turn.service));
        let keeps = turn.failures.is_empty();
        let mut ranking = if keeps {
            self.rankings.take(key, &turn.view(&self.nodes, &self.services)).0
        } else {
            NodeRanking::new(&turn.view(&self.nodes, &self.services))
        };
        if turn.needs.spread_over.is_empty() {
            self.place_by_rank(turn, &mut ranking);
        } else {
            self.place_spread(turn, &mut ranking);
        }
        let reason = if turn.queue.len() == 0 {
            TaskError::default()
        } else {
            // Count the new tasks in the shared ranking. The next pass compares the nodes with this ranking, to find
            // nodes that can accept tasks again. Without this update, a node that this pass has filled would still
            // count as free there, and the next pass would not notice if a task on it has ended.
            let (all, _) = self.rankings.take((turn.needs.number, None), &turn.view_of_all(&self.nodes));
            self.rankings.put((turn.needs.number, None), all);
            no_suitable_node(&ranking)
        };
        if keeps {
            self.rankings.put(key, ranking);
        }
        reason
    }

    /// Assigns tasks to nodes without a task of this service. For these nodes, the ranking that all services with the
    /// same requirements share is valid. Stops when about half of the suitable nodes have a task of this service,
    /// because a separate ranking for this service is then cheaper than skipping these nodes.
    fn place_on_unused_nodes(&mut self, turn: &mut GroupPlacement<'_>, ranking: &mut NodeRanking) {
        let having = self.services.get(turn.service).map_or(0, |service| service.counts.len());
        if 2 * having > ranking.passing() {
            return;
        }
        let mut hidden = Vec::new();
        while turn.queue.len() > 0 && 2 * hidden.len() <= ranking.passing() {
            let Some(position) = ranking.best() else { break };
            if ranking.rank(position).is_some_and(NodeRank::has_full_disk) {
                break; // a node that already has a task is better
            }
            let node = self.nodes.order()[position];
            ranking.hide(position);
            hidden.push(node);
            if self.tasks_of_service(turn.service, node) == 0 {
                self.claim_next(turn, node);
            }
        }
        let view = turn.view_of_all(&self.nodes);
        hidden.into_iter().for_each(|node| ranking.update(&view, node));
        ranking.mark_up_to_date(&self.nodes);
    }

    fn place_by_rank(&mut self, turn: &mut GroupPlacement<'_>, ranking: &mut NodeRanking) {
        while turn.queue.len() > 0
            && let Some(position) = ranking.best()
        {
            let node = self.nodes.order()[position];
            self.claim_next(turn, node);
            ranking.update(&turn.view(&self.nodes, &self.services), node);
        }
        ranking.mark_up_to_date(&self.nodes);
    }

    fn place_spread(&mut self, turn: &mut GroupPlacement<'_>, ranking: &mut NodeRanking) {
        let mut tree = SpreadTree::new(&turn.view(&self.nodes, &self.services), ranking);
        while turn.queue.len() > 0
            && let Some(position) = tree.choose().or_else(|| ranking.best())
        {
            let node = self.nodes.order()[position];
            self.claim_next(turn, node);
            ranking.update(&turn.view(&self.nodes, &self.services), node);
            tree.update(ranking, position);
        }
        ranking.mark_up_to_date(&self.nodes);
    }

    fn claim_next(&mut self, turn: &mut GroupPlacement<'_>, node: NodeIndex) {
        let Some(task) = turn.queue.next().copied() else { return };
        self.assign(turn, task, node);
    }

    pub(super) fn assign(&mut self, turn: &mut GroupPlacement<'_>, waiting: QueuedTask, node: NodeIndex) {
        let QueuedTask { task, slot, .. } = waiting;
        let granted = self.claim((task, slot), turn.group, node);
        turn.placed.assigned.push(TaskPlacement { task, node: self.nodes.entry(node).id, granted });
    }
}

impl GroupPlacement<'_> {
    /// Returns the inputs for the ranking that all services with these requirements share.
    pub fn view_of_all<'a>(&'a self, nodes: &'a NodeTable) -> RankingInput<'a> {
        RankingInput { nodes, needs: &self.needs, counts: None, failures: None, affinity: None }
    }

    pub fn view<'a>(&'a self, nodes: &'a NodeTable, services: &'a Slab<ServiceEntry>) -> RankingInput<'a> {
        let counts = services.get(self.service).map(|service| &service.counts);
        let affinity = Some(&self.affinity).filter(|affinity| !affinity.is_empty());
        RankingInput { nodes, needs: &self.needs, counts, failures: Some(&self.failures), affinity }
    }
}

/// Reports why a task waits, unless the stored error already contains this reason.
pub(super) fn report_reason(tables: &Tables, task: TaskId, reason: &TaskError, placed: &mut PlacementResult) {
    let is_stored = tables.tasks.get(task).is_none_or(|task| task.status.error == *reason);
    if !is_stored {
        placed.waiting.push((task, reason.clone()));
    }
}
