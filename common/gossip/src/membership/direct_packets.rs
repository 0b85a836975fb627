//! Packets for specific nodes, which this module creates without foca.

use std::time::Duration;

use foca::{Header, Member as Update, Message, State};
use model::time::Monotonic;
use rand::RngExt;
use rand::seq::IteratorRandom;

use super::GossipMembership;
use crate::digest::MemberDigest;
use crate::facts::{Fact, ListedMember};
use crate::identity::GossipIdentity;
use crate::packet;

/// Maximum number of members to which this node directly sends a suspicion, a failure or a leave message. Only leave
/// messages are also sent to workers.
pub(super) const DIRECT_TARGETS_MAX: usize = 8;

/// Nodes compare digests of their member lists. A digest consists of buckets, and a node responds with its members from
/// the buckets that differ. This is the maximum number of buckets in one response.
const BUCKETS_PER_RESPONSE_MAX: usize = 16;
/// Number of members that fit into one packet, even if each has the maximum size.
const MEMBERS_PER_PACKET: usize = 18;
/// Minimum average time between two packets with member lists, which limits their share of the traffic.
const LIST_PACKET_COST: Duration = Duration::from_millis(1);
/// Limits bursts of packets with member lists. At `LIST_PACKET_COST` per packet, about 100 packets can be sent at once.
pub(super) const LISTS_AHEAD_MAX: Duration = Duration::from_millis(100);

impl GossipMembership {
    pub(super) fn send_packet(
        &mut self,
        dst: GossipIdentity,
        message: Message<GossipIdentity>,
        updates: &[Update<GossipIdentity>],
        facts: &[Vec<u8>],
    ) -> usize {
        // A header must contain the incarnation of its sender, which only foca knows. With 0, the recipient changes
        // nothing in its member list, but the message still proves that this node is alive.
        let header = Header { src: *self.me(), src_incarnation: 0, dst, message };
        let (datagram, taken) = packet::compose(&header, updates, facts);
        self.outbox.sends.push_back((dst.peer(), datagram));
        taken
    }

    /// Sends the leader and, if requested, the removed nodes. Workers send nothing, because no node would accept it.
    pub(super) fn send_manager_facts(&mut self, dst: GossipIdentity, removals: bool) {
        if self.me().manager {
            let facts = self.book.open().for_other_nodes(removals);
            self.send_facts(dst, &facts);
        }
    }

    /// Sends facts in as many packets as necessary. Returns the number of packets.
    fn send_facts(&mut self, dst: GossipIdentity, mut facts: &[Vec<u8>]) -> u32 {
        let mut packets = 0;
        while !facts.is_empty() {
            match self.send_packet(dst, Message::Broadcast, &[], facts) {
                0 => break,
                taken => facts = &facts[taken..],
            }
            packets += 1;
        }
        packets
    }

    pub(super) fn digest(&self) -> MemberDigest {
        MemberDigest::of(self.foca.iter_members().map(|member| member.id()).chain([self.me()]))
    }

    /// Compares the digest of this node's member list with the digest `theirs`, and sends the members of the buckets
    /// that differ. If the rate limit is exceeded, sends nothing, because the other node will compare its list again
    /// later.
    pub(super) fn send_members(&mut self, dst: GossipIdentity, theirs: &MemberDigest, now: Monotonic) {
        let buckets = self.digest().differing(theirs).some(BUCKETS_PER_RESPONSE_MAX, self.rng.random());
        if buckets.is_empty() || !self.list_pace.pause(now).is_zero() {
            return;
        }
        let me = self.me().node;
        let book = self.book.open();
        let listed = self.foca.iter_membership_state().filter(|member| {
            let node = member.id().node;
            buckets.contains(node) && node != dst.node && node != me
        });
        let mut leave_messages = Vec::new();
        let mut members = Vec::new();
        for member in listed {
            let active = member.state() != State::Down;
            leave_messages.extend(book.leave_message(member.id().node).filter(|_| !active));
            members.push(ListedMember { id: *member.id(), incarnation: member.incarnation(), active });
        }
        drop(book);
        // Leave messages come first, because they explain why members in the list are down.
        let leave_messages = leave_messages.into_iter().map(|message| message.encode());
        let lists = members.chunks(MEMBERS_PER_PACKET).map(|part| Fact::Members(part.to_vec()).encode());
        let packets = self.send_facts(dst, &leave_messages.chain(lists).collect::<Vec<_>>());
        self.list_pace.record(LIST_PACKET_COST * packets, now);
    }

    pub(super) fn notify_managers(&mut self, update: &Update<GossipIdentity>) {
        for target in self.some_managers() {
            if target.node != update.id().node {
                self.send_packet(target, Message::Gossip, std::slice::from_ref(update), &[]);
            }
        }
    }

    /// Returns at most `DIRECT_TARGETS_MAX` active managers. The leader comes first. Members whose manager role this
    /// node knows only from gossip, and not from their certificate, come last.
    pub(super) fn some_managers(&self) -> Vec<GossipIdentity> {
        let leader = self.leader().map(|hint| hint.node);
        let managers = self.roster.active().map(|member| member.id).filter(|id| id.manager);
        let mut managers: Vec<GossipIdentity> = managers.collect();
        managers.sort_by_key(|id| (Some(id.node) != leader, !self.contacts.contains(id.node)));
        managers.truncate(DIRECT_TARGETS_MAX);
        managers
    }

    /// Returns the nodes that receive a leave message directly: the leader and other managers. If these are fewer than
    /// `DIRECT_TARGETS_MAX`, adds partners.
    pub(super) fn leave_targets(&mut self) -> Vec<GossipIdentity> {
        let mut targets = self.some_managers();
        let workers = self.roster.partners(self.me().node).into_iter().filter(|id| !id.manager);
        let room = DIRECT_TARGETS_MAX.saturating_sub(targets.len());
        targets.extend(workers.sample(&mut self.rng, room));
        targets
    }

    /// Informs a node that other nodes know it with a higher generation. This happens if the node was restored from a
    /// backup, or if its clock was set back. The other nodes ignore the node until it uses an even higher generation.
    pub(super) fn report_newer_generation(&mut self, src: &GossipIdentity) {
        let Some(known) = self.roster.get(src.node).map(|member| member.id) else { return };
        if known.generation > src.generation {
            let fact = Fact::NewerGeneration { node: known.node, generation: known.generation };
            self.send_packet(*src, Message::Broadcast, &[], &[fact.encode()]);
        }
    }
}
