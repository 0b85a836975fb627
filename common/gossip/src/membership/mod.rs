//! The gossip protocol of one node, without I/O: it receives datagrams, the time and commands, and returns datagrams, a
//! deadline and events.
//!
//! It has no clock, socket or task. The caller provides the time and sends the datagrams. Before it calls `tick`, it
//! must pass on all waiting datagrams, so that responses that arrived while this node was stalled are in time.
//!
//! Foca implements SWIM: the member list, refutations, and the spreading of updates. This module adds:
//! - a few partners, which get the updates and the probes instead of random members (`partners`, `probe`),
//! - a watcher for every node, and direct probes of a suspect until it is declared down (`watch`),
//! - a check of this node's own health (`health`),
//! - immediate reports to managers if a node is suspected or down (`direct_packets`),
//! - attempts to contact nodes that are down, so that both sides of a partition find each other again (`contacts`),
//! - leave messages and other facts (`facts`).
//!
//! This file contains the input and output. `react` processes notifications of foca and new facts, and `due` contains
//! the timers. Not here: the task that calls all this (`handle`), and the list of changes (`roster`).

mod direct_packets;
mod due;
mod probe;
mod react;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU8;
use std::time::Duration;

use bytes::Bytes;
use foca::{Foca, Incarnation, Message};
use model::limits::GOSSIP_MEMBERS_MAX;
use model::object::cluster::LivenessPreset;
use model::object::{NodeId, NodeRole};
use model::rate_limit::Pace;
use model::time::Monotonic;
use rand::SeedableRng;
use rand::rngs::StdRng;
use transport::Peer;

use super::contacts::Contacts;
use super::facts::{Fact, FactSource, LeaderHint, RemovedNode, SharedFactBook};
use super::health::LocalHealth;
use super::identity::GossipIdentity;
use super::outbox::FocaOutbox;
use super::packet::{self, PacketCodec};
use super::presets::{GossipPreset, transmissions};
use super::roster::{GossipEvent, GossipNode, Roster};
use super::timers::TimerQueue;
use direct_packets::{DIRECT_TARGETS_MAX, LISTS_AHEAD_MAX};
use due::{COMPARE_PERIOD_MIN, GOODBYE_ROUNDS, JOIN_PERIOD_MIN, MembershipTimer, PeriodicTask};

/// Minimum size of an encoded member in bytes, to estimate how many members a packet can contain.
const MEMBER_BYTES_MIN: usize = 8;
/// Number of gossip rounds at full speed (see `is_paced`), and the pause between further rounds. While many nodes
/// join, there are always updates, and slower messages carry them in fewer packets.
const GOSSIP_BURST: u32 = 24;
const SLOW_GOSSIP_PERIOD: Duration = Duration::from_secs(1);
/// The same for comparisons of the member list.
const COMPARE_BURST: u32 = 10;
const SLOW_COMPARE_PERIOD: Duration = Duration::from_secs(3);

/// Options with which a node starts to take part in gossip.
#[derive(Clone, Debug)]
pub struct GossipOptions {
    pub me: GossipIdentity,
    pub preset: LivenessPreset,
    /// Managers that the node contacts first.
    pub contacts: Vec<Peer>,
    pub seed: u64,
}

/// Statistics about gossip, for troubleshooting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GossipCounters {
    pub received: u64,
    /// Number of datagrams that were damaged or had an unknown format.
    pub malformed: u64,
    /// Number of datagrams whose header names a different sender than the certificate of the connection.
    pub wrong_sender: u64,
    pub from_denied: u64,
    /// Number of datagrams and member lists that were dropped, because the member list of this node would have exceeded
    /// its maximum length.
    pub member_limit_exceeded: u64,
    /// Number of gossip facts that were ignored, because they were of an unknown kind or too long, or because a worker
    /// sent a fact that nodes accept only from managers.
    pub facts_ignored: u64,
    /// Number of times that this node ran late: a timer was due, but the process did not run, for example because the
    /// machine was overloaded.
    pub stalls: u64,
    /// Number of errors of foca that are caused by incorrect calls in this module, not by invalid packets.
    pub foca_misuse: u64,
    /// Number of times that this node suspected another node, or learned of such a suspicion.
    pub suspicions: u64,
}

