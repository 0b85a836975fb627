//! Watches one specific node, suspects it if it does not respond, and finally declares it down.
//!
//! Each node watches the next active node in the order of IDs, and the last node watches the first. In each period,
//! every node is therefore probed at least once. With the probes of partners alone (`probe`), a failed node can remain
//! undetected for seconds.

use foca::{Incarnation, Member as Update, Message, State, Timer};
use model::limits::leader_patience;
use model::object::NodeId;
use model::time::Monotonic;

use super::GossipMembership;
use super::due::{MembershipTimer, PeriodicTask};
use crate::identity::GossipIdentity;

/// Number of probes without a response after which a watched node is suspected.
const WATCH_PROBES_MAX: u32 = 3;
/// Number of direct probes that a suspect receives before it is declared down.
const SUSPECT_PROBES: u32 = 6;
/// Maximum number of silent members that this node watches at the same time. Each one causes attempts to connect, which
/// would further slow down an overloaded node.
const SILENT_MEMBERS_MAX: usize = 16;
/// The same for a node that is probably cut off, and would otherwise try to connect to the whole cluster.
const ISOLATED_SILENT_MEMBERS_MAX: usize = 2;

impl GossipMembership {
    pub(super) fn watch(&mut self, now: Monotonic) {
        if !self.connected {
            return;
        }
        self.watch_next(now);
        self.arm(PeriodicTask::Watch, self.preset.watch_period, now);
    }

    /// Probes the next active node in the order of IDs. Skips nodes that are suspected or are being probed.
    fn watch_next(&mut self, now: Monotonic) {
        let silent_max =
            if self.health.is_isolated() { ISOLATED_SILENT_MEMBERS_MAX } else { SILENT_MEMBERS_MAX };
        if self.suspicions.len() + self.awaiting_response.len() >= silent_max {
            return;
        }
        let me = self.me().node;
        let free = |id: &GossipIdentity| {
            !self.suspicions.contains_key(&id.node) && !self.awaiting_response.contains_key(&id.node)
        };
        let next = self.roster.ring(me).find(free);
        if let Some(member) = next {
            self.awaiting_response.insert(member.node, member.generation);
            self.probe_watched(member, 1, now);
        }
    }

    /// Probes a watched node, and sets a timer for its response. `probes` counts the probes, including this one.
    pub(super) fn probe_watched(&mut self, member: GossipIdentity, probes: u32, now: Monotonic) {
        // All pings have the number 0, because a response to any of them proves that the node is alive.
        self.send_packet(member, Message::Ping(0), &[], &[]);
        let at = self.health.awake(now).plus(self.preset.watch_timeout);
        self.timers.set(at, MembershipTimer::WatchTimeout { member, probes });
    }

    /// Handles a probe without a response: repeats the probe, or suspects the node after the last attempt.
    pub(super) fn watch_timed_out(&mut self, member: GossipIdentity, probes: u32, now: Monotonic) {
        if probes < WATCH_PROBES_MAX {
            self.probe_watched(member, probes + 1, now);
            return;
        }
        self.awaiting_response.remove(&member.node);
        self.suspect(member, now);
        // The suspect should watch the next node in the order of IDs, but has probably failed. This node therefore
        // probes that next node, too.
        self.watch_next(now);
    }

    pub(super) fn probe_answered(&mut self, node: NodeId) {
        self.awaiting_response.remove(&node);
        self.probed.take_if(|probed| probed.node == node);
    }

