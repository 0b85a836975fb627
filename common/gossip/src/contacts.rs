//! Selects the nodes to contact: to find the cluster, to reach nodes that are down, and to compare member lists.

use std::collections::BTreeMap;
use std::time::Duration;

use model::limits::GOSSIP_CONTACTS_MAX;
use model::member_state::MemberState;
use model::object::NodeId;
use model::time::Monotonic;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use transport::Peer;

use super::identity::GossipIdentity;
use super::roster::{GossipNode, Roster};

/// A node that has been down for longer than this time is only considered in about every third call of
/// `pick_merge_target`.
const LONG_DOWN: Duration = Duration::from_secs(300);
/// Approximate number of attempts of the whole cluster to contact failed nodes, in each `GossipPreset::merge_period`. Each
/// attempt costs a handshake, and a node that returns also contacts the cluster itself.
const CALLERS_WANTED: usize = 8;

/// The nodes that this node can contact to find the cluster.
#[derive(Debug)]
pub(super) struct Contacts {
    me: NodeId,
    /// Managers that were configured or have proved their role with a certificate. Managers that fail are kept, so that
    /// this node can find the cluster through them after an outage or a network partition.
    known: BTreeMap<NodeId, Peer>,
    /// Other nodes, through which this node can find the cluster if all managers have new addresses.
    others: Vec<Peer>,
    turn: usize,
}

impl Contacts {
    pub fn new(me: NodeId, first: impl IntoIterator<Item = Peer>) -> Self {
        let mut contacts = Self { me, known: BTreeMap::new(), others: Vec::new(), turn: 0 };
        first.into_iter().for_each(|peer| contacts.learn(peer));
        contacts
    }

    pub fn learn(&mut self, peer: Peer) {
        let room = self.known.len() < GOSSIP_CONTACTS_MAX || self.known.contains_key(&peer.node);
        if peer.node != self.me && room {
            self.known.insert(peer.node, peer);
        }
    }

    /// Replaces the nodes that are contacted in addition to managers.
    pub fn set_others(&mut self, peers: impl IntoIterator<Item = Peer>) {
        let is_new = |peer: &Peer| peer.node != self.me && !self.known.contains_key(&peer.node);
        self.others = peers.into_iter().filter(is_new).take(GOSSIP_CONTACTS_MAX).collect();
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.known.contains_key(&node)
    }

    pub fn remove(&mut self, node: NodeId) {
        self.known.remove(&node);
        self.others.retain(|peer| peer.node != node);
    }

    /// Returns the next node to contact while this node is not connected to the cluster. Alternates between the
    /// contacts and random nodes from the member list.
    pub fn pick_join_target(&mut self, roster: &Roster, rng: &mut StdRng) -> Option<GossipIdentity> {
        self.turn += 1;
        let mut member = || roster.all().map(|member| member.id).choose(&mut *rng);
        let contacts = self.known.len() + self.others.len();
        let contact = self.known.values().chain(&self.others).nth((self.turn / 2) % contacts.max(1));
        let contact = contact.map(|peer| self.latest(*peer, roster));
        match self.turn % 2 {
            0 => member().or(contact),
            _ => contact.or_else(member),
        }
    }

    /// Returns a node to contact that is not an active member, usually because it is down, so that both sides of a
    /// healed partition find each other. In a large cluster, the result is often `None`: many nodes call this function,
    /// and only a few of them have to contact failed nodes.
    pub fn pick_merge_target(
        &mut self,
        roster: &Roster,
        now: Monotonic,
        rng: &mut StdRng,
    ) -> Option<GossipIdentity> {
        // Each node in `others` is contacted only once, because it may no longer exist. If it returns later, it
        // contacts the cluster itself.
        while let Some(other) = self.others.pop() {
            if !roster.is_active(other.node) {
                return Some(self.latest(other, roster));
            }
        }
        self.turn += 1;
        let patient_turn = self.turn.is_multiple_of(3);
        let worth_a_call = |member: &GossipNode| {
            let recently = now.since(member.since) < LONG_DOWN;
            member.state == MemberState::Down && (recently || patient_turn)
        };
        if fraction(rng) * roster.active().count() as f64 >= CALLERS_WANTED as f64 {
            return None;
        }
        let absent = self.absent(roster).filter(|_| patient_turn).map(|peer| self.latest(peer, roster));
        let down = roster.all().filter(|member| worth_a_call(member)).map(|member| member.id);
        down.chain(absent).choose(rng)
    }

    /// Returns `true` if there are nodes that `pick_merge_target` can select. A single call can still return `None`.
    pub fn has_missing_nodes(&self, roster: &Roster) -> bool {
        roster.all().any(|member| member.state == MemberState::Down)
            || self.absent(roster).next().is_some()
            || self.others.iter().any(|other| !roster.is_active(other.node))
    }

    fn absent<'a>(&'a self, roster: &'a Roster) -> impl Iterator<Item = Peer> + 'a {
        self.known.values().copied().filter(|peer| !roster.is_active(peer.node))
    }

    /// Returns the identity with which to contact a node. If the node is in the member list, uses its address from
    /// there, which is the latest one.
    fn latest(&self, peer: Peer, roster: &Roster) -> GossipIdentity {
        roster.get(peer.node).map_or(GossipIdentity::of_peer(peer), |member| member.id)
    }
}

/// Returns a random number, evenly distributed in `[0, 1)`.
pub(super) fn fraction(rng: &mut StdRng) -> f64 {
    use rand::RngExt;
    rng.random::<f64>()
}
