//! Ranking of all nodes for one kind of task: which nodes can run it, and which of them is the best.
//!
//! Rankings are cached and updated with the nodes that have changed, so placing one more task costs O(log n) for n
//! nodes. A ranking without a service is shared by all services with the same requirements. It is valid for the nodes
//! on which the service has no tasks yet.

use std::collections::BTreeMap;

use super::affinity::NodeAffinity;
use super::filter::{self, NodeFilter};
use super::needs::Needs;
use super::nodes::{NodeIndex, NodeTable, NodeTableVersion};
use super::rank::{NodeRank, Tournament};
use super::relations::RelationStrength::{Implied, Preferred};

/// Maximum total number of entries in the sorted node lists that the scheduler keeps for its next decision. An
/// entry uses about 40 bytes.
const PLACING_INDEX_ENTRIES_MAX: usize = 1 << 20;

/// Inputs for the ranking of nodes.
#[derive(Clone, Copy)]
pub struct RankingInput<'a> {
    pub nodes: &'a NodeTable,
    pub needs: &'a Needs,
    /// Number of tasks of the service on each node. `None` for a ranking that all services with the same requirements
    /// share: it ranks each node as if the service had no tasks there.
    pub counts: Option<&'a BTreeMap<NodeIndex, u32>>,
    /// Nodes on which tasks of the same service and spec version have recently failed often, with the number of
    /// failures. `None` for a ranking that several services share.
    pub failures: Option<&'a BTreeMap<NodeIndex, usize>>,
    /// A ranking with relations to other services must not be cached.
    pub affinity: Option<&'a NodeAffinity>,
}

#[derive(Clone, Debug)]
pub struct NodeRanking {
    /// For each node, by its position: the first filter that it fails because of its properties, without considering
    /// its tasks.
    facts: Vec<Option<NodeFilter>>,
    /// For each node, by its position: the first filter that it fails, including the filters that depend on its tasks.
    verdicts: Vec<Option<NodeFilter>>,
    /// Number of rejected nodes per filter. A node only counts for the first filter that it fails.
    failing: [u32; NodeFilter::ALL.len()],
    ranks: Tournament,
    seen: NodeTableVersion,
    /// Value of `NodeRankings::uses` when this ranking was last used. The cache deletes the least recently used
    /// rankings.
    used: u64,
}

impl NodeRanking {
    pub fn new(view: &RankingInput<'_>) -> Self {
        let count = view.nodes.order().len();
        let mut ranking = Self {
            facts: Vec::with_capacity(count),
            verdicts: Vec::with_capacity(count),
            failing: Default::default(),
            ranks: Tournament::default(),
            seen: view.nodes.seen(),
            used: 0,
        };
        let ranks = view.nodes.order().iter().map(|node| {
            let entry = view.nodes.entry(*node);
            let facts = entry.node.as_ref().and_then(|node| filter::static_failure(view.needs, node));
            let (verdict, rank) = evaluate(view, *node, facts);
            ranking.facts.push(facts);
            ranking.verdicts.push(verdict);
            if let Some(filter) = verdict {
                ranking.failing[filter as usize] += 1;
            }
            rank
        });
        let ranks = Tournament::new(ranks);
        ranking.ranks = ranks;
        ranking
    }

    /// Updates the ranking with all node changes since the last update. Returns `true` if a waiting task may now fit,
    /// or may have another reason to wait. Returns `false` if the nodes only have more load than before.
    pub fn refresh(&mut self, view: &RankingInput<'_>) -> bool {
        let Some(touches) = view.nodes.touches_since(self.seen) else {
            *self = Self { used: self.used, ..Self::new(view) };
            return true;
        };
        let mut opened = false;
        for touch in touches.iter().filter(|touch| touch.properties_changed) {
            let entry = view.nodes.entry(touch.node);
            let Some(node) = &entry.node else { continue };
            self.facts[entry.position] = filter::static_failure(view.needs, node);
            opened = true;
        }
        let order = view.nodes.order();
        if touches.len() > order.len() {
            order.iter().for_each(|node| opened |= self.is_opened_by_update(view, *node));
        } else {
            touches.iter().for_each(|touch| opened |= self.is_opened_by_update(view, touch.node));
        }
        self.seen = view.nodes.seen();
        opened
    }

    fn is_opened_by_update(&mut self, view: &RankingInput<'_>, node: NodeIndex) -> bool {
        let entry = view.nodes.entry(node);
        if entry.node.is_none() {
            return false;
        }
        let was_closed = self.verdicts[entry.position].is_some();
        self.update(view, node);
        was_closed && self.verdicts[entry.position].is_none()
    }

    /// Ranks one node again after its load has changed.
    pub fn update(&mut self, view: &RankingInput<'_>, node: NodeIndex) {
        let position = view.nodes.entry(node).position;
        let (verdict, rank) = evaluate(view, node, self.facts[position]);
        let before = std::mem::replace(&mut self.verdicts[position], verdict);
        if before != verdict {
            if let Some(filter) = before {
                self.failing[filter as usize] -= 1;
            }
            if let Some(filter) = verdict {
                self.failing[filter as usize] += 1;
            }
        }
        self.ranks.set(position, rank);
    }

