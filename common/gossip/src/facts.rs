//! Facts that gossip distributes in addition to members: the leader, nodes that have left, and removed nodes.
//!
//! A fact has at most `GOSSIP_FACT_BYTES_MAX` bytes. Unknown facts are skipped, because a newer node may know more
//! kinds. Add new kinds at the end of `Fact`.
//!
//! Nodes accept leader hints and removals only from managers, so managers send them to every node directly. A leave
//! message spreads from node to node. Nodes accept a worker's report that another node has left only for a generation
//! in which they know that node. If the report is false, the node refutes it with its next generation
//! (`membership::react`).

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use foca::{BroadcastHandler, Invalidates};
use model::object::NodeId;
use model::time::{Monotonic, Timestamp};
use serde::{Deserialize, Serialize};

use super::digest::MemberDigest;
use super::identity::{GENERATION_MAX, GENERATION_RELAYED_MAX, GossipIdentity};
use super::packet;

/// Maximum size of one fact, a small piece of cluster information that is spread through gossip. Does not apply to
/// lists of members.
const GOSSIP_FACT_BYTES_MAX: usize = 256;
/// Maximum number of removed nodes that gossip remembers. The managers store the complete list in the cluster object.
const GOSSIP_DENIED_MAX: usize = 256;
/// Maximum number of nodes for which gossip remembers that they have left on purpose.
const GOSSIP_LEFT_MAX: usize = 1024;

/// If the known leader has not announced itself for this time, another manager that claims to lead replaces it, even
/// with a lower term. Terms restart when a cluster is rebuilt from one surviving manager.
const HINT_LIFETIME: Duration = Duration::from_secs(15);

/// The current leader, as reported by a manager. Only Raft decides who leads: the hint tells nodes which manager to
/// contact first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderHint {
    pub term: u64,
    pub node: NodeId,
    pub addr: SocketAddr,
}

/// A removed node. Other nodes reject it until its last certificate has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedNode {
    pub node: NodeId,
    pub until: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Fact {
    /// The current leader. `sequence` is higher each time the same leader announces itself again.
    Leader {
        hint: LeaderHint,
        sequence: u64,
    },
    Left {
        node: NodeId,
        generation: u64,
    },
    Denied(RemovedNode),
    /// Informs the recipient that it uses an outdated generation, because other nodes know it with this higher one.
    NewerGeneration {
        node: NodeId,
        generation: u64,
    },
    /// Digest of the sender's active members. The recipient responds with its members from the buckets that differ.
    Compare(MemberDigest),
    /// A part of the sender's member list, for a node whose list differs. The recipient does not forward it, because
    /// the other nodes already know these members.
    Members(Vec<ListedMember>),
}

/// A cluster member in a gossip member list that one node sends to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListedMember {
    pub id: GossipIdentity,
    pub incarnation: u16,
    pub active: bool,
}

impl Fact {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        packet::encode_into(&mut bytes, self);
        bytes
    }
}

/// Sender of a fact, according to its certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FactSource {
    Ourselves,
    Manager,
    #[default]
    Worker,
}

impl FactSource {
    fn is_trusted(self) -> bool {
        match self {
            FactSource::Ourselves | FactSource::Manager => true,
            FactSource::Worker => false,
        }
    }
}

/// All facts that this node knows.
#[derive(Debug, Default)]
pub(super) struct FactBook {
    pub now: Monotonic,
    pub source: FactSource,
    pub me: Option<GossipIdentity>,
    /// Node that sent the datagram which is being processed.
    pub sender: Option<NodeId>,
    leader: Option<(LeaderHint, u64)>,
    leader_heard: Monotonic,
    left: BTreeMap<NodeId, u64>,
    left_order: VecDeque<NodeId>,
    denied: BTreeMap<NodeId, Timestamp>,
    /// New facts, in the order of their arrival. `GossipMembership` processes and removes them after each call to foca.
    pub new_facts: Vec<Fact>,
    pub facts_ignored: u64,
}