    /// Suspects a member that has not responded. From now on, it is probed directly until it responds or is declared
    /// down.
    pub(super) fn suspect(&mut self, member: GossipIdentity, now: Monotonic) {
        if self.is_slow_leader(member.node, now) {
            return;
        }
        let seen = self.foca.iter_members().find(|seen| *seen.id() == member);
        let Some(incarnation) = seen.map(|seen| seen.incarnation()) else { return };
        self.apply(Update::new(member, incarnation, State::Suspect));
        self.health.probe_failed(member.node);
        let suspicion = (member.generation, incarnation);
        if self.suspicions.insert(member.node, suspicion) != Some(suspicion) {
            let raised = self.health.awake(now);
            let verdict = MembershipTimer::SuspicionTimeout { raised, member, incarnation };
            self.timers.set(raised.plus(self.preset.suspicion), verdict);
            // If only the link to the member is broken, its refutation may not arrive in time over several partners.
            self.timers.set(raised.plus(self.preset.probe_timeout), MembershipTimer::ProbeTimeout(member));
            // The leader then also probes the member over their session, and combines both results.
            self.notify_managers(&Update::new(member, incarnation, State::Suspect));
            self.probe_suspect(member, incarnation, now);
        }
    }

    /// Records a missed probe. Returns `true` if the node is the leader, and has been silent for less than `leader_patience`.
    /// Every node would have to process a suspicion, and would report it to the leader.
    fn is_slow_leader(&mut self, node: NodeId, now: Monotonic) -> bool {
        if self.leader().is_none_or(|hint| hint.node != node) {
            return false;
        }
        let awake = self.health.awake(now);
        self.silent_leader.take_if(|(silent, _)| *silent != node);
        let (_, since) = *self.silent_leader.get_or_insert((node, awake));
        awake.since(since) < leader_patience(self.foca.num_members() + 1)
    }

    /// Probes a suspect and informs it of the suspicion. The header of its response then refutes the suspicion.
    pub(super) fn probe_suspect(&mut self, member: GossipIdentity, incarnation: Incarnation, now: Monotonic) {
        if self.still_suspect(&member, incarnation) {
            let suspicion = Update::new(member, incarnation, State::Suspect);
            self.send_packet(member, Message::Ping(0), &[suspicion], &[]);
            let again_at = self.health.awake(now).plus(self.preset.suspicion / SUSPECT_PROBES);
            self.timers.set(again_at, MembershipTimer::SuspectProbe { member, incarnation });
        }
    }

    /// Declares a suspect down after the suspicion time. Waits longer if the health of this node itself is poor.
    pub(super) fn suspicion_timed_out(
        &mut self,
        raised: Monotonic,
        member: GossipIdentity,
        incarnation: Incarnation,
        now: Monotonic,
    ) {
        if !self.still_suspect(&member, incarnation) {
            return;
        }
        let awake = self.health.awake(now);
        let due_at = raised.plus(self.health.suspicion_time(self.preset.suspicion, now));
        if due_at > awake {
            let look_again_at = due_at.min(awake.plus(self.preset.watch_period));
            self.timers.set(look_again_at, MembershipTimer::SuspicionTimeout { raised, member, incarnation });
            return;
        }
        self.suspicions.remove(&member.node);
        let down = Update::new(member, incarnation, State::Down);
        if self.health.is_isolated() {
            self.isolated_verdicts.push(member);
            return self.count_errors(|membership| {
                membership.foca.apply_many([down].into_iter(), false, &mut membership.outbox)
            });
        }
        self.apply(down.clone());
        self.notify_managers(&down);
        // Informs the member that it was declared down. If it is still alive, it rejoins with a new generation.
        self.send_packet(member, Message::TurnUndead, &[], &[]);
    }

    /// Lets the members return with their current generation. Otherwise, all nodes of the cluster would have to rejoin
    /// because one node was cut off.
    pub(super) fn withdraw_isolated_verdicts(&mut self) {
        self.suspicions.clear();
        for member in std::mem::take(&mut self.isolated_verdicts) {
            self.count_errors(|membership| {
                membership.foca.handle_timer(Timer::RemoveDown(member), &mut membership.outbox)
            });
        }
    }

    fn still_suspect(&mut self, member: &GossipIdentity, incarnation: Incarnation) -> bool {
        if self.suspicions.get(&member.node) != Some(&(member.generation, incarnation)) {
            return false;
        }
        let suspect = self.foca.iter_members().any(|seen| {
            seen.id() == member && seen.incarnation() == incarnation && seen.state() == State::Suspect
        });
        if !suspect {
            self.suspicions.remove(&member.node);
        }
        suspect
    }
}
