//! Sessions between nodes and the leader: how they start, which messages they transfer, and how both ends notice a
//! failure.

use std::time::Duration;

use control::nodes::liveness::SessionActivity;
use model::limits::SESSION_CONNECT_WAIT;
use model::object::NodeDescription;
use model::random::Random;
use model::time::Monotonic;

use super::reconnect::{NodeSessionPhase, SimulatedNodeSession};
use super::{IDLE, NodeSimulation, NodeSimulationEvent, PROBE};
use crate::gossip::cluster::MANAGERS;
use crate::world::ms;

/// Interval at which a health check is repeated until the node responds.
const PING_RETRY: Duration = ms(100);

/// The leader's side of a session.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedLeaderSession {
    pub number: u64,
    pub line: SessionActivity,
    /// Time at which the connection last delivered any data.
    pub alive_at: Monotonic,
}

impl NodeSimulation {
    /// Returns the manager's side of this session of a node, if it is open.
    pub(super) fn open_at(
        &mut self,
        manager: usize,
        node: usize,
        number: u64,
    ) -> Option<&mut SimulatedLeaderSession> {
        let id = self.id(node);
        let open = self.leads[manager].as_mut()?.sessions.get_mut(&id)?;
        (open.number == number).then_some(open)
    }

    pub(super) fn connect(&mut self, node: usize, number: u64) {
        if self.sessions[node].number != number || self.sessions[node].line != NodeSessionPhase::Waiting {
            return;
        }
        let session = &mut self.sessions[node];
        session.gossip_changed = false;
        let to = session.target(MANAGERS);
        let number = session.begin(NodeSessionPhase::Knocking(to));
        // The QUIC handshake takes a round trip before the first message can be sent.
        if self.runs(to) && self.gossip.network.connects(node, to) {
            let at = self.world.now().plus(self.travel() + self.travel() + self.travel());
            self.schedule.at(at, NodeSimulationEvent::Hello { node, to, number });
        }
        self.schedule
            .at(self.world.now().plus(SESSION_CONNECT_WAIT), NodeSimulationEvent::GiveUp { node, number });
    }

    pub(super) fn accept(&mut self, node: usize, to: usize, number: u64) {
        let now = self.world.now();
        let id = self.gossip.nodes[node].id;
        if !self.runs(to) || self.sessions[node].number != number {
            return;
        }
        let Some(lead) = &mut self.leads[to] else {
            let leader = self.raft.leader.filter(|leader| *leader != to);
            self.send(to, node, NodeSimulationEvent::Refused { node, number, leader });
            return;
        };
        let line = SessionActivity::active_at(now);
        lead.sessions.insert(id, SimulatedLeaderSession { number, line, alive_at: now });
        self.world.open_session(self.id(to), id, NodeDescription::default());
        self.turn_at(to, now);
        self.schedule.at(now.plus(IDLE), NodeSimulationEvent::Idle { node, to, number });
        self.send(to, node, NodeSimulationEvent::Welcome { node, to, number });
    }

    /// Probes an open connection, so that both ends notice if it fails.
    pub(super) fn probe(&mut self, node: usize, number: u64) {
        let now = self.world.now();
        let SimulatedNodeSession { line: NodeSessionPhase::Open(to), number: present, .. } =
            self.sessions[node]
        else {
            return;
        };
        if present != number {
            return;
        }
        if now.since(self.sessions[node].acknowledged_at) >= IDLE {
            self.wait(node);
            return;
        }
        self.send(node, to, NodeSimulationEvent::Probed { node, to, number });
        self.schedule.at(now.plus(PROBE), NodeSimulationEvent::Probe { node, number });
    }

    pub(super) fn probed(&mut self, node: usize, to: usize, number: u64) {
        let now = self.world.now();
        if !self.runs(to) || !self.gossip.network.connects(node, to) {
            return;
        }
        match self.open_at(to, node, number) {
            Some(open) => {
                open.alive_at = now;
                if self.gossip.network.connects(to, node) && self.sessions[node].number == number {
                    self.sessions[node].acknowledged_at = now;
                }
            }
            None => drop(self.send(to, node, NodeSimulationEvent::Lost { node, number })),
        }
    }

    /// Sends the leader's health check to a node, and repeats it until the node responds.
    pub(super) fn ping(&mut self, node: usize, to: usize, number: u64) {
        if self.open_at(to, node, number).is_some_and(|open| open.line.unanswered_probe.is_some()) {
            self.send(to, node, NodeSimulationEvent::Asked { node, to, number });
            self.schedule
                .at(self.world.now().plus(PING_RETRY), NodeSimulationEvent::Ask { node, to, number });
        }
    }

    /// Processes the leader that a node has learned through gossip.
    pub(super) fn leader_learned(&mut self, node: usize, leader: usize) {
        if self.sessions[node].gossip == Some(leader) {
            return;
        }
        let session = &mut self.sessions[node];
        session.gossip = Some(leader);
        session.gossip_changed = true;
        match session.line {
            NodeSessionPhase::Waiting => self.wait(node),
            NodeSessionPhase::Open(to) => self.follow_hint(node, to),
            NodeSessionPhase::Off | NodeSessionPhase::Knocking(_) => {}
        }
    }

    pub(super) fn follow_hint(&mut self, node: usize, to: usize) {
        let session = &mut self.sessions[node];
        if !std::mem::take(&mut session.gossip_changed) || session.gossip == Some(to) {
            return;
        }
        session.hint = session.gossip;
        let number = session.number;
        self.send(node, to, NodeSimulationEvent::Ended { node, to, number, goodbye: None });
        self.wait(node);
    }

    pub(super) fn wait(&mut self, node: usize) {
        let fraction = self.world.random.fraction();
        let session = &mut self.sessions[node];
        let number = session.begin(NodeSessionPhase::Waiting);
        let pause = session.next_pause(fraction);
        let pause = if session.gossip_changed { Duration::ZERO } else { pause };
        self.schedule.at(self.world.now().plus(pause), NodeSimulationEvent::Knock { node, number });
    }

    /// Schedules the arrival of a message. Returns `false` if there is no connection. Lost packets only delay a
    /// message, because they are sent again.
    pub(super) fn send(&mut self, from: usize, to: usize, what: NodeSimulationEvent) -> bool {
        let reached = self.runs(to) && self.gossip.network.connects(from, to);
        if reached {
            let at = self.world.now().plus(self.travel());
            self.schedule.at(at, what);
        }
        reached
    }

    pub(super) fn travel(&mut self) -> Duration {
        let mut delay =
            self.gossip.network.delay + self.gossip.network.jitter.mul_f64(self.world.random.fraction());
        let mut again = ms(40);
        while self.world.random.fraction() * 100.0 < self.gossip.network.loss_percent {
            delay += again;
            again *= 2;
        }
        delay
    }
}
