//! Timers of the protocol, and the actions when they fire.

use std::time::Duration;

use foca::{Incarnation, Message, State, Timer};
use model::object::NodeId;
use model::time::Monotonic;
use rand::seq::IndexedRandom;

use super::{FactPush, GossipMembership, MembershipPhase, SLOW_COMPARE_PERIOD, SLOW_GOSSIP_PERIOD};
use crate::contacts::fraction;
use crate::facts::{Fact, LeaderHint};
use crate::identity::GossipIdentity;
use crate::presets::transmissions;
use crate::timers::TimerRank;

/// Interval at which the leader repeats to other managers that it is the leader.
const HINT_PERIOD: Duration = Duration::from_secs(5);
/// Number of members to which a manager sends facts before it pauses for `PUSH_PERIOD`.
const PUSHES_PER_TURN: usize = 64;
const PUSH_PERIOD: Duration = Duration::from_millis(50);
/// Number of times that facts are sent to every node. A node that misses all of them receives the facts when it
/// compares its member list.
const PUSH_ROUNDS: u32 = 3;
const PUSH_ROUND_PERIOD: Duration = Duration::from_secs(1);
const FEW_MEMBERS_MAX: usize = 16;
pub(super) const GOODBYE_ROUNDS: u32 = 3;
const GOODBYE_PERIOD: Duration = Duration::from_millis(40);
pub(super) const COMPARE_PERIOD_MIN: Duration = Duration::from_millis(300);
pub(super) const JOIN_PERIOD_MIN: Duration = Duration::from_millis(200);

/// A timer, with the data that is needed when it fires.
#[derive(Debug)]
pub(super) enum MembershipTimer {
    /// A member has been down for so long that it is removed from the list.
    Forget(GossipIdentity),
    /// A partner or a suspect has not responded to a direct probe in time.
    ProbeTimeout(GossipIdentity),
    /// The suspicion time of a member is over. If the health of this node itself is poor, the suspicion continues.
    SuspicionTimeout {
        raised: Monotonic,
        member: GossipIdentity,
        incarnation: Incarnation,
    },
    /// The node that this node watches has not responded to a probe in time. Each node watches the next one in the
    /// order of IDs.
    WatchTimeout {
        member: GossipIdentity,
        probes: u32,
    },
    /// The next direct probe of a suspect is due.
    SuspectProbe {
        member: GossipIdentity,
        incarnation: Incarnation,
    },
    Periodic(PeriodicTask, Monotonic),
}

/// Periodic work of a gossip member, such as sending updates. Each kind of work has at most one timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeriodicTask {
    Watch,
    Probe,
    Gossip,
    Join,
    Merge,
    Compare,
    Hint,
    Push,
    Leave,
}

impl PeriodicTask {
    pub(super) const COUNT: usize = 9;
}

impl TimerRank for MembershipTimer {
    fn rank(&self) -> u8 {
        match self {
            MembershipTimer::ProbeTimeout(_)
            | MembershipTimer::WatchTimeout { .. }
            | MembershipTimer::SuspectProbe { .. } => 0,
            MembershipTimer::SuspicionTimeout { .. } => 1,
            MembershipTimer::Forget(_) | MembershipTimer::Periodic(..) => 2,
        }
    }
}

impl GossipMembership {
    pub(super) fn fire(&mut self, due: MembershipTimer, now: Monotonic) {
        match due {
            MembershipTimer::Forget(member) => {
                let timer = Timer::RemoveDown(member);
                self.count_errors(|membership| membership.foca.handle_timer(timer, &mut membership.outbox));
                self.roster.forget(&member);
            }
            MembershipTimer::ProbeTimeout(member) => self.probe_indirectly(member),
            MembershipTimer::WatchTimeout { member, probes } => self.watch_timed_out(member, probes, now),
            MembershipTimer::SuspicionTimeout { raised, member, incarnation } => {
                self.suspicion_timed_out(raised, member, incarnation, now)
            }
            MembershipTimer::SuspectProbe { member, incarnation } => {
                self.probe_suspect(member, incarnation, now)
            }
            MembershipTimer::Periodic(task, _) => {
                self.periodic_deadlines[task as usize] = None;
                self.run_task(task, now);
            }
        }
    }

