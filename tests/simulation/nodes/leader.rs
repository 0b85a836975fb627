//! The managers that act as the leader: when their control loops run, what they observe, and the checks of their writes.

use std::collections::BTreeMap;

use control::topic::ControlEvent;
use model::object::{Node, NodeId, NodeState};
use model::time::Monotonic;
use server::leader::from_gossip;
use store::{ObjectWrite, ProposedChange};

use super::sessions::SimulatedLeaderSession;
use super::{NodeSimulation, NodeSimulationEvent, NodeStateChange};
use crate::invariants::heard_is_never_down::{self, ActualNodeState};
use crate::world::fixtures::peer;
use crate::world::{DecidedProposal, LeaderObservations, Simulation, World};

/// A manager that acts as the leader. It may not have noticed yet that a newer leader exists.
#[derive(Default)]
pub struct LeadingManager {
    pub since: Monotonic,
    pub sessions: BTreeMap<NodeId, SimulatedLeaderSession>,
    /// Time of the next call of the control loop.
    pub turn_at: Option<Monotonic>,
    /// The sessions at the time at which the proposals in flight were decided.
    sessions_at_decision: BTreeMap<NodeId, SimulatedLeaderSession>,
}

impl Simulation for NodeSimulation {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn decide(&mut self, leader: NodeId) -> bool {
        let now = self.world.now();
        let manager = self.gossip.index_of(leader);
        // Raft notices the loss of the quorum only after a timeout.
        let had_quorum = now.since(self.raft.last_quorum_at) < self.raft.election_timeout;
        let has_majority = self.has_quorum(manager) || (self.raft.leader == Some(manager) && had_quorum);
        let lead = self.leads[manager].as_mut().expect("the manager is a leader");
        let observed = LeaderObservations {
            session: &|node| lead.sessions.get(&node).map(|open| open.line),
            gossip: &|node| self.gossip.membership(manager).member(node).copied().map(from_gossip::sighting),
            has_majority,
            ..Default::default()
        };
        let Some(decision) = self.world.decide(leader, observed) else { return false };
        for id in decision.probes {
            let open = lead.sessions.get_mut(&id).expect("only nodes with a session are probed");
            open.line.unanswered_probe = Some(now);
            let node = self.gossip.index_of(id);
            self.schedule.at(now, NodeSimulationEvent::Ask { node, to: manager, number: open.number });
        }
        if !decision.proposals.is_empty() {
            lead.sessions_at_decision = lead.sessions.clone();
        }
        true
    }

    fn write_proposal(&mut self, proposal: DecidedProposal) -> bool {
        let manager = self.gossip.index_of(proposal.leader);
        let before = self.world.store.snapshot();
        if self.apply(manager, proposal.changes.clone()).is_err() {
            return false;
        }
        for change in &proposal.changes {
            let ProposedChange::Node(ObjectWrite::Update { value, .. }) = change else { continue };
            if before.nodes.get(value.id).expect("the node existed").status.state != value.status.state {
                self.record_state_change(manager, value, proposal.decided_at);
            }
        }
        true
    }

    fn reaches_quorum(&self, leader: NodeId) -> bool {
        self.has_quorum(self.gossip.index_of(leader))
    }
}

impl NodeSimulation {
    /// Runs a full pass of the leader and returns the changes that it would write.
    pub fn would_write(&mut self) -> Vec<ProposedChange> {
        let leader = self.leader().expect("the cluster has a leader");
        self.world.control_mut().request_full_pass();
        self.run_manager(leader);
        self.world.changes_in_flight(self.id(leader))
    }

    pub(super) fn begin_lead(&mut self, manager: usize, term: u64) {
        let since = self.world.now();
        self.world.start_leader(peer(self.id(manager)));
        self.leads[manager] = Some(LeadingManager { since, ..LeadingManager::default() });
        self.gossip.with_membership(manager, |membership, now| membership.lead(now, term));
        self.leader_learned(manager, manager);
        self.turn_at(manager, since);
    }

    pub(super) fn notify_leader(&mut self, manager: usize, event: ControlEvent) {
        if self.leads[manager].is_some() {
            self.world.notify_manager(self.id(manager), event);
            self.turn_at(manager, self.world.now());
        }
    }

    /// Schedules a call of the manager's control loop, unless an earlier call is scheduled.
    pub(super) fn turn_at(&mut self, manager: usize, at: Monotonic) {
        let lead = self.lead(manager);
        if lead.turn_at.is_none_or(|before| at < before) {
            lead.turn_at = Some(at);
            let term = self.world.term_of(self.id(manager)).expect("the manager is a leader");
            self.schedule.at(at, NodeSimulationEvent::Turn { manager, term });
        }
    }

    pub(super) fn turn(&mut self, manager: usize, term: u64) {
        let now = self.world.now();
        let Some(lead) = self.lead_in_term(manager, term) else { return };
        if lead.turn_at.take_if(|at| *at <= now).is_some() {
            self.run_manager(manager);
        }
    }

    pub(super) fn lead_in_term(&mut self, manager: usize, term: u64) -> Option<&mut LeadingManager> {
        let is_in_term = self.world.term_of(self.id(manager)) == Some(term);
        self.leads[manager].as_mut().filter(|_| is_in_term)
    }

    /// Runs the control loop of a manager, and schedules its next call.
    fn run_manager(&mut self, manager: usize) {
        self.run_leader(self.id(manager)).unwrap();
        if let Some(at) = self.world.next_at(self.id(manager)) {
            self.turn_at(manager, at);
        }
    }

    fn record_state_change(&mut self, manager: usize, node: &Node, decided_at: Monotonic) {
        let index = self.gossip.index_of(node.id);
        let to = node.status.state;
        self.state_changes.push(NodeStateChange { at: self.world.now(), node: index, to });
        if to == NodeState::Down {
            let heard_at =
                self.lead(manager).sessions_at_decision.get(&node.id).map(|open| open.line.last_message);
            let truth = ActualNodeState { well_since: self.well_since[index], heard_at };
            heard_is_never_down::check(node, truth, self.patience.probe_timeout, decided_at);
        }
    }

    fn lead(&mut self, manager: usize) -> &mut LeadingManager {
        self.leads[manager].as_mut().expect("the manager is a leader")
    }
}
