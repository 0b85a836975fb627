//! The events of sessions, Raft and pauses, and their effects. Events wait while their node is paused.

use std::time::Duration;

use control::nodes::liveness::{self};
use control::topic::{ControlEvent, SessionEvent};
use model::random::Random;
use model::wire::session::GoodbyeReason;

use super::reconnect::NodeSessionPhase;
use super::{IDLE, NodeSimulation, PROBE};

#[derive(Clone, Copy, Debug)]
pub enum NodeSimulationEvent {
    Knock { node: usize, number: u64 },
    Hello { node: usize, to: usize, number: u64 },
    Welcome { node: usize, to: usize, number: u64 },
    Refused { node: usize, number: u64, leader: Option<usize> },
    Lost { node: usize, number: u64 },
    GiveUp { node: usize, number: u64 },
    Probe { node: usize, number: u64 },
    Probed { node: usize, to: usize, number: u64 },
    Ask { node: usize, to: usize, number: u64 },
    Asked { node: usize, to: usize, number: u64 },
    Here { node: usize, to: usize, number: u64 },
    Ended { node: usize, to: usize, number: u64, goodbye: Option<GoodbyeReason> },
    Idle { node: usize, to: usize, number: u64 },
    Turn { manager: usize, term: u64 },
    Elected { manager: usize, term: u64 },
    Raft,
    Resume(usize),
    Stall(usize),
    Exit(usize),
}

impl NodeSimulation {
    pub(super) fn handle_event(&mut self, what: NodeSimulationEvent) {
        let now = self.world.now();
        if let Some(until) = Self::owner(what).and_then(|owner| self.paused_until[owner]) {
            // Events during a pause happen in random order after the machine has resumed.
            let uneven = Duration::from_micros((self.world.random.fraction() * 900.0) as u64 + 1);
            let at = until.plus(uneven);
            if let NodeSimulationEvent::Turn { manager, term } = what
                && let Some(lead) = self.lead_in_term(manager, term)
                && lead.turn_at.is_some()
            {
                lead.turn_at = Some(at);
            }
            self.schedule.at(at, what);
            return;
        }
        match what {
            NodeSimulationEvent::Knock { node, number } => self.connect(node, number),
            NodeSimulationEvent::Hello { node, to, number } => self.accept(node, to, number),
            NodeSimulationEvent::Welcome { node, to, number } => {
                let session = &mut self.sessions[node];
                if session.number == number && session.line == NodeSessionPhase::Knocking(to) {
                    session.open(to, now);
                    self.schedule.at(now.plus(PROBE), NodeSimulationEvent::Probe { node, number });
                    self.follow_hint(node, to);
                }
            }
            NodeSimulationEvent::Refused { node, number, leader } => {
                if self.sessions[node].number == number {
                    self.sessions[node].hint = leader;
                    self.wait(node);
                }
            }
            NodeSimulationEvent::Lost { node, number } => {
                if self.sessions[node].number == number {
                    self.wait(node);
                }
            }
            NodeSimulationEvent::GiveUp { node, number } => {
                let session = &self.sessions[node];
                if session.number == number && matches!(session.line, NodeSessionPhase::Knocking(_)) {
                    self.wait(node);
                }
            }
            NodeSimulationEvent::Probe { node, number } => self.probe(node, number),
            NodeSimulationEvent::Probed { node, to, number } => self.probed(node, to, number),
            NodeSimulationEvent::Ask { node, to, number } => self.ping(node, to, number),
            NodeSimulationEvent::Asked { node, to, number } => {
                if self.sessions[node].number == number && self.gossip.network.connects(node, to) {
                    let at = now.plus(self.travel());
                    self.schedule.at(at, NodeSimulationEvent::Here { node, to, number });
                }
            }
            NodeSimulationEvent::Here { node, to, number } => {
                if let Some(open) = self.open_at(to, node, number) {
                    open.line = liveness::SessionActivity::active_at(now);
                    open.alive_at = now;
                }
            }
            NodeSimulationEvent::Ended { node, to, number, goodbye } => {
                let id = self.id(node);
                if self.open_at(to, node, number).is_some() {
                    if let Some(parting) = goodbye {
                        self.notify_leader(to, ControlEvent::Session(SessionEvent::Goodbye(id, parting)));
                    }
                    self.leads[to].as_mut().expect("the session is open").sessions.remove(&id);
                    self.notify_leader(to, ControlEvent::Session(SessionEvent::Closed(id)));
                }
            }
            NodeSimulationEvent::Idle { node, to, number } => {
                let Some(open) = self.open_at(to, node, number) else { return };
                let end = open.alive_at.plus(IDLE);
                if end <= now {
                    self.handle_event(NodeSimulationEvent::Ended { node, to, number, goodbye: None });
                } else {
                    self.schedule.at(end, what);
                }
            }
            NodeSimulationEvent::Turn { manager, term } => self.turn(manager, term),
            NodeSimulationEvent::Elected { manager, term } => {
                if self.raft.leader == Some(manager) && self.world.term() == term && self.runs(manager) {
                    self.begin_lead(manager, term);
                }
            }
            NodeSimulationEvent::Raft => self.look_at_raft(),
            NodeSimulationEvent::Resume(index) => {
                if self.paused_until[index].is_some_and(|until| until <= now) {
                    self.paused_until[index] = None;
                    self.update_health(index);
                }
            }
            NodeSimulationEvent::Stall(index) => {
                let Some((mean, longest)) = self.stalls else { return };
                let length = longest.mul_f64(self.world.random.fraction());
                self.pause(index, length);
                self.stall_later(index, mean + length);
            }
            // The node may have crashed and restarted since it announced its exit.
            NodeSimulationEvent::Exit(index) if self.stopping[index] => self.crash(index),
            NodeSimulationEvent::Exit(_) => {}
        }
    }

    /// Returns the node that must be running for this event, or `None` if the event does not depend on a node.
    fn owner(what: NodeSimulationEvent) -> Option<usize> {
        match what {
            NodeSimulationEvent::Knock { node, .. }
            | NodeSimulationEvent::Welcome { node, .. }
            | NodeSimulationEvent::Refused { node, .. }
            | NodeSimulationEvent::Lost { node, .. }
            | NodeSimulationEvent::GiveUp { node, .. }
            | NodeSimulationEvent::Probe { node, .. }
            | NodeSimulationEvent::Asked { node, .. }
            | NodeSimulationEvent::Exit(node) => Some(node),
            NodeSimulationEvent::Hello { to, .. }
            | NodeSimulationEvent::Probed { to, .. }
            | NodeSimulationEvent::Ask { to, .. }
            | NodeSimulationEvent::Here { to, .. }
            | NodeSimulationEvent::Ended { to, .. }
            | NodeSimulationEvent::Idle { to, .. } => Some(to),
            NodeSimulationEvent::Turn { manager, .. } | NodeSimulationEvent::Elected { manager, .. } => {
                Some(manager)
            }
            NodeSimulationEvent::Raft | NodeSimulationEvent::Resume(_) | NodeSimulationEvent::Stall(_) => {
                None
            }
        }
    }
}
