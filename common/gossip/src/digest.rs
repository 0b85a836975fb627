//! Digests for comparing member lists without sending them: one checksum for each bucket of nodes.
//!
//! An update is sent only a limited number of times. In a large cluster, some nodes therefore miss updates, and a new
//! node has missed all of them. A node that receives a digest responds with its members from all buckets with a
//! different checksum.

use model::object::NodeId;
use serde::{Deserialize, Serialize};

use super::identity::GossipIdentity;

const BUCKETS: usize = 32;

/// Digest of a member list. Nodes are divided into buckets by their IDs, and the digest contains one checksum for the
/// active members in each bucket. Equal lists have equal digests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberDigest([u32; BUCKETS]);

/// A set of the buckets of a `MemberDigest`, as one bit for each bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DigestBuckets(u32);

impl MemberDigest {
    pub fn of<'a>(active: impl Iterator<Item = &'a GossipIdentity>) -> Self {
        let mut digest = Self::default();
        for id in active {
            let sum = &mut digest.0[bucket(id.node)];
            *sum = sum.wrapping_add(mix(id));
        }
        digest
    }

    pub fn differing(&self, other: &Self) -> DigestBuckets {
        let pairs = self.0.iter().zip(&other.0).enumerate();
        DigestBuckets(
            pairs.filter(|(_, (mine, theirs))| mine != theirs).fold(0, |set, (index, _)| set | 1 << index),
        )
    }
}

impl DigestBuckets {
    pub fn contains(self, node: NodeId) -> bool {
        self.0 & 1 << bucket(node) != 0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns at most `most` of the buckets, starting at bucket `from`. With a random `from`, repeated comparisons
    /// cover all buckets.
    pub fn some(self, most: usize, from: u32) -> Self {
        let order = (0..BUCKETS as u32).map(|step| 1 << (from.wrapping_add(step) % BUCKETS as u32));
        Self(order.filter(|bit| self.0 & bit != 0).take(most).sum())
    }
}

/// Returns the bucket of a node. Node IDs are random, so all of their bits are evenly distributed.
fn bucket(node: NodeId) -> usize {
    (node.0 % BUCKETS as u128) as usize
}

fn mix(id: &GossipIdentity) -> u32 {
    let folded = (id.node.0 >> 64) as u64 ^ (id.node.0 as u64).rotate_left(17);
    let mixed =
        (folded ^ id.generation.wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_mul(0xd6e8_feb8_6659_fd93);
    (mixed >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn id(node: u128, generation: u64) -> GossipIdentity {
        GossipIdentity::new(NodeId(node), "10.0.0.1:2377".parse().unwrap(), generation, false)
    }

    proptest! {
        #[test]
        fn digests_differ_only_in_the_bucket_of_a_missing_member(
            nodes in prop::collection::btree_set(any::<u128>(), 1..60),
            missing: prop::sample::Index,
        ) {
            let all: Vec<_> = nodes.iter().map(|node| id(*node, 5)).collect();
            let backwards: Vec<_> = all.iter().rev().copied().collect();
            prop_assert!(MemberDigest::of(all.iter()).differing(&MemberDigest::of(backwards.iter())).is_empty());

            let gone = missing.get(&all).node;
            let fewer = MemberDigest::of(all.iter().filter(|id| id.node != gone));
            let differing = MemberDigest::of(all.iter()).differing(&fewer);
            prop_assert!(differing.contains(gone));
            prop_assert_eq!(differing.0.count_ones(), 1);

            let renewed = MemberDigest::of(all.iter().map(|member| if member.node == gone { id(gone.0, 6) } else { *member }).collect::<Vec<_>>().iter());
            prop_assert!(MemberDigest::of(all.iter()).differing(&renewed).contains(gone));
        }

        #[test]
        fn some_of_the_buckets_are_that_many_of_them(set: u32, most in 0usize..40, from: u32) {
            let some = DigestBuckets(set).some(most, from);
            prop_assert_eq!(some.0 & !set, 0);
            prop_assert_eq!(some.0.count_ones(), set.count_ones().min(most as u32));
        }
    }
}
