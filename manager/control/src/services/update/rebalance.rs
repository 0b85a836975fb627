//! Selects the tasks of a service that must move so that all nodes run the same number of its tasks. A rebalance
//! happens when a user requests it, and when a node returns.
//!
//! Pure. If the service is spread over labels, the label values are balanced first, and then the nodes with the same
//! value, in the same way as `place::spread` places new tasks. `update` moves the tasks according to the update
//! configuration of the service, and `place` selects their new nodes. Each task is selected once per request, so the
//! rebalance ends whatever `place` selects.

use std::collections::{BTreeMap, BTreeSet};

use model::object::placement::LabelKey;
use model::object::{Node, NodeId, TaskId};

use crate::placement::{self, PlacementState};
use crate::services::pass::context::ServiceContext;
use crate::services::pass::{PlanningPass, TaskNodeState};

/// Returns the tasks to move away from the nodes that run the most tasks of this service.
pub(crate) fn crowded(
    pass: &PlanningPass,
    context: &ServiceContext,
    placement: &PlacementState,
) -> BTreeSet<TaskId> {
    let service = &context.service;
    let tables = pass.tables();
    let mut on_node: BTreeMap<NodeId, Vec<TaskId>> = BTreeMap::new();
    for task in tables.tasks_of_service(service.id).filter(|task| task.should_run()) {
        if let (Some(node), TaskNodeState::Available) = (task.node, pass.node_state(task)) {
            on_node.entry(node).or_default().push(task.id);
        }
    }
    let open: BTreeSet<NodeId> = placement::explain(tables, Some(placement), service, service.current.number)
        .into_iter()
        .filter_map(|found| found.failure.is_none().then_some(found.node))
        .collect();
    if let Some(kept) = placement.packed_tasks(tables, service) {
        let crowded = on_node.into_iter().filter(|(node, _)| open.iter().any(|other| other != node));
        return crowded.flat_map(|(_, tasks)| tasks.into_iter().skip(kept as usize)).collect();
    }
    let spread_over = &service.spec().task.placement.spread_over;
    let keys: Vec<LabelKey> = spread_over.iter().filter_map(|text| LabelKey::parse(text)).collect();
    let hosts = tables.nodes.iter().map(|node| RebalanceNode {
        node,
        tasks: on_node.remove(&node.id).unwrap_or_default(),
        is_open: open.contains(&node.id),
    });
    let hosts = hosts.filter(|host| host.is_open || !host.tasks.is_empty()).collect();
    let mut moved = BTreeSet::new();
    RebalanceBranch::grow(&keys, hosts).level(&mut moved);
    moved
}

/// A node that runs tasks of the service or can accept more of them.
struct RebalanceNode<'a> {
    node: &'a Node,
    tasks: Vec<TaskId>,
    is_open: bool,
}

/// Branch of the tree of nodes: a single node, or all nodes with the same values for the first labels to spread over.
#[derive(Default)]
struct RebalanceBranch {
    /// Number of tasks of the service in this branch after the moves that have been selected so far.
    count: usize,
    /// Tasks of the service on a single node. Empty if the branch contains several nodes.
    tasks: Vec<TaskId>,
    children: Vec<RebalanceBranch>,
    /// Number of tasks and index of each branch in `children`. The last entry is the branch with the most tasks.
    by_count: BTreeSet<(usize, usize)>,
    /// Number of tasks and index of each branch in `children` that can accept more tasks.
    open: BTreeSet<(usize, usize)>,
}

impl RebalanceBranch {
    fn grow(keys: &[LabelKey], hosts: Vec<RebalanceNode<'_>>) -> Self {
        let mut branch = Self::default();
        if let Some((key, keys)) = keys.split_first() {
            let mut by_value: BTreeMap<&str, Vec<RebalanceNode<'_>>> = BTreeMap::new();
            for host in hosts {
                by_value.entry(key.value(host.node)).or_default().push(host);
            }
            for hosts in by_value.into_values() {
                let child = Self::grow(keys, hosts);
                let is_open = !child.open.is_empty();
                branch.push(child, is_open);
            }
        } else {
            for RebalanceNode { tasks, is_open, .. } in hosts {
                branch.push(Self { count: tasks.len(), tasks, ..Self::default() }, is_open);
            }
        }
        branch
    }

    fn push(&mut self, child: RebalanceBranch, is_open: bool) {
        let entry = (child.count, self.children.len());
        self.by_count.insert(entry);
        if is_open {
            self.open.insert(entry);
        }
        self.count += child.count;
        self.children.push(child);
    }