pub struct GossipMembership {
    foca: Foca<GossipIdentity, PacketCodec, StdRng, SharedFactBook>,
    outbox: FocaOutbox,
    book: SharedFactBook,
    preset: GossipPreset,
    timers: TimerQueue<MembershipTimer>,
    periodic_deadlines: [Option<Monotonic>; PeriodicTask::COUNT],
    health: LocalHealth,
    roster: Roster,
    contacts: Contacts,
    rng: StdRng,
    phase: MembershipPhase,
    /// `true` while this node knows at least one active member. `false` after this node was declared down or has
    /// changed its identity, until it has joined again.
    connected: bool,
    /// Node that sent the datagram that is being processed.
    current_sender: Option<GossipIdentity>,
    /// Members that this node watches and that have not responded to its probes yet, with their generation. Each node
    /// watches the next active node in the order of IDs.
    awaiting_response: BTreeMap<NodeId, u64>,
    /// The partner that has not responded to the current probe.
    probed: Option<GossipIdentity>,
    /// The numbers of probes and of gossip messages so far, which select the next partner.
    probes: usize,
    gossip_messages: usize,
    /// Members that this node itself suspects, with their generation and incarnation.
    suspicions: BTreeMap<NodeId, (u64, Incarnation)>,
    /// Members that this node has declared down while it was isolated.
    isolated_verdicts: Vec<GossipIdentity>,
    leading: Option<u64>,
    /// The leader, and the time at which it has missed the first probe since its last message.
    silent_leader: Option<(NodeId, Monotonic)>,
    push: FactPush,
    join_period: Duration,
    compare_period: Duration,
    members_at_compare: usize,
    /// Time after which the next comparison is with a manager, because only managers send the list of removed nodes.
    manager_compare_at: Monotonic,
    /// The cluster counts as growing until this time, shortly after the last new member.
    growing_until: Monotonic,
    gossip_pace: Pace,
    compare_pace: Pace,
    transmissions: NonZeroU8,
    spread_facts_until: Monotonic,
    /// Rate limit for the packets with member lists.
    list_pace: Pace,
    counters: GossipCounters,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MembershipPhase {
    Member,
    Leaving { rounds_left: u32 },
    Gone,
}

/// Progress of sending the leader and the removed nodes to every node. Only managers do this, because nodes accept
/// these facts only from managers.
#[derive(Debug, Default)]
struct FactPush {
    rounds_left: u32,
    /// The last node to which the facts were sent in this round.
    after: NodeId,
    /// `true` if this round sends the list of removed nodes and the current leader. `false` if it only sends the
    /// leader.
    removals: bool,
}

impl GossipMembership {
    pub fn new(start: GossipOptions, now: Monotonic) -> Self {
        let preset = GossipPreset::of(start.preset);
        let me = GossipIdentity::new(start.me.node, start.me.addr, start.me.generation, start.me.manager);
        let book = SharedFactBook::default();
        let mut rng = StdRng::seed_from_u64(start.seed);
        let foca_rng = StdRng::from_rng(&mut rng);
        let foca = Foca::with_custom_broadcast(
            me,
            preset.config(transmissions(1, 0)),
            foca_rng,
            PacketCodec::new(book.clone()),
            book.clone(),
        );
        let mut membership = Self {
            foca,
            outbox: FocaOutbox::default(),
            book,
            preset,
            timers: TimerQueue::new(),
            periodic_deadlines: Default::default(),
            health: LocalHealth::default(),
            roster: Roster::default(),
            contacts: Contacts::new(me.node, start.contacts),
            rng,
            phase: MembershipPhase::Member,
            connected: false,
            current_sender: None,
            awaiting_response: BTreeMap::new(),
            probed: None,
            probes: 0,
            gossip_messages: 0,
            suspicions: BTreeMap::new(),
            isolated_verdicts: Vec::new(),
            leading: None,
            silent_leader: None,
            push: FactPush::default(),
            join_period: JOIN_PERIOD_MIN,
            compare_period: COMPARE_PERIOD_MIN,
            members_at_compare: 0,
            manager_compare_at: now,
            growing_until: now,
            gossip_pace: Pace::new(SLOW_GOSSIP_PERIOD * (GOSSIP_BURST - 1)),
            compare_pace: Pace::new(SLOW_COMPARE_PERIOD * (COMPARE_BURST - 1)),
            transmissions: transmissions(1, 0),
            spread_facts_until: now,
            list_pace: Pace::new(LISTS_AHEAD_MAX),
            counters: GossipCounters::default(),
        };
        membership.arm(PeriodicTask::Join, Duration::ZERO, now);
        membership
    }

