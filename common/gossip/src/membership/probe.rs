//! Probes the partners of this node in turn, as in SWIM: first directly, and then through other partners.
//!
//! These probes find nodes that only their watcher can reach, and neighbors that have failed together. They also keep the
//! connections to the partners open. Foca responds to probes and forwards them, but would select any member for its own.

use foca::Message;
use model::time::Monotonic;
use rand::seq::IteratorRandom;

use super::GossipMembership;
use super::due::{MembershipTimer, PeriodicTask};
use crate::identity::GossipIdentity;

/// Number of probes after which a suspect gets a ping, too. Its response replaces a refutation that this node has missed.
const PROBES_PER_SUSPECT_PING: usize = 30;

impl GossipMembership {
    pub(super) fn probe(&mut self, now: Monotonic) {
        if !self.connected {
            return;
        }
        if let Some(silent) = self.probed.take() {
            self.suspect(silent, now);
        }
        self.probes += 1;
        self.probed = self.partner(self.probes);
        if let Some(member) = self.probed {
            self.send_packet(member, Message::Ping(0), &[], &[]);
            let at = self.health.awake(now).plus(self.preset.probe_timeout);
            self.timers.set(at, MembershipTimer::ProbeTimeout(member));
        }
        if self.probes.is_multiple_of(PROBES_PER_SUSPECT_PING)
            && let Some(suspect) = self.roster.suspects().choose(&mut self.rng)
        {
            self.send_packet(suspect, Message::Ping(0), &[], &[]);
        }
        self.arm(PeriodicTask::Probe, self.preset.probe_period, now);
    }

    pub(super) fn probe_indirectly(&mut self, target: GossipIdentity) {
        let others = self.roster.partners(self.me().node).into_iter().filter(|id| id.node != target.node);
        for relay in others.sample(&mut self.rng, self.preset.fanout) {
            self.send_packet(relay, Message::PingReq { target, probe_number: 0 }, &[], &[]);
        }
    }

    /// Returns each partner once for consecutive values of `turn`.
    pub(super) fn partner(&mut self, turn: usize) -> Option<GossipIdentity> {
        let partners = self.roster.partners(self.me().node);
        partners.get(turn.checked_rem(partners.len())?).copied()
    }
}