    /// Selects tasks to move, and adds them to `moved`, until no child branch has two tasks more than another child
    /// branch that can accept them. Then does the same within each child branch.
    fn level(&mut self, moved: &mut BTreeSet<TaskId>) {
        while let (Some(&(most, from)), Some(&(least, to))) = (self.by_count.last(), self.open.first())
            && most >= least + 2
            && let Some(task) = self.change(from, Self::take)
        {
            self.change(to, Self::add);
            moved.insert(task);
        }
        self.children.iter_mut().for_each(|child| child.level(moved));
    }

    /// Selects one task that will move out of this branch, and no longer counts it here. The task comes from the child
    /// branch with the most tasks.
    fn take(&mut self) -> Option<TaskId> {
        let task = match self.by_count.last() {
            Some(&(_, child)) => self.change(child, Self::take),
            None => self.tasks.pop(),
        }?;
        self.count -= 1;
        Some(task)
    }

    /// Adds 1 to the number of tasks in this branch, and in the child branch that will receive the task: the one with
    /// the fewest tasks, among those that can accept more.
    fn add(&mut self) {
        if let Some(&(_, child)) = self.open.first() {
            self.change(child, Self::add);
        }
        self.count += 1;
    }

    fn change<T>(&mut self, child: usize, change: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.children[child].count;
        let result = change(&mut self.children[child]);
        let after = self.children[child].count;
        for counts in [&mut self.by_count, &mut self.open] {
            if counts.remove(&(before, child)) {
                counts.insert((after, child));
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::{NodeAvailability, NodeRole};

    #[test]
    fn rebalance_levels_label_values_and_nodes() {
        const ZONE: &[&str] = &["Node.Labels.zone"];
        const RACK: &[&str] = &["node.labels.zone", "node.labels.rack"];
        type NodeCase<'a> = (&'a str, &'a str, usize, bool);
        #[rustfmt::skip]
        let cases: [(&[&str], &[NodeCase], &[usize]); 12] = [
            // Columns: labels to spread over; for each node its zone, rack, number of tasks, and whether it accepts
            // more tasks; expected number of tasks that are moved away from each node.
            (&[],  &[("a", "", 3, true), ("a", "", 3, true), ("a", "", 0, true)],                         &[1, 1, 0]),
            (&[],  &[("a", "", 2, true), ("a", "", 1, true)],                                             &[0, 0]),
            (&[],  &[("a", "", 6, true), ("a", "", 0, false)],                                            &[0, 0]),
            (&[],  &[("a", "", 6, false), ("a", "", 0, true)],                                            &[3, 0]),
            (&[],  &[("a", "", 0, true)],                                                                 &[0]),
            (&[],  &[("a", "", 8, true), ("a", "", 0, true), ("b", "", 0, true), ("b", "", 0, true)],     &[6, 0, 0, 0]),
            (ZONE, &[("a", "", 3, true), ("a", "", 3, true), ("a", "", 2, true), ("b", "", 0, true)],     &[1, 2, 1, 0]),
            (ZONE, &[("a", "", 2, true), ("a", "", 1, true), ("a", "", 1, true), ("b", "", 4, true)],     &[0, 0, 0, 0]),
            (ZONE, &[("a", "", 4, true), ("a", "", 0, true), ("b", "", 4, true)],                         &[2, 0, 0]),
            (ZONE, &[("a", "", 4, true), ("a", "", 4, true), ("b", "", 0, false)],                        &[0, 0, 0]),
            (RACK, &[("a", "x", 4, true), ("a", "y", 0, true), ("b", "x", 2, true), ("b", "y", 2, true)], &[2, 0, 0, 0]),
            (RACK, &[("a", "x", 8, true), ("a", "y", 0, true), ("b", "x", 0, true), ("b", "y", 0, true)], &[6, 0, 0, 0]),
        ];
        for (labels, hosts, expected) in cases {
            let keys: Vec<_> = labels.iter().map(|text| LabelKey::parse(text).expect("a label")).collect();
            let nodes = hosts.iter().zip(0..).map(|((zone, rack, ..), id)| {
                let mut node = Node::new(NodeId(id), NodeRole::Worker, NodeAvailability::Active);
                let labels = [("zone", zone), ("rack", rack)];
                node.spec.labels.extend(labels.map(|(key, value)| (key.into(), (*value).into())));
                node
            });
            let nodes: Vec<_> = nodes.collect();
            let hosts = nodes.iter().zip(hosts).map(|(node, (_, _, tasks, is_open))| {
                let tasks = (0..*tasks as u128).map(|task| TaskId(node.id.0 * 100 + task)).collect();
                RebalanceNode { node, tasks, is_open: *is_open }
            });
            let mut moved = BTreeSet::new();
            RebalanceBranch::grow(&keys, hosts.collect()).level(&mut moved);
            let moved_from = |node: &Node| moved.iter().filter(|task| task.0 / 100 == node.id.0).count();
            assert_eq!(nodes.iter().map(moved_from).collect::<Vec<_>>(), expected, "{labels:?}");
        }
    }
}
