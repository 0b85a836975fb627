//! Runs the control loop of each leader, and writes its proposals after a delay if the leader has a quorum.

use std::collections::BTreeMap;

use control::machine::{ControlMachine, ControlSettings};
use control::topic::{ControlEvent, ControlView};
use model::limits::LEADER_WAIT;
use model::object::{Node, NodeId, NodeState};
use model::random::Random;
use model::time::Monotonic;
use server::leader::from_gossip;
use store::{ObjectWrite, ProposedChange};

use super::sessions::SimulatedLeaderSession;
use super::{NodeSimulation, NodeSimulationEvent, NodeStateChange};
use crate::invariants::heard_is_never_down::{self, ActualNodeState};
use crate::world::control::{next_decision, peer};
use crate::world::ms;

/// A manager that acts as the leader. It may not have noticed yet that a newer leader exists.
pub struct LeadingManager {
    pub term: u64,
    pub since: Monotonic,
    pub sessions: BTreeMap<NodeId, SimulatedLeaderSession>,
    /// Time of the next call of the control loop.
    pub turn_at: Option<Monotonic>,
    control: ControlMachine,
    writing: Option<PendingNodeWrite>,
}

struct PendingNodeWrite {
    decided_at: Monotonic,
    proposals: Vec<Vec<ProposedChange>>,
    /// The leader's sessions at the time of the decision.
    sessions: BTreeMap<NodeId, SimulatedLeaderSession>,
}

impl NodeSimulation {
    /// Runs a full pass of the leader and returns the changes that it would write.
    pub fn would_write(&mut self) -> Vec<ProposedChange> {
        let leader = self.leader().expect("the cluster has a leader");
        self.lead(leader).control.request_full_pass();
        self.decide(leader);
        self.lead(leader).writing.as_ref().map(|write| write.proposals.concat()).unwrap_or_default()
    }

    pub(super) fn begin_lead(&mut self, manager: usize, term: u64) {
        let (since, settings) = (self.world.now, ControlSettings::new(peer(self.world.nodes[manager].id)));
        let control = ControlMachine::new(settings, &self.store.snapshot(), since);
        let sessions = BTreeMap::new();
        self.leads[manager] =
            Some(LeadingManager { term, since, sessions, turn_at: None, control, writing: None });
        self.world.with_membership(manager, |membership, now| membership.lead(now, term));
        self.leader_learned(manager, manager);
        self.turn_at(manager, since);
    }

    pub(super) fn notify_leader(&mut self, manager: usize, event: ControlEvent) {
        if let Some(lead) = &mut self.leads[manager] {
            lead.control.receive(event);
            self.turn_at(manager, self.world.now);
        }
    }

    /// Schedules a call of the manager's control loop, unless an earlier call is scheduled.
    pub(super) fn turn_at(&mut self, manager: usize, at: Monotonic) {
        let lead = self.lead(manager);
        if lead.turn_at.is_none_or(|before| at < before) {
            lead.turn_at = Some(at);
            let term = lead.term;
            self.schedule.at(at, NodeSimulationEvent::Turn { manager, term });
        }
    }

    pub(super) fn turn(&mut self, manager: usize, term: u64) {
        let now = self.world.now;
        let Some(lead) = self.leads[manager].as_mut().filter(|lead| lead.term == term) else { return };
        if lead.turn_at.take_if(|at| *at <= now).is_some() {
            self.decide(manager);
        }
    }

    /// Completes the pending write if the manager still has a quorum. Otherwise, checks again later until the leader
    /// gives up.
    pub(super) fn written(&mut self, manager: usize, term: u64) {
        let now = self.world.now;
        let can_write =
            self.raft.leader == Some(manager) && self.raft.term == term && self.has_quorum(manager);
        let Some(lead) = self.leads[manager].as_mut().filter(|lead| lead.term == term) else { return };
        let Some(write) =
            lead.writing.take_if(|write| can_write || now.since(write.decided_at) >= LEADER_WAIT)
        else {
            return self.schedule.at(now.plus(ms(20)), NodeSimulationEvent::Written { manager, term });
        };
        for changes in &write.proposals {
            let (store, before) = (self.store.clone(), self.store.snapshot());
            let is_written = can_write && self.apply(manager, changes.clone()).is_ok();
            for change in changes.iter().filter(|_| is_written) {
                let ProposedChange::Node(ObjectWrite::Update { value, .. }) = change else { continue };
                if before.nodes.get(value.id).expect("the node existed").status.state != value.status.state {
                    self.record_state_change(value, &write);
                }
            }
            self.lead(manager).control.proposal_ended(&store, changes, is_written);
        }
        self.decide(manager);
    }

    /// Runs the control loop until it waits for a write or for a later time.
    fn decide(&mut self, manager: usize) {
        let (now, wall) = (self.world.now, self.wall(manager));
        // Raft notices the loss of the quorum only after a timeout.
        let had_quorum = now.since(self.raft.last_quorum_at) < self.raft.election_timeout;
        let has_majority = self.has_quorum(manager) || (self.raft.leader == Some(manager) && had_quorum);
        let lead = self.leads[manager].as_mut().expect("the manager is a leader");
        loop {
            let view = ControlView {
                session: &|node| lead.sessions.get(&node).map(|open| open.line),
                gossip: &|node| {
                    self.world.membership(manager).member(node).copied().map(from_gossip::sighting)
                },
                has_majority,
                ..ControlView::new(&self.store, now, wall)
            };
            let Some((decision, _)) = next_decision(&mut lead.control, &view, &mut self.random) else {
                break;
            };
            for id in decision.probes {
                let open = lead.sessions.get_mut(&id).expect("only nodes with a session are probed");
                open.line.unanswered_probe = Some(now);
                let node = self.world.index_of(id);
                self.schedule.at(now, NodeSimulationEvent::Ask { node, to: manager, number: open.number });
            }
            if !decision.proposals.is_empty() {
                let (proposals, sessions) = (decision.proposals, lead.sessions.clone());
                lead.writing = Some(PendingNodeWrite { decided_at: now, proposals, sessions });
                let commit = ms(1) + ms(7).mul_f64(self.random.fraction());
                self.schedule.at(now.plus(commit), NodeSimulationEvent::Written { manager, term: lead.term });
            }
        }
        if let Some(at) = lead.control.next_at(now) {
            self.turn_at(manager, at);
        }
    }

    fn record_state_change(&mut self, node: &Node, write: &PendingNodeWrite) {
        let (index, to) = (self.world.index_of(node.id), node.status.state);
        self.state_changes.push(NodeStateChange { at: self.world.now, node: index, to });
        if to == NodeState::Down {
            let heard_at = write.sessions.get(&node.id).map(|open| open.line.last_message);
            let truth = ActualNodeState { well_since: self.well_since[index], heard_at };
            heard_is_never_down::check(node, truth, self.patience.probe_timeout, write.decided_at);
        }
    }

    fn lead(&mut self, manager: usize) -> &mut LeadingManager {
        self.leads[manager].as_mut().expect("the manager is a leader")
    }
}