impl FactBook {
    pub fn leader(&self) -> Option<LeaderHint> {
        self.leader.map(|(hint, _)| hint)
    }

    pub fn is_denied(&self, node: NodeId) -> bool {
        self.denied.contains_key(&node)
    }

    pub fn denied(&self) -> impl Iterator<Item = RemovedNode> {
        self.denied.iter().map(|(node, until)| RemovedNode { node: *node, until: *until })
    }

    /// Returns the leave message of a node, if it is still stored.
    pub fn leave_message(&self, node: NodeId) -> Option<Fact> {
        self.left.get(&node).map(|generation| Fact::Left { node, generation: *generation })
    }

    /// Returns `true` if the node has announced that it leaves, in this generation or a later one.
    pub fn has_announced_leave(&self, node: NodeId, generation: u64) -> bool {
        self.left.get(&node).is_some_and(|last| *last >= generation)
    }

    pub fn has_left(&self, id: &GossipIdentity) -> bool {
        self.has_announced_leave(id.node, id.generation)
    }

    /// Returns the encoded facts that a manager sends to other nodes: the leader and, if `removals` is `true`, one fact
    /// for each removed node.
    pub fn for_other_nodes(&self, removals: bool) -> Vec<Vec<u8>> {
        let leader = self.leader.map(|(hint, sequence)| Fact::Leader { hint, sequence });
        let denied = self.denied().filter(|_| removals).map(Fact::Denied);
        leader.into_iter().chain(denied).map(|fact| fact.encode()).collect()
    }

    /// Returns the fact with which this node announces that it is the leader. Each repetition has a higher sequence
    /// number.
    pub fn next_hint(&self, hint: LeaderHint) -> Fact {
        let sequence = match self.leader {
            Some((known, sequence)) if known.term == hint.term => sequence.saturating_add(1),
            _ => 1,
        };
        Fact::Leader { hint, sequence }
    }

    /// Processes a received fact. Returns a key if the fact is a new leave message from a trusted node. Only these
    /// messages are spread by foca, from node to node.
    pub fn learn(&mut self, bytes: &[u8]) -> Option<LeaveMessageKey> {
        let fact = match packet::take::<Fact>(bytes) {
            Ok(fact @ Fact::Members(_)) => fact,
            Ok(fact) if bytes.len() <= GOSSIP_FACT_BYTES_MAX => fact,
            Ok(_) | Err(_) => {
                self.facts_ignored += 1;
                return None;
            }
        };
        match fact {
            Fact::Leader { hint, sequence } => {
                self.learn_leader(hint, sequence);
                None
            }
            Fact::Left { node, generation } => self.learn_left(node, generation),
            Fact::Denied(denied) => {
                self.learn_denied(denied);
                None
            }
            Fact::Compare(_) => {
                self.new_facts.push(fact);
                None
            }
            Fact::Members(mut members) => {
                let generation_max = self.generation_max();
                members.retain(|member| member.id.generation <= generation_max);
                self.new_facts.push(Fact::Members(members));
                None
            }
            Fact::NewerGeneration { generation, .. } => {
                if generation < self.generation_max() {
                    self.new_facts.push(fact)
                } else {
                    self.facts_ignored += 1
                }
                None
            }
        }
    }

    /// Returns the highest generation that the sender of the current datagram can report about other nodes.
    pub fn generation_max(&self) -> u64 {
        if self.source.is_trusted() { GENERATION_MAX } else { GENERATION_RELAYED_MAX }
    }

    fn learn_leader(&mut self, hint: LeaderHint, sequence: u64) {
        if !self.source.is_trusted() {
            self.facts_ignored += 1;
            return;
        }
        if let Some((known, known_sequence)) = self.leader {
            let newer = (hint.term, sequence) > (known.term, known_sequence);
            let replaces = hint.term != known.term
                && self.sender == Some(hint.node)
                && self.now.since(self.leader_heard) >= HINT_LIFETIME;
            if !newer && !replaces {
                return;
            }
        }
        let changed = self.leader() != Some(hint);
        self.leader = Some((hint, sequence));
        self.leader_heard = self.now;
        if changed {
            self.new_facts.push(Fact::Leader { hint, sequence });
        }
    }

