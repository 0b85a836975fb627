//! Sessions between nodes and the leader: how they start, which messages they transfer, and how both ends notice a
//! failure.

use std::time::Duration;

use control::nodes::liveness::SessionActivity;
use control::topic::{ControlEvent, SessionEvent};
use model::limits::SESSION_CONNECT_WAIT;
use model::object::NodeDescription;
use model::time::Monotonic;

use super::{IDLE, NodeSimulation, NodeSimulationEvent, PROBE};
use crate::decide::sessions::{NodeSessionPhase, SimulatedNodeSession};
use crate::simulator::ms;
use crate::simulator::world::MANAGERS;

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
        let id = self.world.nodes[node].id;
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
        if self.runs(to) && self.world.network.connects(node, to) {
            let at = self.world.now.plus(self.travel() + self.travel() + self.travel());
            self.schedule.at(at, NodeSimulationEvent::Hello { node, to, number });
        }
        self.schedule
            .at(self.world.now.plus(SESSION_CONNECT_WAIT), NodeSimulationEvent::GiveUp { node, number });
    }

    pub(super) fn accept(&mut self, node: usize, to: usize, number: u64) {
        let (now, id) = (self.world.now, self.world.nodes[node].id);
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
        let (description, addr) = (Box::new(NodeDescription::default()), "10.0.0.1:2377".into());
        self.notify_leader(
            to,
            ControlEvent::Session(SessionEvent::Described { node: id, description, addr }),
        );
        self.notify_leader(to, ControlEvent::Session(SessionEvent::Opened(id)));
        self.schedule.at(now.plus(IDLE), NodeSimulationEvent::Idle { node, to, number });
        self.send(to, node, NodeSimulationEvent::Welcome { node, to, number });
    }

    /// Probes an open connection, so that both ends notice if it fails.
    pub(super) fn probe(&mut self, node: usize, number: u64) {
        let now = self.world.now;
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
        let now = self.world.now;
        if !self.runs(to) || !self.world.network.connects(node, to) {
            return;
        }
        match self.open_at(to, node, number) {
            Some(open) => {
                open.alive_at = now;
                if self.world.network.connects(to, node) && self.sessions[node].number == number {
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
            self.schedule.at(self.world.now.plus(PING_RETRY), NodeSimulationEvent::Ask { node, to, number });
        }
    }
}
