//! Runs the leader's control loop and writes its proposals. They take time, and they or their responses can be lost.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use control::machine::{ControlMachine, ControlSettings};
use control::nodes::liveness::SessionActivity;
use control::topic::{ControlEvent, ControlReason, ControlView, SessionEvent, SessionId};
use model::object::NodeId;
use model::time::Monotonic;
use model::wire::assignment::TaskReport;
use store::{ProposedChange, Tables};

use super::cluster::SimulatedCluster;
use super::link::MessageToNode;
use crate::invariants::acknowledged_is_stored;
use crate::world::control::{DECISIONS_PER_MOMENT_MAX, gossip_node, next_decision, peer};

/// Node of the leader. It is not one of the machines.
const LEADER: NodeId = NodeId(0);

pub struct ClusterLeadership {
    control: ControlMachine,
    /// Proposals that were sent but have no result yet, in the order of the log.
    flights: VecDeque<PendingProposal>,
    /// Reports that the leader has not acknowledged yet, by session and number.
    reports: BTreeMap<(SessionId, u64), Vec<TaskReport>>,
}

struct PendingProposal {
    at: Duration,
    changes: Vec<ProposedChange>,
    decided_on: Tables,
    /// `true` if the proposal will be written. `is_answered` is `true` if the leader will receive the response.
    is_written: bool,
    is_answered: bool,
}

impl ClusterLeadership {
    pub fn receive_reports(&mut self, from: SessionId, number: u64, reports: Vec<TaskReport>) {
        self.reports.insert((from, number), reports.clone());
        self.control.receive(ControlEvent::Session(SessionEvent::Reports { from, number, reports }));
    }
}

impl SimulatedCluster {
    /// Removes the leader. Each of its pending proposals is either already in the log and still written, or lost.
    pub fn lose_leader(&mut self, gap: Duration) {
        let Some(leader) = self.leader.take() else { return };
        self.note("leader lost");
        for flight in leader.flights {
            if flight.is_written && self.below(2) == 0 {
                self.write_decided(&flight.decided_on, flight.changes);
            }
        }
        self.next_leader_at = self.now + gap;
        let nodes: Vec<NodeId> = self.links.keys().copied().collect();
        nodes.into_iter().for_each(|node| self.break_link(node));
    }

    pub(super) fn elect_leader(&mut self) {
        self.note("new leader");
        let settings = ControlSettings { tasks_max: self.decided_max, ..ControlSettings::new(peer(LEADER)) };
        let control = ControlMachine::new(settings, &self.store.snapshot(), Monotonic(self.now));
        self.leader = Some(ClusterLeadership { control, flights: VecDeque::new(), reports: BTreeMap::new() });
    }

    pub(super) fn notify_leader(&mut self, event: ControlEvent) {
        if let Some(leader) = &mut self.leader {
            leader.control.receive(event);
        }
    }

    /// Runs the control loop: passes the results of proposals to it, and lets it decide until nothing is due.
    pub(super) fn lead(&mut self) {
        let Some(mut leader) = self.leader.take() else { return };
        let is_idle = (0..DECISIONS_PER_MOMENT_MAX).any(|_| {
            self.complete_proposals(&mut leader);
            self.acknowledge(&mut leader);
            !self.decide(&mut leader)
        });
        if !is_idle {
            self.broken.get_or_insert("decisions cause each other endlessly".into());
        }
        self.leader = Some(leader);
    }

    /// Completes all proposals that are due: they are written or lost.
    fn complete_proposals(&mut self, leader: &mut ClusterLeadership) {
        while leader.flights.front().is_some_and(|flight| flight.at <= self.now) {
            let flight = leader.flights.pop_front().expect("a proposal is due");
            let changes = (self.tamper)(&self.store.snapshot(), flight.changes.clone());
            let written =
                flight.is_written && (changes.is_empty() || self.write_decided(&flight.decided_on, changes));
            leader.control.proposal_ended(&self.store, &flight.changes, written && flight.is_answered);
        }
    }

    fn acknowledge(&mut self, leader: &mut ClusterLeadership) {
        for (to, number) in leader.control.take_written_reports() {
            let reports = leader.reports.remove(&(to, number)).unwrap_or_default();
            if let Err(error) = acknowledged_is_stored::check(&self.store.snapshot(), to.node, &reports) {
                self.broken.get_or_insert(error);
            }
            let session = self.links.get_mut(&to.node).and_then(|link| link.session.as_mut());
            if let Some(session) = session.filter(|session| session.number == to.session) {
                session.down.send(
                    self.now,
                    MessageToNode::Reported(number),
                    &mut self.random,
                    self.unkind.doubled,
                );
            }
        }
    }

    /// Makes the next decision and sends its proposals. Returns `false` if no decision is due.
    fn decide(&mut self, leader: &mut ClusterLeadership) -> bool {
        let now = Monotonic(self.now);
        let view = ControlView {
            // A session breaks as soon as its node fails, so an open session needs no probes.
            session: &|node| self.links[&node].session.as_ref().map(|_| SessionActivity::active_at(now)),
            gossip: &|node| Some(gossip_node(peer(node), false, !self.links[&node].is_down)),
            ..ControlView::new(&self.store, now, self.wall())
        };
        let Some((decision, tables)) = next_decision(&mut leader.control, &view, &mut self.ids) else {
            return false;
        };
        for reason in decision.reasons {
            if let ControlReason::Service(why) = reason {
                self.note(format_args!("reason: {why}"));
            }
        }
        // There is only one log, so proposals are written in the order in which they were made.
        let mut at = self.now;
        for changes in decision.proposals {
            at += Duration::from_millis([0, 0, 20, 150][self.below(4) as usize]);
            let is_answered = self.unkind.proposals == 0 || self.below(self.unkind.proposals) > 0;
            let is_written = is_answered || self.below(2) == 0;
            leader.flights.push_back(PendingProposal {
                at,
                changes,
                decided_on: tables.clone(),
                is_written,
                is_answered,
            });
        }
        true
    }
}
