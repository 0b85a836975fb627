//! Selects the few members with which this node exchanges its regular gossip.
//!
//! SWIM selects a random member for each message. Over mutual TLS, nearly each message would then need a handshake. The
//! partners of a node only change if one of them fails, or if a better one joins, so their connections stay open.
//!
//! The partners are the members with the lowest hash of both IDs (rendezvous hashing). They form a random graph, in which an
//! update needs O(log n) steps. The hash is symmetric, so most nodes select each other and share one connection.

use model::object::NodeId;
use model::wire::assignment::hash_words;

/// A node probes its partners in turn. One round must be shorter than the time after which an unused connection is closed.
const PARTNERS_MAX: usize = 6;
/// Separates these hashes from others that use the same function.
const PARTNER_HASH_KIND: u64 = 7;

pub(super) fn select(me: NodeId, members: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
    let mut best = Vec::with_capacity(PARTNERS_MAX + 1);
    for member in members {
        let pair = me.0 ^ member.0;
        let entry = (hash_words(PARTNER_HASH_KIND, [pair as u64, (pair >> 64) as u64]), member);
        if best.get(PARTNERS_MAX - 1).is_none_or(|worst| entry < *worst) {
            best.insert(best.partition_point(|better| *better < entry), entry);
            best.truncate(PARTNERS_MAX);
        }
    }
    best.into_iter().map(|(_, member)| member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partners(me: u128, nodes: u128) -> Vec<NodeId> {
        select(NodeId(me), (0..nodes).filter(|other| *other != me).map(NodeId))
    }

    #[test]
    fn partners_are_few_and_rarely_change() {
        assert_eq!([1, 3, 10_000].map(|nodes| partners(0, nodes).len()), [0, 2, PARTNERS_MAX]);
        let affected = (0..200).filter(|me| partners(*me, 200) != partners(*me, 201)).count();
        assert!((1..=2 * PARTNERS_MAX).contains(&affected), "a new node affects {affected} others");
    }
}