    /// Marks the ranking as up to date. The caller has already called `update` for each changed node.
    pub fn mark_up_to_date(&mut self, nodes: &NodeTable) {
        self.seen = nodes.seen();
    }

    /// Returns the position of the best node, or `None` if no node can run the task.
    pub fn best(&self) -> Option<usize> {
        self.ranks.best()
    }

    pub fn rank(&self, position: usize) -> Option<NodeRank> {
        self.ranks.rank(position)
    }

    /// Excludes a node from the ranking until the next call of `update` for this node, so that `best` returns another
    /// one.
    pub fn hide(&mut self, position: usize) {
        self.ranks.set(position, None);
    }

    /// Returns how many nodes can run the task.
    pub fn passing(&self) -> usize {
        let failing: u32 = self.failing.iter().sum();
        self.verdicts.len() - failing as usize
    }

    /// Returns the number of rejected nodes per filter. A node only counts for the first filter that it fails.
    pub fn failing(&self) -> impl Iterator<Item = (NodeFilter, u32)> {
        NodeFilter::ALL.into_iter().map(|filter| (filter, self.failing[filter as usize]))
    }
}

fn evaluate(
    view: &RankingInput<'_>,
    node: NodeIndex,
    facts: Option<NodeFilter>,
) -> (Option<NodeFilter>, Option<NodeRank>) {
    let entry = view.nodes.entry(node);
    let tasks_of_service = view.counts.and_then(|counts| counts.get(&node)).copied().unwrap_or_default();
    let verdict = filter::first_failure(view.needs, facts, entry, tasks_of_service);
    let rank = verdict.is_none().then(|| {
        let failures = view.failures.and_then(|failures| failures.get(&node)).copied().unwrap_or_default();
        match view.needs.packed_tasks {
            None => NodeRank::new(failures, tasks_of_service, entry.load.tasks),
            Some(packed) => {
                NodeRank::new(failures, tasks_of_service / packed, entry.free_share_with(view.needs))
            }
        }
    });
    let rank =
        rank.map(|rank| rank.with_full_disk(entry.node.as_deref().is_some_and(filter::is_nearly_full)));
    match view.affinity.zip(rank) {
        Some((affinity, _)) if !affinity.permits(node) => (Some(NodeFilter::Affinity), None),

        None => (verdict, rank),
        Some((affinity, rank)) => {
            let [preferred, implied] =
                [Preferred, Implied].map(|strength| affinity.count_unmet(node, strength));
            (None, Some(rank.with_unmet_preferences(preferred, implied)))
        }
    }
}

/// Key of a cached node ranking: the ID of the task requirements, and the index of the service. The service is `None`
/// for a ranking that all services with these requirements share.
pub type IndexKey = (usize, Option<usize>);

/// Cache of the rankings that were used most recently.
#[derive(Clone, Debug, Default)]
pub struct NodeRankings {
    kept: BTreeMap<IndexKey, NodeRanking>,
    nodes: usize,
    uses: u64,
}

impl NodeRankings {
    /// Removes a ranking from the cache or creates it, and updates it. The second value is `true` if waiting tasks may
    /// now fit. The caller must return the ranking with `put`.
    pub fn take(&mut self, key: IndexKey, view: &RankingInput<'_>) -> (NodeRanking, bool) {
        match self.kept.remove(&key) {
            Some(mut ranking) => {
                self.nodes -= ranking.verdicts.len();
                let opened = ranking.refresh(view);
                (ranking, opened)
            }
            None => (NodeRanking::new(view), true),
        }
    }

    pub fn put(&mut self, key: IndexKey, mut ranking: NodeRanking) {
        self.uses += 1;
        ranking.used = self.uses;
        self.nodes += ranking.verdicts.len();
        self.kept.insert(key, ranking);
        if self.nodes > PLACING_INDEX_ENTRIES_MAX {
            self.drop_half();
        }
    }

    /// Deletes a ranking, because its task requirements or its service no longer exist.
    pub fn forget(&mut self, needs: usize, service: Option<usize>) {
        self.nodes -= self.kept.remove(&(needs, service)).map_or(0, |ranking| ranking.verdicts.len());
    }

    /// Deletes the least recently used half of the rankings. Deleting many at once avoids sorting the rankings at each
    /// call of `put`.
    fn drop_half(&mut self) {
        let mut uses: Vec<u64> = self.kept.values().map(|ranking| ranking.used).collect();
        uses.sort_unstable();
        let kept_from = uses.get(uses.len() / 2).copied().unwrap_or_default();
        // The most recently used ranking is always kept, even if it exceeds the limit by itself.
        self.kept.retain(|_, ranking| ranking.used >= kept_from);
        self.nodes = self.kept.values().map(|ranking| ranking.verdicts.len()).sum();
    }
}