    pub(super) fn arm(&mut self, task: PeriodicTask, after: Duration, now: Monotonic) {
        let pause = match task {
            _ if !self.is_paced(now) => Duration::ZERO,
            PeriodicTask::Gossip => self.gossip_pace.pause(now),
            PeriodicTask::Compare => self.compare_pace.pause(now),
            _ => Duration::ZERO,
        };
        let at = self.health.awake(now).plus(after.max(pause));
        let armed = &mut self.periodic_deadlines[task as usize];
        if armed.is_none_or(|armed_at| at < armed_at) {
            *armed = Some(at);
            self.timers.set(at, MembershipTimer::Periodic(task, at));
        }
    }

    /// Returns `true` if updates must spread slowly once they keep arriving. An overloaded node misses probes, which causes
    /// further updates. In a small cluster, these cost little, and a delay would only slow down refutations.
    fn is_paced(&self, now: Monotonic) -> bool {
        now < self.growing_until
            || self.foca.num_members() > FEW_MEMBERS_MAX && self.health.is_overloaded(now)
    }

    fn run_task(&mut self, task: PeriodicTask, now: Monotonic) {
        match task {
            PeriodicTask::Watch => self.watch(now),
            PeriodicTask::Probe => self.probe(now),
            PeriodicTask::Gossip => self.gossip(now),
            PeriodicTask::Join => self.join(now),
            PeriodicTask::Merge => self.merge(now),
            PeriodicTask::Compare => self.compare(now),
            PeriodicTask::Hint => self.hint(now),
            PeriodicTask::Push => self.push(now),
            PeriodicTask::Leave => self.send_leave_messages(now),
        }
    }

    pub(super) fn has_news_to_spread(&self, now: Monotonic) -> bool {
        let facts = self.foca.custom_broadcast_backlog() > 0 && now < self.spread_facts_until;
        self.connected && (self.foca.updates_backlog() > 0 || facts)
    }

    fn gossip(&mut self, now: Monotonic) {
        let suspects = self.foca.iter_members().filter(|member| member.state() == State::Suspect);
        self.roster.suspect(suspects.map(|member| member.id().node).collect());
        let wanted = transmissions(self.foca.num_members() + 1, self.foca.updates_backlog());
        if wanted != self.transmissions {
            self.transmissions = wanted;
            self.count_errors(|membership| membership.foca.set_config(membership.preset.config(wanted)));
        }
        if self.has_news_to_spread(now) {
            self.count_errors(|membership| membership.foca.gossip(&mut membership.outbox));
            self.gossip_pace.record(SLOW_GOSSIP_PERIOD, now);
            self.arm(PeriodicTask::Gossip, self.preset.gossip_period, now);
        }
    }

    fn join(&mut self, now: Monotonic) {
        if self.connected {
            return;
        }
        let Some(target) = self.contacts.pick_join_target(&self.roster, &mut self.rng) else { return };
        self.announce(target);
        let jitter = 0.75 + fraction(&mut self.rng) / 2.0;
        self.arm(PeriodicTask::Join, self.join_period.mul_f64(jitter), now);
        self.join_period = (self.join_period * 3 / 2).min(self.preset.join_period_max);
    }

    fn merge(&mut self, now: Monotonic) {
        if !self.connected || !self.contacts.has_missing_nodes(&self.roster) {
            return;
        }
        if let Some(target) = self.contacts.pick_merge_target(&self.roster, now, &mut self.rng) {
            self.announce(target);
        }
        self.arm(PeriodicTask::Merge, self.preset.merge_period, now);
    }

