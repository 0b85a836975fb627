//! Simulated Raft, as far as it affects decisions: the leader of each term, and whether writes have a quorum.

use std::time::Duration;

use model::limits::STOPPED_NODE_WAIT;
use model::object::NodeStateReason;
use model::random::Random;

use super::{NodeSimulation, NodeSimulationEvent, RAFT_LOOKS};
use crate::gossip::cluster::MANAGERS;
use crate::invariants::silent_is_down_soon;
use crate::world::{RandomChoices, ms};

impl NodeSimulation {
    pub(super) fn has_quorum(&self, manager: usize) -> bool {
        let network = &self.gossip.network;
        let with = |other: usize| {
            self.runs(other)
                && !self.is_paused(other)
                && network.connects(manager, other)
                && network.connects(other, manager)
        };
        (0..MANAGERS).filter(|other| with(*other)).count() > MANAGERS / 2 && with(manager)
    }

    pub(super) fn elect(&mut self, manager: usize) {
        self.world.begin_term();
        self.raft.leader = Some(manager);
        self.raft.last_quorum_at = self.world.now();
        self.raft.quorum_since = self.world.now();
        let fraction = self.world.random.fraction();
        self.raft.election_timeout = ms(250) + ms(650).mul_f64(fraction);
        let begins = self.world.now().plus(ms(5) + ms(25).mul_f64(fraction));
        self.schedule.at(begins, NodeSimulationEvent::Elected { manager, term: self.world.term() });
    }

    pub(super) fn end_lead(&mut self, manager: usize) {
        let Some(lead) = self.leads[manager].take() else { return };
        self.world.stop_leader(self.id(manager));
        self.gossip.with_membership(manager, |membership, _| membership.stop_leading());
        let leader = self.raft.leader;
        for (id, open) in lead.sessions {
            let node = self.gossip.index_of(id);
            self.send(manager, node, NodeSimulationEvent::Refused { node, number: open.number, leader });
        }
    }

    pub(super) fn look_at_raft(&mut self) {
        let now = self.world.now();
        self.schedule.at(now.plus(RAFT_LOOKS), NodeSimulationEvent::Raft);
        if self.raft.leader.is_some_and(|leader| self.has_quorum(leader)) {
            if now.since(self.raft.last_quorum_at) > RAFT_LOOKS {
                self.raft.quorum_since = now;
            }
            self.raft.last_quorum_at = now;
        } else if now.since(self.raft.last_quorum_at) >= self.raft.election_timeout {
            let able: Vec<usize> = (0..MANAGERS).filter(|manager| self.has_quorum(*manager)).collect();
            if !able.is_empty() {
                let manager = able[self.world.random.below(able.len())];
                self.elect(manager);
            }
        }
        for manager in 0..MANAGERS {
            let term = self.world.term_of(self.id(manager));
            let outdated = term.is_some_and(|term| term < self.world.term());
            let told = outdated && !self.is_paused(manager) && self.has_quorum(manager);
            if told {
                self.end_lead(manager);
            }
        }
        self.check_silent();
    }

    pub(super) fn check_silent(&self) {
        let Some(leader) = self.leader().filter(|leader| self.has_quorum(*leader)) else { return };
        let Some(well_since) = self.well_since[leader] else { return };
        let led_since = self.leads[leader].as_ref().expect("the manager is a leader").since.max(well_since);
        // Changes that become due while there is no quorum are only written afterwards.
        let led_since = led_since.max(self.raft.quorum_since);
        let tables = self.world.store.snapshot();
        for (index, node) in self.gossip.nodes.iter().enumerate().filter(|(index, _)| !self.runs(*index)) {
            let object = tables.nodes.get(node.id).expect("nodes are never removed");
            // A new leader may only know through gossip that a node has stopped. Gossip does not contain the reason, so
            // the leader waits longer.
            let grace = if self.parted[index] { STOPPED_NODE_WAIT } else { Duration::ZERO };
            let doubt = if object.status.reason == NodeStateReason::MostAreSilent {
                self.self_doubt_bound
            } else {
                Duration::ZERO
            };
            silent_is_down_soon::check(
                object,
                self.gossip.nodes[index].ended_at,
                led_since,
                self.world.now(),
                self.silence_bound + grace + doubt,
            );
        }
    }
}
