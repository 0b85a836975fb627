//! List of all other members, and the changes to this list.
//!
//! Foca only distinguishes active members from members that are down. This list also contains when a member last
//! changed its state, whether it left on purpose, and whether an active member is new or has returned.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use model::member_state::MemberState;
use model::object::NodeId;
use model::time::Monotonic;

use super::facts::{LeaderHint, RemovedNode};
use super::identity::GossipIdentity;
use super::partners;

/// Another node, as seen by this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipNode {
    pub id: GossipIdentity,
    pub state: MemberState,
    /// Time at which the member became active, was declared down, or was recorded as left, by the clock of this node.
    pub since: Monotonic,
}

/// A change that gossip reports. `Down` can be followed by `Left` if the leave message was delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipEvent {
    /// A node that was not known before is active.
    Up(GossipNode),
    /// A node that was down or had left is active again.
    Rejoined(GossipNode),
    /// An active node has a new generation, address or role.
    Changed {
        member: GossipNode,
        before: GossipIdentity,
    },
    /// An active node has not responded to another node. It can still refute the suspicion.
    Suspected(GossipNode),
    Down(GossipNode),
    Left(GossipNode),
    /// A node is no longer in the member list, because it failed or left long ago, or was removed from the cluster.
    Forgotten(NodeId),
    LeaderHint(LeaderHint),
    Denied(RemovedNode),
    /// This node has a new generation, which must be written to disk before the next start.
    GenerationChanged {
        generation: u64,
    },
}

#[derive(Debug, Default)]
pub(super) struct Roster {
    members: BTreeMap<NodeId, GossipNode>,
    suspects: BTreeSet<NodeId>,
    /// `None` if the active members have changed since the partners were selected.
    partners: Option<Vec<NodeId>>,
    /// Members whose entries have changed. `GossipMembership::next_touched` returns and removes them.
    pub touched: BTreeSet<NodeId>,
    pub events: VecDeque<GossipEvent>,
    /// Total number of suspicions, over all members.
    pub suspicions: u64,
}

impl Roster {
    pub fn get(&self, node: NodeId) -> Option<&GossipNode> {
        self.members.get(&node)
    }

    pub fn all(&self) -> impl Iterator<Item = &GossipNode> + Clone {
        self.members.values()
    }

    pub fn after(&self, node: NodeId) -> impl Iterator<Item = &GossipNode> {
        use std::ops::Bound::{Excluded, Unbounded};
        self.members.range((Excluded(node), Unbounded)).map(|(_, member)| member)
    }

    pub fn active(&self) -> impl Iterator<Item = &GossipNode> + Clone {
        self.all().filter(|member| member.state.is_active())
    }

    pub fn is_active(&self, node: NodeId) -> bool {
        self.get(node).is_some_and(|member| member.state.is_active())
    }

    /// Returns the active members in the order of IDs, beginning after `me`.
    pub fn ring(&self, me: NodeId) -> impl Iterator<Item = GossipIdentity> {
        let around = self.all().take_while(move |member| member.id.node < me);
        self.after(me).chain(around).filter(|member| member.state.is_active()).map(|member| member.id)
    }

    /// Returns the partners of `me`. They include its watched node, so that every member is the partner of some node.
    pub fn partners(&mut self, me: NodeId) -> Vec<GossipIdentity> {
        if self.partners.is_none() {
            let mut ring = self.ring(me).map(|id| id.node);
            let watched = ring.next();
            let selected = watched.into_iter().chain(partners::select(me, ring)).collect();
            self.partners = Some(selected);
        }
        self.partners.iter().flatten().filter_map(|node| Some(self.get(*node)?.id)).collect()
    }

    pub fn suspects(&self) -> impl Iterator<Item = GossipIdentity> {
        self.suspects.iter().filter_map(|node| Some(self.get(*node)?.id))
    }

    pub fn up(&mut self, id: GossipIdentity, now: Monotonic) {
        self.partners = None;
        self.touched.insert(id.node);
        let member = GossipNode { id, state: MemberState::Alive, since: now };
        let event = match self.members.insert(id.node, member) {
            None => GossipEvent::Up(member),
            Some(_) => GossipEvent::Rejoined(member),
        };
        self.events.push_back(event);
    }