    /// Processes a datagram. The certificate of its sender proves that it is the node `from`. Invalid datagrams are
    /// counted and dropped.
    pub fn datagram(&mut self, now: Monotonic, from: NodeId, role: NodeRole, datagram: &[u8]) {
        self.observe(now);
        if self.phase != MembershipPhase::Member {
            return; // a response would bring this node back into the cluster
        }
        self.counters.received += 1;
        let Ok((header, packet)) = packet::parse_datagram(datagram) else {
            self.counters.malformed += 1;
            return;
        };
        if header.src.node != from || from == self.me().node {
            self.counters.wrong_sender += 1;
            return;
        }
        if self.book.open().is_denied(from) {
            self.counters.from_denied += 1;
            return;
        }
        // A sender can report invented members, so their number is limited. The sender itself is always admitted,
        // because it has a certificate. To save time, new members are only counted if the member list is nearly full.
        let known = self.foca.iter_membership_state().len();
        let crowded = known + packet.len() / MEMBER_BYTES_MIN > GOSSIP_MEMBERS_MAX;
        if crowded && !self.has_room_for(packet::updates(packet).iter()) {
            self.counters.member_limit_exceeded += 1;
            return;
        }
        self.report_newer_generation(&header.src);
        let source = match role {
            NodeRole::Manager => FactSource::Manager,
            NodeRole::Worker => FactSource::Worker,
        };
        if role == NodeRole::Manager {
            self.contacts.learn(header.src.peer());
        }
        self.note_context(now, source, Some(from));
        self.current_sender = Some(header.src);
        if self.health.is_isolated() {
            self.withdraw_isolated_verdicts();
        }
        match self.foca.handle_data(packet, &mut self.outbox) {
            Ok(()) => {
                self.health.message_received();
                self.silent_leader.take_if(|(leader, _)| *leader == from);
                match header.message {
                    Message::Ack(_) => self.probe_answered(from),
                    Message::ForwardedAck { origin, .. } => {
                        self.probed.take_if(|probed| *probed == origin);
                        self.suspicions.remove(&origin.node);
                        self.silent_leader.take_if(|(leader, _)| *leader == origin.node);
                    }
                    _ => {}
                }
            }
            Err(error) => self.count(&error),
        }
        self.process_results(now);
        self.current_sender = None;
        if header.message == Message::Announce && self.roster.is_active(from) {
            self.send_manager_facts(header.src, true);
        }
        self.remove_pointless_timers();
    }

    /// Runs all timers that are due. The caller must first call `datagram` for all datagrams that have arrived.
    pub fn tick(&mut self, now: Monotonic) {
        self.observe(now);
        while let Some(due) = self.next_due(now) {
            self.health.fired();
            self.note_context(now, FactSource::Ourselves, None);
            self.fire(due, now);
            self.process_results(now);
        }
    }

