//! Faults of nodes, connections and clocks, and the record of which nodes are healthy.

use std::time::Duration;

use model::object::Node;
use model::random::Random;
use model::wire::session::GoodbyeReason;
use store::{ObjectWrite, ProposedChange};

use super::reconnect::{NodeSessionPhase, SimulatedNodeSession};
use super::{NodeSimulation, NodeSimulationEvent};
use crate::gossip::cluster::MANAGERS;
use crate::world::{RandomChoices, ms};

impl NodeSimulation {
    pub fn crash(&mut self, index: usize) {
        self.gossip.crash(index);
        self.stopping[index] = false;
        self.sessions[index].reset(NodeSessionPhase::Off);
        self.leads[index] = None;
        self.world.stop_leader(self.id(index));
        // A crashed manager is no longer the leader. If it restarts immediately, it is a follower, even in the term in
        // which it was the leader.
        self.raft.leader = self.raft.leader.filter(|leader| *leader != index);
        self.well_since[index] = None;
        self.paused_until[index] = None;
    }

    pub fn restart(&mut self, index: usize) {
        self.gossip.restart(index);
        self.parted[index] = false;
        self.sessions[index].reset(NodeSessionPhase::Waiting);
        self.update_health(index);
        self.wait(index);
    }

    /// Stops a node in the regular way: it announces its exit and exits shortly afterwards.
    pub fn stop(&mut self, index: usize, parting: GoodbyeReason) {
        if std::mem::replace(&mut self.stopping[index], true) {
            return;
        }
        self.parted[index] = true;
        if self.raft.leader == Some(index) {
            self.transfer_leadership();
        }
        self.gossip.with_membership(index, |membership, now| membership.leave(now));
        let SimulatedNodeSession { line, number, .. } = self.sessions[index];
        if let NodeSessionPhase::Open(to) = line {
            self.send(
                index,
                to,
                NodeSimulationEvent::Ended { node: index, to, number, goodbye: Some(parting) },
            );
        }
        self.sessions[index].reset(NodeSessionPhase::Off);
        self.well_since[index] = None;
        self.schedule.at(self.world.now().plus(ms(300)), NodeSimulationEvent::Exit(index));
    }

    pub fn pause(&mut self, index: usize, duration: Duration) {
        if self.is_paused(index) || !self.runs(index) {
            return;
        }
        let until = self.world.now().plus(duration);
        self.gossip.pause(index, duration);
        self.paused_until[index] = Some(until);
        if duration > ms(400) {
            self.well_since[index] = None;
        }
        self.schedule.at(until, NodeSimulationEvent::Resume(index));
    }

    /// Pauses every node at random times. `mean` is the average time between two pauses, and `longest` their maximum
    /// duration.
    pub fn stall_at_random(&mut self, mean: Duration, longest: Duration) {
        self.stalls = Some((mean, longest));
        for index in 0..self.gossip.nodes.len() {
            self.stall_later(index, mean);
        }
    }

    /// Interrupts the connection between two nodes. All other nodes can still reach both.
    pub fn cut_link(&mut self, one: usize, other: usize) {
        self.gossip.network.cut_links.extend([(one, other), (other, one)]);
        self.well_since[one] = None;
        self.well_since[other] = None;
    }

    pub fn heal_link(&mut self, one: usize, other: usize) {
        for link in [(one, other), (other, one)] {
            self.gossip.network.cut_links.remove(&link);
        }
        [one, other].into_iter().for_each(|index| self.update_health(index));
    }

    /// Records the time at which a node became healthy, if it has no other fault.
    pub(super) fn update_health(&mut self, index: usize) {
        let cut = self.gossip.network.cut_links.iter().any(|link| link.0 == index);
        let well = self.runs(index) && !self.stopping[index] && !self.is_paused(index) && !cut;
        if well && self.well_since[index].is_none() {
            self.well_since[index] = Some(self.world.now());
        }
    }

    /// Breaks the session of a node. Both ends notice it, for example after a NAT router has dropped the connection.
    pub fn break_session(&mut self, index: usize) {
        let SimulatedNodeSession { line, number, .. } = self.sessions[index];
        if let NodeSessionPhase::Open(to) = line {
            self.schedule.at(self.world.now(), NodeSimulationEvent::Lost { node: index, number });
            self.schedule
                .at(self.world.now(), NodeSimulationEvent::Ended { node: index, to, number, goodbye: None });
        }
    }

    /// Transfers the leadership to another manager with a quorum.
    pub fn transfer_leadership(&mut self) {
        let Some(leader) = self.leader() else { return };
        let heirs: Vec<usize> =
            (0..MANAGERS).filter(|heir| *heir != leader && self.has_quorum(*heir)).collect();
        if !heirs.is_empty() && !self.is_paused(leader) {
            let heir = heirs[self.world.random.below(heirs.len())];
            self.elect(heir);
            self.end_lead(leader);
        }
    }

    /// Changes a label of a node as a user would, possibly between the leader's decision and its write.
    pub fn edit(&mut self, index: usize) {
        let id = self.id(index);
        let Some(leader) = self.leader() else { return };
        if self.is_paused(leader) || !self.has_quorum(leader) {
            return;
        }
        let mut node =
            Node::clone(self.world.store.snapshot().nodes.get(id).expect("nodes are never removed"));
        node.spec.labels.insert("rack".into(), self.world.now().0.as_micros().to_string());
        self.apply(leader, vec![ProposedChange::Node(ObjectWrite::update(node))])
            .expect("the node has not changed");
        self.turn_at(leader, self.world.now());
    }

    pub(super) fn stall_later(&mut self, index: usize, mean: Duration) {
        let wait = mean.mul_f64(-(1.0 - self.world.random.fraction()).ln());
        self.schedule.at(self.world.now().plus(wait), NodeSimulationEvent::Stall(index));
    }
}
