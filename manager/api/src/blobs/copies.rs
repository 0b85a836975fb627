//! Decides whether a blob has enough copies. Pure.

use model::object::NodeId;
use model::object::project_blobs::BlobDigest;

use crate::host::BlobCopies;

impl BlobCopies {
    /// Returns `true` if more than half of the voters store the blob.
    pub fn has_majority(&self, digest: &BlobDigest) -> bool {
        2 * self.voters.iter().filter(|voter| self.has(**voter, digest)).count() > self.voters.len()
    }

    /// Returns `true` if `node` stores a blob that no other manager stores for which `remains` is true.
    pub(super) fn has_last_copy(&self, node: NodeId, remains: impl Fn(NodeId) -> bool) -> bool {
        let others = || self.stored.keys().filter(|other| **other != node && remains(**other));
        let mut own = self.stored.get(&node).into_iter().flatten();
        own.any(|digest| !others().any(|other| self.has(*other, digest)))
    }

    fn has(&self, node: NodeId, digest: &BlobDigest) -> bool {
        self.stored.get(&node).is_some_and(|stored| stored.contains(digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_form_a_majority_and_only_remaining_managers_replace_a_copy() {
        const LEAVING: NodeId = NodeId(9);
        #[rustfmt::skip]
        let cases: [(&[u128], &[u128], bool, bool); 7] = [ // voters, nodes with the blob, majority, node 1 has the last copy
            (&[1],       &[1],    true,  true),
            (&[1],       &[1, 2], true,  false),
            (&[1, 2],    &[1],    false, true),
            (&[1, 2, 3], &[2, 3], true,  false),
            (&[1, 2, 3], &[1, 4], false, false),
            (&[1, 2, 9], &[1, 9], true,  true),
            (&[],        &[],     false, false),
        ];
        for (voters, holders, majority, is_last) in cases {
            let copies = BlobCopies {
                voters: voters.iter().copied().map(NodeId).collect(),
                stored: holders.iter().map(|node| (NodeId(*node), [[7; 32]].into())).collect(),
            };
            let found =
                (copies.has_majority(&[7; 32]), copies.has_last_copy(NodeId(1), |node| node != LEAVING));
            assert_eq!(found, (majority, is_last), "{voters:?} {holders:?}");
        }
    }
}
