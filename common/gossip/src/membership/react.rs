//! Processes notifications of foca and new facts.

use std::time::Duration;

use foca::{Member as Update, OwnedNotification, State, Timer};
use model::object::NodeId;
use model::time::Monotonic;

use super::due::{COMPARE_PERIOD_MIN, JOIN_PERIOD_MIN, MembershipTimer, PeriodicTask};
use super::{GossipMembership, MembershipPhase};
use crate::contacts::fraction;
use crate::facts::{Fact, FactSource, ListedMember};
use crate::identity::GossipIdentity;
use crate::roster::GossipEvent;

/// Number of gossip periods in which this node sends additional packets to spread a new leave message. Afterwards, the
/// message is only added to packets that are sent for another reason.
const SPREAD_PERIODS: u32 = 8;
/// Time without a new member after which the cluster no longer counts as growing.
const GROWTH_PAUSE_MAX: Duration = Duration::from_secs(2);

impl GossipMembership {
    /// Processes all notifications, facts and timers that resulted from the last call to foca.
    pub(super) fn process_results(&mut self, now: Monotonic) {
        loop {
            let notifications = std::mem::take(&mut self.outbox.notifications);
            let new_facts = std::mem::take(&mut self.book.open().new_facts);
            if notifications.is_empty() && new_facts.is_empty() {
                break;
            }
            // Facts come first: if a leave message arrives together with the report that the node is down, the node
            // counts as left and not as failed.
            new_facts.into_iter().for_each(|fact| self.learned(fact, now));
            notifications.into_iter().for_each(|notification| self.notified(notification, now));
        }
        for (after, timer) in std::mem::take(&mut self.outbox.timers) {
            // The other timers of foca belong to its probes, which `probe` replaces.
            if let Timer::RemoveDown(member) = timer {
                self.timers.set(self.health.awake(now).plus(after), MembershipTimer::Forget(member));
            }
        }
        if self.has_news_to_spread(now) && self.phase == MembershipPhase::Member {
            self.arm(PeriodicTask::Gossip, self.preset.gossip_period / 4, now);
        }
    }

    fn learned(&mut self, fact: Fact, now: Monotonic) {
        match fact {
            Fact::Leader { hint, .. } => self.roster.events.push_back(GossipEvent::LeaderHint(hint)),
            Fact::Left { node, generation } if !self.book.open().has_announced_leave(node, generation) => {
                self.check_leave_report(node, generation, now);
            }
            Fact::Left { node, generation } => {
                self.spread_facts_until = now.plus(self.preset.gossip_period * SPREAD_PERIODS);
                if node != self.me().node && self.roster.left(node, generation, now) {
                    self.take_down(node);
                }
            }
            Fact::Denied(denied) => {
                self.roster.events.push_back(GossipEvent::Denied(denied));
                self.contacts.remove(denied.node);
                if let Some(id) = self.roster.get(denied.node).map(|member| member.id) {
                    self.take_down(denied.node);
                    self.roster.down(id, now);
                    self.roster.forget(&id);
                }
            }
            Fact::Compare(theirs) => {
                if let Some(sender) = self.current_sender.filter(|sender| self.roster.is_active(sender.node))
                {
                    self.send_members(sender, &theirs, now);
                    self.send_manager_facts(sender, true);
                }
            }
            Fact::Members(members) => self.learned_members(members),
            Fact::NewerGeneration { node, generation } => {
                let me = *self.me();
                if node == me.node && generation >= me.generation {
                    self.become_identity(GossipIdentity { generation: generation + 1, ..me }, now);
                }
            }
        }
    }

    /// Processes a worker's report that `node` has left. Accepts the report if its generation is not higher than the
    /// known generation of `node`.
    ///
    /// Without this check, a false report for a future generation would exclude the node as soon as it reaches that
    /// generation.
    fn check_leave_report(&mut self, node: NodeId, generation: u64, now: Monotonic) {
        let known = self.roster.get(node).map(|member| member.id);
        let known = known.into_iter().chain(self.current_sender.filter(|sender| sender.node == node));
        if known.map(|id| id.generation).max().is_some_and(|known| generation <= known) {
            self.note_context(now, FactSource::Ourselves, None);
            let fact = Fact::Left { node, generation }.encode();
            self.count_errors(|membership| membership.foca.add_broadcast(&fact).map(|_| ()));
        }
    }

