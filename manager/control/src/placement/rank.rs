//! Ranks nodes for a task, and finds the best of many nodes.

/// Rank of a node for a task. Lower is better, and the first field that differs decides: a nearly full disk, recent failures, unmet
/// preferences, tasks of the service, unmet implied preferences, and the load. The load is the number of all tasks, or
/// the free share for bin packing. If several nodes have the best rank, `Tournament` selects the one with the lowest ID.
///
/// The fields are packed into one number of 1, 7, 6, 22, 6 and 22 bits, because the placement spends most of its time
/// comparing ranks. Larger values are capped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeRank(u64);

/// Number of recent failures of a service on a node at which the scheduler starts to prefer other nodes. Fewer failures
/// are ignored.
pub const FAILURES_THAT_COUNT: usize = 5;

/// Width in bits of one field of a `NodeRank`, including the preference bits that precede the field.
const BITS: u32 = 28;
const FIELD_BITS: u32 = 22;
const FIELD_MAX: u32 = (1 << FIELD_BITS) - 1;
const PREFERENCES_MAX: usize = (1 << (BITS - FIELD_BITS)) - 1;
/// Maximum number of failures in a rank. It is below the limit of 7 bits, so that no rank equals `NONE`.
const FAILURES_MAX: usize = 126;

impl NodeRank {
    /// Rank of a node that cannot run the task, worse than all others.
    const NONE: Self = Self(u64::MAX);

    pub fn new(recent_failures: usize, tasks_of_service: u32, load: u32) -> Self {
        let failures =
            if recent_failures < FAILURES_THAT_COUNT { 0 } else { recent_failures.min(FAILURES_MAX) };
        let field = |tasks: u32| u64::from(tasks.min(FIELD_MAX));
        Self((failures as u64) << (2 * BITS) | field(tasks_of_service) << BITS | field(load))
    }

    pub fn with_full_disk(self, is_nearly_full: bool) -> Self {
        Self(self.0 | u64::from(is_nearly_full) << 63)
    }

    pub fn has_full_disk(self) -> bool {
        self.0 >> 63 == 1
    }

    pub fn with_unmet_preferences(self, preferred: usize, implied: usize) -> Self {
        let field = |unmet: usize| (unmet.min(PREFERENCES_MAX) as u64) << FIELD_BITS;
        Self(self.0 | field(preferred) << BITS | field(implied))
    }
}

/// Finds the best of a fixed number of ranks. An entry can also have no rank. Changing one entry costs O(log n).
#[derive(Clone, Debug, Default)]
pub struct Tournament {
    /// Binary tree in an array: entry n contains the better rank of the entries 2n and 2n + 1. The leaves are the
    /// second half.
    ranks: Vec<NodeRank>,
}

impl Tournament {
    pub fn new(ranks: impl ExactSizeIterator<Item = Option<NodeRank>>) -> Self {
        let leaves = ranks.len().next_power_of_two();
        let mut all = vec![NodeRank::NONE; 2 * leaves];
        all[leaves..].iter_mut().zip(ranks).for_each(|(leaf, rank)| *leaf = rank.unwrap_or(NodeRank::NONE));
        for at in (1..leaves).rev() {
            all[at] = all[2 * at].min(all[2 * at + 1]);
        }
        Self { ranks: all }
    }

    /// Returns the position of the best rank. If several ranks are equal, returns the first of them.
    pub fn best(&self) -> Option<usize> {
        let leaves = self.ranks.len() / 2;
        let best = *self.ranks.get(1)?;
        if best == NodeRank::NONE {
            return None;
        }
        let mut at = 1;
        while at < leaves {
            at = if self.ranks[2 * at] == best { 2 * at } else { 2 * at + 1 };
        }
        Some(at - leaves)
    }

    pub fn rank(&self, place: usize) -> Option<NodeRank> {
        Some(self.ranks[self.ranks.len() / 2 + place]).filter(|rank| *rank != NodeRank::NONE)
    }

    pub fn set(&mut self, place: usize, rank: Option<NodeRank>) {
        let mut at = self.ranks.len() / 2 + place;
        self.ranks[at] = rank.unwrap_or(NodeRank::NONE);
        while at > 1 {
            at /= 2;
            let winner = self.ranks[2 * at].min(self.ranks[2 * at + 1]);
            if self.ranks[at] == winner {
                return;
            }
            self.ranks[at] = winner;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_first_field_that_differs_decides() {
        #[rustfmt::skip]
        let better_first = [ // (recent failures, tasks of the service, all tasks) of the better and of the worse node
            ((0, 0, 0),         (0, 0, 1)),
            ((0, 0, 9),         (0, 1, 0)),
            ((0, 9, 9),         (5, 0, 0)),
            ((5, 9, 9),         (6, 0, 0)),
            ((0, 0, u32::MAX),  (0, 1, 0)),
            ((0, u32::MAX, 0),  (5, 0, 0)),
        ];
        for (better, worse) in better_first {
            let rank = |(failures, service, total)| NodeRank::new(failures, service, total);
            assert!(rank(better) < rank(worse), "{better:?} before {worse:?}");
        }
        assert_eq!(NodeRank::new(4, 1, 1), NodeRank::new(0, 1, 1), "a few failures do not count");
        assert!(NodeRank::new(usize::MAX, u32::MAX, u32::MAX) < NodeRank::NONE);
    }

    proptest! {
        #[test]
        fn the_best_is_the_first_of_the_smallest(
            start in prop::collection::vec(prop::option::of(0u32..4), 0..40),
            changes in prop::collection::vec((any::<prop::sample::Index>(), prop::option::of(0u32..4)), 0..40),
        ) {
            let rank = |tasks: &Option<u32>| tasks.map(|tasks| NodeRank::new(0, 0, tasks));
            let mut plain = start;
            let mut tournament = Tournament::new(plain.iter().map(rank));
            for (place, tasks) in changes {
                let best = plain.iter().enumerate().filter_map(|(at, tasks)| Some((((*tasks)?), at))).min();
                prop_assert_eq!(tournament.best(), best.map(|(_, at)| at));
                if !plain.is_empty() {
                    let place = place.index(plain.len());
                    plain[place] = tasks;
                    tournament.set(place, rank(&tasks));
                    prop_assert_eq!(tournament.rank(place), rank(&tasks));
                }
            }
        }
    }
}
