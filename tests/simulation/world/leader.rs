//! Terms, and the real control loop of each manager that acts as the leader.

use std::collections::VecDeque;

use control::control_loop::{ControlMachine, ControlSettings};
use control::load::LeaderLoad;
use control::nodes::liveness::SessionActivity;
use control::topic::{ControlDecision, ControlEvent, ControlView, GossipSighting, SessionEvent};
use model::object::{NodeDescription, NodeId};
use model::time::Monotonic;
use store::MemberStatus;
use transport::Peer;

use super::World;
use super::fixtures::peer;
use super::proposals::ProposalInFlight;

/// The inputs of a decision in addition to the store and the time. `ControlView` describes the fields.
pub struct LeaderObservations<'a> {
    pub session: &'a dyn Fn(NodeId) -> Option<SessionActivity>,
    pub gossip: &'a dyn Fn(NodeId) -> Option<GossipSighting>,
    pub members: &'a dyn Fn() -> Vec<MemberStatus>,
    pub load: Option<&'a LeaderLoad>,
    pub has_majority: bool,
}

impl Default for LeaderObservations<'_> {
    fn default() -> Self {
        Self { session: &|_| None, gossip: &|_| None, members: &Vec::new, load: None, has_majority: true }
    }
}

pub(super) struct SimulatedLeader {
    pub term: u64,
    pub control: ControlMachine,
    /// Proposals that have no result yet, in the order of the log.
    pub in_flight: VecDeque<ProposalInFlight>,
}

impl World {
    /// Begins a new term, and starts its leader immediately.
    pub fn elect(&mut self, leader: Peer) {
        self.begin_term();
        self.start_leader(leader);
    }

    /// Begins a new term. The leaders of earlier terms keep deciding, but can no longer write.
    pub fn begin_term(&mut self) {
        self.term += 1;
    }

    /// Starts the control loop of the current term. It only has the state in the store.
    pub fn start_leader(&mut self, me: Peer) {
        let settings = ControlSettings { me, ..self.settings };
        let control = ControlMachine::new(settings, &self.store.snapshot(), self.now);
        self.leaders
            .insert(me.node, SimulatedLeader { term: self.term, control, in_flight: VecDeque::new() });
    }

    /// Stops the control loop of a manager. Its proposals in flight are lost.
    pub fn stop_leader(&mut self, manager: NodeId) {
        self.leaders.remove(&manager);
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns the term in which a manager acts as the leader.
    pub fn term_of(&self, manager: NodeId) -> Option<u64> {
        self.leaders.get(&manager).map(|leader| leader.term)
    }

    /// Returns the leader of the current term, if it runs.
    pub fn leader(&self) -> Option<NodeId> {
        self.leaders.iter().find(|(_, leader)| leader.term == self.term).map(|(node, _)| *node)
    }

    /// Returns the control loop of the current leader.
    pub fn control(&self) -> &ControlMachine {
        &self.leaders[&self.leader().expect("the cluster has a leader")].control
    }

    pub fn control_mut(&mut self) -> &mut ControlMachine {
        &mut self.leader_mut(self.leader().expect("the cluster has a leader")).control
    }

    /// Passes an event to the current leader. Without a leader, the event is lost.
    pub fn notify(&mut self, event: ControlEvent) {
        if let Some(leader) = self.leader() {
            self.notify_manager(leader, event);
        }
    }

    /// Passes an event to a leader of any term.
    pub fn notify_manager(&mut self, leader: NodeId, event: ControlEvent) {
        self.leader_mut(leader).control.receive(event);
    }

    /// Passes the events of a new session to a leader.
    pub fn open_session(&mut self, leader: NodeId, node: NodeId, description: NodeDescription) {
        let addr = peer(node).addr.to_string();
        let described = SessionEvent::Described { node, description: Box::new(description), addr };
        self.notify_manager(leader, ControlEvent::Session(described));
        self.notify_manager(leader, ControlEvent::Session(SessionEvent::Opened(node)));
    }

    /// Returns the time at which a leader must run again, unless an event arrives or the store changes earlier.
    pub fn next_at(&self, leader: NodeId) -> Option<Monotonic> {
        let leader = self.leaders.get(&leader)?;
        leader.in_flight.front().map(|flight| flight.ends_at).or_else(|| leader.control.next_at(self.now))
    }

    /// Makes the next decision that is due, and sends its proposals. The caller carries out its other parts.
    pub fn decide(&mut self, leader: NodeId, observed: LeaderObservations<'_>) -> Option<ControlDecision> {
        let wall = self.wall_of(leader);
        let control = &mut self.leaders.get_mut(&leader)?.control;
        // If the first call ends a pass, the second call can begin the next pass.
        let mut next_topic = || control.next_topic(&self.store, self.now, wall);
        let topic = next_topic().or_else(next_topic)?;
        let view = ControlView {
            session: observed.session,
            gossip: observed.gossip,
            members: &(observed.members)(),
            load: observed.load.cloned().unwrap_or_default(),
            has_majority: observed.has_majority,
            ..ControlView::new(&self.store, self.now, wall)
        };
        let (decision, tables) = control.decide(topic, &view, &mut self.ids);
        self.send_proposals(leader, &decision.proposals, &tables);
        Some(decision)
    }

    pub(super) fn leader_mut(&mut self, manager: NodeId) -> &mut SimulatedLeader {
        self.leaders.get_mut(&manager).expect("the manager is a leader")
    }
}
