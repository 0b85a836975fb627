//! Detects members that have lost entries which they acknowledged, for example because a disk was restored from a
//! backup.
//!
//! Such a member must not vote: it could elect a leader without committed entries. A leader therefore stores the last
//! entry that each member has acknowledged, and sends its index with every message. A member without this entry stops.
//! Then the leader assigns a new Raft ID to its node, under which the node starts again without data (`control::roles::steps`).
//!
//! If the leader fails before a member is restored from an older copy, the loss is not detected. This is safe: the next
//! leader has committed an entry without this member, so a majority of the other members has all earlier entries.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use tracing::warn;

/// Index of the newest log entry that a member has acknowledged, and the term of the leader that received the
/// acknowledgement. Used to detect members that have lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AcknowledgedEntry {
    pub term: u64,
    pub index: u64,
}

impl AcknowledgedEntry {
    /// Returns `true` if a member has lost this entry. `term` is the term of the member's last vote, and `last` is the
    /// index of the last entry in its log.
    pub fn is_lost(self, term: u64, last: Option<u64>) -> bool {
        match term.cmp(&self.term) {
            // The member's last vote is older than the leader that wrote the entry. A member votes for a leader before
            // it stores that leader's entries, so the member has lost both the vote and the entry.
            Ordering::Less => true,
            Ordering::Equal => last < Some(self.index),
            // The member has voted in a later term. The leader of that term may have replaced the entry, so a missing
            // entry does not prove a loss.
            Ordering::Greater => false,
        }
    }
}

/// The last acknowledged entry of each other member, by Raft ID.
#[derive(Default)]
pub struct Acknowledgements(Mutex<BTreeMap<u64, MemberAcknowledgement>>);

#[derive(Clone, Copy)]
struct MemberAcknowledgement {
    acknowledged: AcknowledgedEntry,
    is_lost: bool,
}

impl Acknowledgements {
    pub fn note(&self, member: u64, acknowledged: AcknowledgedEntry) {
        let mut members = self.0.lock().expect("no holder panics");
        let entry = members.entry(member).or_insert(MemberAcknowledgement { acknowledged, is_lost: false });
        entry.acknowledged = entry.acknowledged.max(acknowledged);
    }

    pub fn of(&self, member: u64) -> Option<AcknowledgedEntry> {
        self.0.lock().expect("no holder panics").get(&member).map(|entry| entry.acknowledged)
    }

    /// Records that a member has reported the loss of its acknowledged entries.
    pub fn note_lost(&self, member: u64) {
        let mut members = self.0.lock().expect("no holder panics");
        if let Some(entry) = members.get_mut(&member)
            && !std::mem::replace(&mut entry.is_lost, true)
        {
            let AcknowledgedEntry { term, index } = entry.acknowledged;
            warn!(raft.id = member, term, index, "manager has lost entries that it acknowledged");
        }
    }

    pub fn is_lost(&self, member: u64) -> bool {
        self.0.lock().expect("no holder panics").get(&member).is_some_and(|entry| entry.is_lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_leader_may_shorten_a_log() {
        let acknowledged = AcknowledgedEntry { term: 5, index: 80 };
        #[rustfmt::skip]
        let cases = [ // term of the vote, last entry, is lost
            (5, Some(80), false),
            (5, Some(95), false),
            (5, Some(79), true),
            (5, None,     true),
            (4, Some(80), true),  // the vote for the leader is lost, too
            (0, None,     true),
            (6, Some(70), false),
        ];
        for (term, last, is_lost) in cases {
            assert_eq!(acknowledged.is_lost(term, last), is_lost, "{term} {last:?}");
        }
    }

    #[test]
    fn the_newest_acknowledgement_counts() {
        let acknowledgements = Acknowledgements::default();
        for (term, index) in [(1, 9), (2, 7), (2, 5), (1, 10)] {
            acknowledgements.note(3, AcknowledgedEntry { term, index });
        }
        assert_eq!(acknowledgements.of(3), Some(AcknowledgedEntry { term: 2, index: 7 }));
        assert_eq!(acknowledgements.of(4), None);
    }
}