    fn learned_members(&mut self, mut members: Vec<ListedMember>) {
        // A member that is reported as down only matters if this node still considers it active.
        members.retain(|member| member.active || self.roster.is_active(member.id.node));
        if !self.has_room_for(members.iter().map(|member| &member.id)) {
            self.counters.member_limit_exceeded += 1;
            return;
        }
        let updates = members.into_iter().map(|member| {
            let state = if member.active { State::Alive } else { State::Down };
            Update::new(member.id, member.incarnation, state)
        });
        self.count_errors(|membership| membership.foca.apply_many(updates, false, &mut membership.outbox));
    }

    fn notified(&mut self, notification: OwnedNotification<GossipIdentity>, now: Monotonic) {
        match notification {
            OwnedNotification::MemberUp(id) if id.node == self.me().node => {}
            OwnedNotification::MemberUp(id) => {
                let (left, denied) = {
                    let book = self.book.open();
                    (book.has_left(&id), book.is_denied(id.node))
                };
                if left || denied {
                    self.apply(Update::down(id)); // outdated report about a node that has left or was removed
                    return;
                }
                if self.roster.get(id.node).is_none() {
                    self.growing_until = now.plus(GROWTH_PAUSE_MAX);
                }
                self.roster.up(id, now);
                self.compare_soon(COMPARE_PERIOD_MIN, now);
            }
            OwnedNotification::MemberDown(id) => {
                if self.book.open().has_left(&id) {
                    self.roster.left(id.node, id.generation, now);
                } else {
                    self.roster.down(id, now);
                }
                self.suspicions.remove(&id.node);
                self.awaiting_response.remove(&id.node);
                // If many nodes fail at once, many updates about them are sent to other failed nodes and are lost.
                // Comparing the member lists finds the missing updates.
                self.compare_soon(COMPARE_PERIOD_MIN, now);
                let first = self.preset.merge_period.mul_f64(0.5 + fraction(&mut self.rng));
                self.arm(PeriodicTask::Merge, first, now);
            }
            OwnedNotification::Rename(_, id) => {
                self.roster.replace(id);
                self.suspicions.remove(&id.node);
            }
            OwnedNotification::Active => {
                self.connected = true;
                self.join_period = JOIN_PERIOD_MIN;
                self.compare_soon(COMPARE_PERIOD_MIN / 10, now);
                self.arm(PeriodicTask::Merge, self.preset.merge_period, now);
                let first = self.preset.watch_period.mul_f64(fraction(&mut self.rng));
                self.arm(PeriodicTask::Watch, first, now);
                self.arm(PeriodicTask::Probe, first + self.preset.probe_period, now);
            }
            OwnedNotification::Idle | OwnedNotification::Defunct => self.disconnected(now),
            OwnedNotification::Rejoin(id) => {
                self.roster.events.push_back(GossipEvent::GenerationChanged { generation: id.generation });
                self.disconnected(now);
            }
        }
    }

    /// Compares the member list with that of another node, at the latest when `after` has passed, and then more often
    /// than usual for some time. This finds updates that this node has missed during many changes.
    fn compare_soon(&mut self, after: Duration, now: Monotonic) {
        self.compare_period = COMPARE_PERIOD_MIN;
        self.arm(PeriodicTask::Compare, after, now);
    }

    fn disconnected(&mut self, now: Monotonic) {
        self.connected = false;
        self.suspicions.clear(); // a node without a connection cannot judge others
        self.awaiting_response.clear();
        self.probed = None;
        self.join_period = JOIN_PERIOD_MIN;
        self.arm(PeriodicTask::Join, Duration::ZERO, now);
    }

    pub(super) fn become_identity(&mut self, id: GossipIdentity, now: Monotonic) {
        self.count_errors(|membership| membership.foca.change_identity(id, &mut membership.outbox));
        self.roster.events.push_back(GossipEvent::GenerationChanged { generation: id.generation });
        self.disconnected(now);
    }

    fn take_down(&mut self, node: NodeId) {
        if let Some(member) = self.roster.get(node) {
            self.apply(Update::down(member.id));
        }
    }

    pub(super) fn apply(&mut self, update: Update<GossipIdentity>) {
        self.count_errors(|membership| {
            membership.foca.apply_many(std::iter::once(update), true, &mut membership.outbox)
        });
    }
}