    fn compare(&mut self, now: Monotonic) {
        if !self.connected {
            return;
        }
        self.compare_pace.record(SLOW_COMPARE_PERIOD, now);
        if let Some(target) = self.compare_target(now) {
            let compare = Fact::Compare(self.digest());
            self.send_packet(target, Message::Broadcast, &[], &[compare.encode()]);
        }
        let members = self.foca.num_members();
        let learning = members > self.members_at_compare;
        self.members_at_compare = members;
        if !learning {
            self.compare_period = (self.compare_period * 2).min(self.preset.compare_period);
        }
        let jitter = 0.75 + fraction(&mut self.rng) / 2.0;
        self.arm(PeriodicTask::Compare, self.compare_period.mul_f64(jitter), now);
    }

    fn compare_target(&mut self, now: Monotonic) -> Option<GossipIdentity> {
        if now >= self.manager_compare_at
            && let Some(manager) = self.some_managers().first()
        {
            self.manager_compare_at = now.plus(self.preset.compare_period * 3 / 2);
            return Some(*manager);
        }
        self.roster.partners(self.me().node).choose(&mut self.rng).copied()
    }

    fn announce(&mut self, target: GossipIdentity) {
        self.count_errors(|membership| membership.foca.announce(target, &mut membership.outbox));
    }

    fn hint(&mut self, now: Monotonic) {
        let Some(term) = self.leading else { return };
        let me = *self.me();
        let hint = LeaderHint { term, node: me.node, addr: me.addr };
        let fact = self.book.open().next_hint(hint).encode();
        self.book.open().learn(&fact);
        let is_new = self.book.open().new_facts.iter().any(|fact| matches!(fact, Fact::Leader { .. }));
        if is_new {
            self.start_push(false, now);
        } else {
            // The repeated hint is only sent to a few managers. Other nodes receive it when they compare their member
            // lists with a manager.
            self.some_managers().into_iter().for_each(|manager| self.send_manager_facts(manager, false));
        }
        self.arm(PeriodicTask::Hint, HINT_PERIOD, now);
    }

    /// Starts to send facts to every node: the leader and, if requested, the removed nodes.
    pub(super) fn start_push(&mut self, removals: bool, now: Monotonic) {
        let removals = removals || (self.push.removals && self.push.rounds_left > 0);
        self.push = FactPush { rounds_left: PUSH_ROUNDS, after: NodeId::default(), removals };
        self.arm(PeriodicTask::Push, Duration::ZERO, now);
    }

    fn push(&mut self, now: Monotonic) {
        let after = self.push.after;
        let targets: Vec<GossipIdentity> = self
            .roster
            .after(after)
            .filter(|member| member.state.is_active())
            .map(|member| member.id)
            .take(PUSHES_PER_TURN)
            .collect();
        for target in &targets {
            self.send_manager_facts(*target, self.push.removals);
        }
        match targets.last().filter(|_| targets.len() == PUSHES_PER_TURN) {
            Some(last) => {
                self.push.after = last.node;
                self.arm(PeriodicTask::Push, PUSH_PERIOD, now);
            }
            None => {
                self.push.after = NodeId::default();
                self.push.rounds_left = self.push.rounds_left.saturating_sub(1);
                if self.push.rounds_left > 0 {
                    self.arm(PeriodicTask::Push, PUSH_ROUND_PERIOD, now);
                }
            }
        }
    }

    fn send_leave_messages(&mut self, now: Monotonic) {
        let MembershipPhase::Leaving { rounds_left } = self.phase else { return };
        if rounds_left == 0 || self.foca.num_members() == 0 {
            self.count_errors(|membership| membership.foca.leave_cluster(&mut membership.outbox));
            self.outbox.notifications.clear();
            self.timers.clear();
            self.phase = MembershipPhase::Gone;
            return;
        }
        self.phase = MembershipPhase::Leaving { rounds_left: rounds_left - 1 };
        let message = self.leave_message().encode();
        for target in self.leave_targets() {
            self.send_packet(target, Message::Broadcast, &[], std::slice::from_ref(&message));
        }
        self.count_errors(|membership| membership.foca.gossip(&mut membership.outbox));
        self.arm(PeriodicTask::Leave, GOODBYE_PERIOD, now);
    }

    pub(super) fn leave_message(&self) -> Fact {
        Fact::Left { node: self.me().node, generation: self.me().generation }
    }
}
