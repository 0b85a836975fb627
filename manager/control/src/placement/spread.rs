//! Spreads tasks over the values of node labels, using a tree of nodes with one level per label.
//!
//! At each level, a task goes to the branch with the fewest tasks of its service. If several branches are equal, the
//! first label value is used. In the last branch, the task goes to the best node. Spreading is only a preference:
//! branches in which no node can run the task are skipped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use model::object::placement::LabelKey;

use super::index::{NodeRanking, RankingInput};
use super::nodes::NodeIndex;
use super::rank::{NodeRank, Tournament};

/// Tree of nodes for one service. It only exists while a pass places the tasks of this service.
#[derive(Debug)]
pub struct SpreadTree {
    branches: Vec<SpreadBranch>,
    root: usize,
    /// For each node, by its position: the leaf that contains the node, and the node's index in this leaf.
    homes: Vec<(usize, usize)>,
}

#[derive(Debug)]
enum SpreadBranch {
    /// Child branches, each with its number of tasks of the service and its index. The branch with the fewest tasks
    /// comes first. If several have equally few, their label values decide, in alphabetical order. A branch is removed
    /// when no node in it can run the task.
    Split(BinaryHeap<Reverse<(u64, usize)>>),
    /// Nodes of this leaf, as positions in the list of all nodes, and their ranks.
    Leaf(Vec<usize>, Tournament),
}

impl SpreadTree {
    /// Builds the tree that spreads the tasks of a service over node labels. The number of tasks in a branch includes
    /// tasks on nodes that accept no more tasks.
    pub fn new(view: &RankingInput<'_>, ranking: &NodeRanking) -> Self {
        let positions: Vec<usize> = (0..view.nodes.order().len()).collect();
        let mut tree = Self { branches: Vec::new(), root: 0, homes: vec![(0, 0); positions.len()] };
        (tree.root, _) = tree.grow(view, ranking, &view.needs.spread_over, positions);
        tree
    }

    /// Adds a branch with these nodes. Returns the index of the branch, and the number of tasks of the service in it.
    fn grow(
        &mut self,
        view: &RankingInput<'_>,
        ranking: &NodeRanking,
        keys: &[LabelKey],
        positions: Vec<usize>,
    ) -> (usize, u64) {
        let node_at = |position: usize| view.nodes.order()[position];
        let Some((key, keys)) = keys.split_first() else {
            let branch = self.branches.len();
            for (place, position) in positions.iter().enumerate() {
                self.homes[*position] = (branch, place);
            }
            let count = |node: NodeIndex| view.counts.and_then(|counts| counts.get(&node)).copied();
            let tasks =
                positions.iter().filter_map(|position| count(node_at(*position))).map(u64::from).sum();
            let ranks = Tournament::new(positions.iter().map(|position| rank_with_space(ranking, *position)));
            self.branches.push(SpreadBranch::Leaf(positions, ranks));
            return (branch, tasks);
        };
        let mut by_value: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for position in positions {
            let entry = view.nodes.entry(node_at(position));
            let value = entry.node.as_ref().map_or("", |node| key.value(node));
            by_value.entry(value).or_default().push(position);
        }
        let mut children = BinaryHeap::with_capacity(by_value.len());
        let mut sum = 0;
        for positions in by_value.into_values() {
            let (branch, tasks) = self.grow(view, ranking, keys, positions);
            children.push(Reverse((tasks, branch)));
            sum += tasks;
        }
        self.branches.push(SpreadBranch::Split(children));
        (self.branches.len() - 1, sum)
    }

    /// Returns the position of the node for the next task, and counts the task in the branches of this node.
    pub fn choose(&mut self) -> Option<usize> {
        self.choose_in(self.root)
    }

    fn choose_in(&mut self, branch: usize) -> Option<usize> {
        loop {
            let next = match self.branches.get_mut(branch)? {
                SpreadBranch::Leaf(positions, ranks) => return ranks.best().map(|place| positions[place]),
                SpreadBranch::Split(children) => children.pop()?,
            };
            let Reverse((tasks, child)) = next;
            // No node of this branch can run the task. Do not put the branch back into the tree.
            let Some(position) = self.choose_in(child) else { continue };
            if let SpreadBranch::Split(children) = &mut self.branches[branch] {
                children.push(Reverse((tasks + 1, child)));
            }
            return Some(position);
        }
    }

    /// Updates the rank of a node in the tree.
    pub fn update(&mut self, ranking: &NodeRanking, position: usize) {
        let (branch, place) = self.homes[position];
        if let SpreadBranch::Leaf(_, ranks) = &mut self.branches[branch] {
            ranks.set(place, rank_with_space(ranking, position));
        }
    }
}

/// The tree omits nearly full nodes, because they are only used if no branch has another node.
fn rank_with_space(ranking: &NodeRanking, position: usize) -> Option<NodeRank> {
    ranking.rank(position).filter(|rank| !rank.has_full_disk())
}