    /// Returns the time at which the caller must call `tick`.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.timers.next_at().map(|at| self.health.machine_time(at))
    }

    /// Returns the next timer that is due, if any.
    fn next_due(&mut self, now: Monotonic) -> Option<MembershipTimer> {
        self.remove_pointless_timers();
        self.timers.pop_due(self.health.awake(now))
    }

    /// Removes the timeouts of probes that have been answered, and outdated timers of periodic tasks, so that the node
    /// does not wake up for them.
    fn remove_pointless_timers(&mut self) {
        let awaiting_response = &self.awaiting_response;
        let periodic_deadlines = &self.periodic_deadlines;
        self.timers.remove_pointless(|due| match due {
            MembershipTimer::WatchTimeout { member, .. } => {
                awaiting_response.get(&member.node) != Some(&member.generation)
            }
            MembershipTimer::ProbeTimeout(member) => {
                self.probed != Some(*member) && !self.suspicions.contains_key(&member.node)
            }
            MembershipTimer::Periodic(task, at) => periodic_deadlines[*task as usize] != Some(*at),
            _ => false,
        });
    }

    pub fn next_send(&mut self) -> Option<(Peer, Bytes)> {
        while let Some(datagram) = self.outbox.gossip.pop_front() {
            self.gossip_messages += 1;
            let partner = self.partner(self.gossip_messages);
            self.outbox.sends.extend(partner.map(|partner| (partner.peer(), datagram)));
        }
        self.outbox.sends.pop_front()
    }

    pub fn next_event(&mut self) -> Option<GossipEvent> {
        self.roster.events.pop_front()
    }

    /// Returns a member whose entry in the member list has changed. Each change is returned only once.
    pub fn next_touched(&mut self) -> Option<NodeId> {
        self.roster.touched.pop_first()
    }

    /// Contacts those of `peers` that are not active members. If this node is not connected to the cluster, it finds
    /// the cluster through them. Unlike `GossipOptions::contacts`, they do not have to be managers.
    pub fn meet(&mut self, now: Monotonic, peers: impl IntoIterator<Item = Peer>) {
        self.contacts.set_others(peers);
        if self.phase != MembershipPhase::Member {
            return;
        }
        if self.connected {
            self.arm(PeriodicTask::Merge, Duration::ZERO, now);
        } else {
            self.join_period = JOIN_PERIOD_MIN;
            self.arm(PeriodicTask::Join, Duration::ZERO, now);
        }
    }

    /// Announces this node as the leader in `term`, until `stop_leading` is called.
    pub fn lead(&mut self, now: Monotonic, term: u64) {
        if self.phase != MembershipPhase::Member {
            return;
        }
        self.leading = Some(term);
        self.arm(PeriodicTask::Hint, Duration::ZERO, now);
    }

    pub fn stop_leading(&mut self) {
        self.leading = None;
    }

    /// Returns the removed nodes, which this node must reject.
    pub fn denied(&self) -> BTreeSet<NodeId> {
        self.book.open().denied().map(|denied| denied.node).collect()
    }

    /// Requests that every node rejects a removed node. Other nodes accept this request only from managers.
    pub fn deny(&mut self, now: Monotonic, denied: RemovedNode) {
        if self.phase != MembershipPhase::Member {
            return;
        }
        self.note_context(now, FactSource::Ourselves, None);
        self.book.open().learn(&Fact::Denied(denied).encode());
        self.process_results(now);
        self.start_push(true, now);
    }

    /// Announces a new role or address of this node, with a new generation.
    pub fn change(&mut self, now: Monotonic, manager: bool, addr: SocketAddr) {
        let me = *self.me();
        let changed = GossipIdentity::new(me.node, addr, me.generation + 1, manager);
        if (changed.manager, changed.addr) != (me.manager, me.addr) && self.phase == MembershipPhase::Member {
            self.become_identity(changed, now);
            self.process_results(now);
        }
    }