    fn learn_left(&mut self, node: NodeId, generation: u64) -> Option<LeaveMessageKey> {
        if !self.source.is_trusted() {
            if !self.has_announced_leave(node, generation) {
                // A leave message from a worker can be false. `GossipMembership::check_goodbye` checks it, and only
                // spreads it to other nodes if it is plausible.
                self.new_facts.push(Fact::Left { node, generation });
            }
            return None;
        }
        match self.left.get_mut(&node) {
            Some(known) if *known >= generation => return None,
            Some(known) => *known = generation,
            None => {
                self.left.insert(node, generation);
                self.left_order.push_back(node);
                if self.left.len() > GOSSIP_LEFT_MAX
                    && let Some(oldest) = self.left_order.pop_front()
                {
                    self.left.remove(&oldest);
                }
            }
        }
        self.new_facts.push(Fact::Left { node, generation });
        Some(LeaveMessageKey(node))
    }

    fn learn_denied(&mut self, denied: RemovedNode) {
        if !self.source.is_trusted() {
            self.facts_ignored += 1;
            return;
        }
        if self.denied.get(&denied.node).is_some_and(|until| *until >= denied.until) {
            return;
        }
        self.denied.insert(denied.node, denied.until);
        self.new_facts.push(Fact::Denied(denied));
        if self.denied.len() > GOSSIP_DENIED_MAX {
            let soonest = self.denied.iter().min_by_key(|(_, until)| **until).map(|(node, _)| *node);
            soonest.map(|node| self.denied.remove(&node));
        }
    }
}

/// Key of a queued leave message: the node that has left. A newer message replaces an older one of the same node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaveMessageKey(NodeId);

impl Invalidates for LeaveMessageKey {
    fn invalidates(&self, other: &Self) -> bool {
        self == other
    }
}

/// The facts, shared by foca and `GossipMembership`. A lock is necessary, because foca owns its broadcast handler and
/// gives no access to it.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedFactBook(Arc<Mutex<FactBook>>);

impl SharedFactBook {
    pub fn open(&self) -> MutexGuard<'_, FactBook> {
        self.0.lock().expect("lock holders do not panic")
    }
}

impl BroadcastHandler<GossipIdentity> for SharedFactBook {
    type Key = LeaveMessageKey;
    type Error = Infallible;