    /// Records the new generation, address and role of a known node. Does not change whether the node is active.
    pub fn replace(&mut self, id: GossipIdentity) {
        let Some(member) = self.members.get_mut(&id.node) else { return };
        self.touched.insert(id.node);
        let before = std::mem::replace(&mut member.id, id);
        if member.state.is_active() {
            self.events.push_back(GossipEvent::Changed { member: *member, before });
        }
    }

    pub fn down(&mut self, id: GossipIdentity, now: Monotonic) {
        self.end(id.node, id.generation, MemberState::Down, now);
    }

    /// Records that the node has left in this generation. Returns `true` if the node was active until now.
    pub fn left(&mut self, node: NodeId, generation: u64, now: Monotonic) -> bool {
        let was_active = self.is_active(node);
        self.end(node, generation, MemberState::Left, now) && was_active
    }

    fn end(&mut self, node: NodeId, generation: u64, state: MemberState, now: Monotonic) -> bool {
        self.suspects.remove(&node);
        let Some(member) = self.members.get_mut(&node) else { return false };
        // Ignores outdated and repeated changes. `Left` replaces `Down`, but not the other way round.
        if member.id.generation > generation || member.state >= state {
            return false;
        }
        self.touched.insert(node);
        self.partners = None;
        member.state = state;
        member.since = now;
        let member = *member;
        self.events.push_back(match state {
            MemberState::Left => GossipEvent::Left(member),
            MemberState::Alive | MemberState::Suspect | MemberState::Down => GossipEvent::Down(member),
        });
        true
    }

    /// Replaces the set of suspected members. The end of a suspicion changes the member's state but creates no event,
    /// because nothing has to react to it.
    pub fn suspect(&mut self, suspects: BTreeSet<NodeId>) {
        for node in self.suspects.symmetric_difference(&suspects) {
            if let Some(member) = self.members.get_mut(node)
                && member.state.is_active()
            {
                self.touched.insert(*node);
                if suspects.contains(node) {
                    self.suspicions += 1;
                    member.state = MemberState::Suspect;
                    self.events.push_back(GossipEvent::Suspected(*member));
                } else {
                    member.state = MemberState::Alive;
                }
            }
        }
        self.suspects = suspects;
    }

    pub fn forget(&mut self, id: &GossipIdentity) {
        if let Entry::Occupied(entry) = self.members.entry(id.node)
            && entry.get().id.generation == id.generation
            && !entry.get().state.is_active()
        {
            entry.remove();
            self.touched.insert(id.node);
            self.events.push_back(GossipEvent::Forgotten(id.node));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn id(generation: u64) -> GossipIdentity {
        GossipIdentity::new(NodeId(1), "10.0.0.1:2377".parse().unwrap(), generation, false)
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn member(generation: u64, state: MemberState, seconds: u64) -> GossipNode {
        GossipNode { id: id(generation), state, since: at(seconds) }
    }

    #[test]
    fn each_change_is_reported_once_and_in_order() {
        use MemberState::*;
        let mut roster = Roster::default();
        roster.up(id(1), at(1));
        roster.suspect([NodeId(1)].into());
        assert_eq!(roster.get(NodeId(1)), Some(&member(1, Suspect, 1)));
        roster.down(id(1), at(2));
        roster.down(id(1), at(3));
        assert!(
            !roster.left(NodeId(1), 1, at(4)),
            "the node was already down, so foca does not need an update"
        );
        roster.left(NodeId(1), 1, at(5));
        roster.down(id(1), at(6));
        roster.replace(id(2));
        roster.up(id(2), at(7));
        roster.left(NodeId(1), 1, at(8));
        roster.replace(id(3));
        roster.forget(&id(3));
        assert!(roster.left(NodeId(1), 3, at(9)));
        roster.forget(&id(2));
        roster.forget(&id(3));
        let expected = [
            GossipEvent::Up(member(1, Alive, 1)),
            GossipEvent::Suspected(member(1, Suspect, 1)),
            GossipEvent::Down(member(1, Down, 2)),
            GossipEvent::Left(member(1, Left, 4)),
            GossipEvent::Rejoined(member(2, Alive, 7)),
            GossipEvent::Changed { member: member(3, Alive, 7), before: id(2) },
            GossipEvent::Left(member(3, Left, 9)),
            GossipEvent::Forgotten(NodeId(1)),
        ];
        assert_eq!(roster.events, expected);
    }
}