    /// Uses the intervals and timeouts of this preset from now on. Timers that are already set do not change.
    pub fn set_preset(&mut self, preset: LivenessPreset) {
        if self.phase == MembershipPhase::Member {
            self.preset = GossipPreset::of(preset);
            let config = self.preset.config(self.transmissions);
            self.count_errors(|membership| membership.foca.set_config(config));
        }
    }

    /// Announces that this node leaves, so that the others do not treat it as failed. From now on, this node ignores
    /// all datagrams.
    pub fn leave(&mut self, now: Monotonic) {
        if self.phase != MembershipPhase::Member {
            return;
        }
        self.phase = MembershipPhase::Leaving { rounds_left: GOODBYE_ROUNDS };
        self.leading = None;
        let message = self.leave_message();
        self.note_context(now, FactSource::Ourselves, None);
        let mut config = self.preset.config(self.transmissions);
        config.num_indirect_probes = DIRECT_TARGETS_MAX.try_into().expect("the constant is not zero");
        self.count_errors(|membership| membership.foca.set_config(config));
        self.count_errors(|membership| membership.foca.add_broadcast(&message.encode()).map(|_| ()));
        self.book.open().new_facts.clear();
        self.timers.clear();
        self.periodic_deadlines = Default::default();
        self.arm(PeriodicTask::Leave, Duration::ZERO, now);
        self.tick(now);
    }

    /// Returns `true` after the leave messages have been sent, so that the node can stop.
    pub fn has_left(&self) -> bool {
        self.phase == MembershipPhase::Gone
    }

    pub fn me(&self) -> &GossipIdentity {
        self.foca.identity()
    }

    /// Returns all other nodes in the member list, ordered by ID. Nodes that failed or left recently are included.
    pub fn members(&self) -> impl Iterator<Item = &GossipNode> {
        self.roster.all()
    }

    pub fn member(&self, node: NodeId) -> Option<&GossipNode> {
        self.roster.get(node)
    }

    pub fn leader(&self) -> Option<LeaderHint> {
        self.book.open().leader()
    }

    pub fn counters(&self) -> GossipCounters {
        let facts_ignored = self.book.open().facts_ignored;
        let stalls = self.health.stalls();
        let suspicions = self.roster.suspicions;
        GossipCounters { facts_ignored, stalls, suspicions, ..self.counters }
    }

    fn observe(&mut self, now: Monotonic) {
        self.health.detect_stall(now, self.timers.next_at());
    }

    fn note_context(&mut self, now: Monotonic, source: FactSource, sender: Option<NodeId>) {
        let mut book = self.book.open();
        book.now = now;
        book.me = Some(*self.me());
        book.source = source;
        book.sender = sender;
    }

    /// Counts an error of foca. Some errors mean that a packet is invalid, and others that this module uses foca
    /// incorrectly.
    fn count(&mut self, error: &foca::Error) {
        use foca::Error::*;
        match error {
            DataTooBig | MalformedPacket | Decode(_) | CustomBroadcast(_) | IndirectForOurselves => {
                self.counters.malformed += 1;
            }
            DataFromOurselves => self.counters.wrong_sender += 1,
            NotUndead | SameIdentity | NotConnected | IncompleteProbeCycle | Encode(_) | InvalidConfig => {
                self.counters.foca_misuse += 1;
            }
        }
    }

    fn count_errors(&mut self, call: impl FnOnce(&mut Self) -> Result<(), foca::Error>) {
        if let Err(error) = call(self) {
            self.count(&error);
        }
    }

    /// Returns `true` if the member list has enough space for all of these nodes.
    fn has_room_for<'a>(&self, ids: impl Iterator<Item = &'a GossipIdentity>) -> bool {
        let new = ids.filter(|id| self.roster.get(id.node).is_none()).count();
        new == 0 || self.foca.iter_membership_state().len() + new <= GOSSIP_MEMBERS_MAX
    }
}

#[cfg(test)]
mod tests;