    fn receive_item(
        &mut self,
        data: &[u8],
        _sender: Option<&GossipIdentity>,
    ) -> Result<Option<LeaveMessageKey>, Infallible> {
        Ok(self.open().learn(data))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn hint(term: u64, node: u128) -> LeaderHint {
        LeaderHint { term, node: NodeId(node), addr: "10.0.0.1:2377".parse().unwrap() }
    }

    fn leader(term: u64, node: u128, sequence: u64) -> Vec<u8> {
        Fact::Leader { hint: hint(term, node), sequence }.encode()
    }

    fn denied(node: u128, until: u64) -> Vec<u8> {
        Fact::Denied(RemovedNode { node: NodeId(node), until: Timestamp(until) }).encode()
    }

    #[test]
    fn higher_term_replaces_leader_and_repeated_hint_is_ignored() {
        let mut book = FactBook { source: FactSource::Manager, ..FactBook::default() };
        #[rustfmt::skip]
        let steps = [ // seconds, term, node, sequence, expected leader, total number of new facts
            ( 0, 3, 1, 1, (3, 1), 1),
            ( 0, 3, 1, 1, (3, 1), 1),
            ( 1, 3, 1, 2, (3, 1), 1),
            ( 1, 2, 9, 9, (3, 1), 1),
            ( 2, 4, 2, 1, (4, 2), 2),
            ( 3, 3, 1, 3, (4, 2), 2),
            (16, 3, 1, 4, (4, 2), 2), // the known leader has sent a hint recently
            (17, 1, 5, 1, (1, 5), 3), // no hint for 15 s: the terms of a rebuilt cluster start again
            (40, 1, 5, 1, (1, 5), 3), // the same term and sequence again
        ];
        for (seconds, term, node, sequence, known, new_facts) in steps {
            book.now = Monotonic(Duration::from_secs(seconds));
            book.sender = Some(NodeId(node));
            let spreads = book.learn(&leader(term, node, sequence)).is_some();
            assert!(!spreads, "managers send the leader to every node themselves");
            assert_eq!(book.leader(), Some(hint(known.0, known.1)), "{seconds} s, term {term}");
            assert_eq!(book.new_facts.len(), new_facts, "{seconds} s, term {term}");
        }
    }

    #[test]
    fn privileged_facts_of_workers_are_ignored() {
        for (source, is_believed) in
            [(FactSource::Worker, false), (FactSource::Manager, true), (FactSource::Ourselves, true)]
        {
            let mut book = FactBook { source, ..FactBook::default() };
            assert_eq!(book.learn(&denied(7, 5)), None, "managers send removals to every node themselves");
            assert_eq!(book.is_denied(NodeId(7)), is_believed, "{source:?}");
            book.learn(&leader(u64::MAX, 7, 1));
            assert_eq!(book.leader().is_some(), is_believed, "{source:?}");
            let outlived = Fact::NewerGeneration { node: NodeId(1), generation: GENERATION_RELAYED_MAX };
            book.new_facts.clear();
            book.learn(&outlived.encode());
            assert_eq!(book.new_facts.contains(&outlived), is_believed, "{source:?}");
        }
    }

    #[test]
    fn leave_message_applies_to_its_generation_and_earlier_ones() {
        let mut book = FactBook { source: FactSource::Manager, ..FactBook::default() };
        let left = |generation| Fact::Left { node: NodeId(1), generation }.encode();
        assert!(book.learn(&left(5)).is_some());
        assert!(book.learn(&left(5)).is_none());
        assert!(book.learn(&left(4)).is_none());
        let life =
            |generation| GossipIdentity::new(NodeId(1), "10.0.0.1:1".parse().unwrap(), generation, false);
        assert_eq!([4, 5, 6].map(|generation| book.has_left(&life(generation))), [true, true, false]);
    }

    #[test]
    fn the_book_is_bounded() {
        let mut book = FactBook { source: FactSource::Manager, ..Default::default() };
        for node in 0..3_000 {
            book.learn(&denied(node, 1_000 + node as u64));
            book.learn(&Fact::Left { node: NodeId(node), generation: 1 }.encode());
        }
        assert_eq!(
            (book.denied.len(), book.left.len(), book.left_order.len()),
            (GOSSIP_DENIED_MAX, GOSSIP_LEFT_MAX, GOSSIP_LEFT_MAX)
        );
        assert!(
            book.is_denied(NodeId(2_999)) && !book.is_denied(NodeId(0)),
            "removals that expire late are kept"
        );
    }

    #[test]
    fn facts_are_small() {
        let addr = "[2001:db8:1:2:3:4:5:6]:65535".parse().unwrap();
        let node = NodeId(u128::MAX);
        let hint = LeaderHint { term: u64::MAX, node, addr };
        let id = GossipIdentity::new(node, addr, u64::MAX, true);
        let digest = MemberDigest::of([id].iter());
        for fact in [
            Fact::Leader { hint, sequence: u64::MAX },
            Fact::Left { node, generation: u64::MAX },
            Fact::Compare(digest),
        ] {
            assert!(fact.encode().len() <= GOSSIP_FACT_BYTES_MAX, "{fact:?}");
        }
    }

    proptest! {
        #[test]
        fn unknown_facts_are_ignored_without_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let mut book = FactBook::default();
            let key = book.learn(&bytes);
            prop_assert!(book.facts_ignored == 1 || key.is_some() || !book.new_facts.is_empty());
        }
    }
}
