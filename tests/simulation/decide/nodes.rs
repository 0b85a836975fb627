//! Simulation of node states: nodes with gossip and sessions, and a leader that writes their states.
//!
//! Gossip runs in the simulator's world, which advances in steps of one millisecond. This file processes the events.
//! `faults` causes faults, `raft` simulates elections and the quorum, `talk` simulates the sessions, and
//! `writes` runs the leader's control loop.

mod faults;
mod raft;
mod talk;
mod writes;

use std::time::Duration;

use control::nodes::liveness::{self, LivenessTimeouts};
use control::topic::{ControlEvent, SessionEvent};
use gossip::{GossipEvent, GossipUpdate};
use model::object::{LivenessPreset, Node, NodeRole, NodeState};
use model::random::{Random, SeededRandom};
use model::time::{Monotonic, Timestamp};
use model::wire::session::GoodbyeReason;
use server::leader::from_gossip;
use store::{ApplyResult, ClusterStore, ObjectWrite, Proposal, ProposedChange};

use self::writes::LeadingManager;
use super::schedule::EventSchedule;
use super::sessions::{NodeSessionPhase, SimulatedNodeSession};
use crate::invariants::silent_is_down_soon;
use crate::invariants::time_goes_forward::TimeGoesForward;
use crate::simulator::world::{GossipWorld, MANAGERS};
use crate::simulator::{ms, seconds};

/// Time after which a connection without any data is closed.
const IDLE: Duration = seconds(10);
/// Interval at which an idle connection is probed.
const PROBE: Duration = seconds(1);
const RAFT_LOOKS: Duration = ms(25);
const WALL: u64 = 1_800_000_000_000_000_000;

pub struct NodeSimulation {
    pub world: GossipWorld,
    pub store: ClusterStore,
    pub state_changes: Vec<NodeStateChange>,
    /// Maximum time until a failed node is marked down, while the leader does not change.
    pub silence_bound: Duration,
    /// Additional time while the leader suspects itself. A single fault must not cause this.
    pub self_doubt_bound: Duration,
    pub patience: LivenessTimeouts,
    /// Deviation of each manager's wall clock, in nanoseconds.
    pub skew: Vec<i64>,
    sessions: Vec<SimulatedNodeSession>,
    leads: Vec<Option<LeadingManager>>,
    raft: SimulatedRaft,
    well_since: Vec<Option<Monotonic>>,
    paused_until: Vec<Option<Monotonic>>,
    /// `true` for nodes that have announced their exit and are about to exit.
    stopping: Vec<bool>,
    /// `true` for nodes that announced their exit before they last stopped.
    parted: Vec<bool>,
    stalls: Option<(Duration, Duration)>,
    time: TimeGoesForward,
    random: SeededRandom,
    schedule: EventSchedule<NodeSimulationEvent>,
}

/// Change of a node's state in the store.
#[derive(Clone, Copy, Debug)]
pub struct NodeStateChange {
    pub at: Monotonic,
    pub node: usize,
    pub to: NodeState,
}

struct SimulatedRaft {
    term: u64,
    leader: Option<usize>,
    last_quorum_at: Monotonic,
    /// Time since which the leader had a quorum at every check.
    quorum_since: Monotonic,
    election_timeout: Duration,
}

#[derive(Clone, Copy, Debug)]
enum NodeSimulationEvent {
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
    Written { manager: usize, term: u64 },
    Elected { manager: usize, term: u64 },
    Raft,
    Resume(usize),
    Stall(usize),
    Exit(usize),
}

impl NodeSimulation {
    /// Starts a cluster with a leader and waits until all nodes are ready.
    pub fn ready(seed: u64, count: usize) -> Self {
        let world = GossipWorld::converged(seed, count);
        let now = world.now;
        let mut cluster = Self {
            store: ClusterStore::new(),
            state_changes: Vec::new(),
            silence_bound: silent_is_down_soon::WORST,
            self_doubt_bound: Duration::ZERO,
            patience: LivenessTimeouts::of(LivenessPreset::Lan),
            skew: vec![0; count],
            sessions: vec![SimulatedNodeSession::new(); count],
            leads: (0..count).map(|_| None).collect(),
            raft: SimulatedRaft {
                term: 1,
                leader: Some(0),
                last_quorum_at: now,
                quorum_since: now,
                election_timeout: ms(400),
            },
            well_since: vec![Some(now); count],
            paused_until: vec![None; count],
            stopping: vec![false; count],
            parted: vec![false; count],
            stalls: None,
            time: TimeGoesForward::default(),
            random: SeededRandom::new(seed, "cluster"),
            schedule: EventSchedule::new(),
            world,
        };
        for index in 0..count {
            let role = if index < MANAGERS { NodeRole::Manager } else { NodeRole::Worker };
            let node = Node::new(cluster.world.nodes[index].id, role, Default::default());
            cluster
                .apply(0, vec![ProposedChange::Node(ObjectWrite::create(node))])
                .expect("the node does not exist yet");
            cluster.sessions[index].reset(NodeSessionPhase::Waiting);
            cluster.wait(index);
        }
        cluster.schedule.at(now, NodeSimulationEvent::Elected { manager: 0, term: 1 });
        cluster.schedule.at(now, NodeSimulationEvent::Raft);
        assert!(cluster.settle(seconds(10)).is_some(), "all nodes must be ready within 10 s");
        cluster.run(seconds(5));
        cluster.state_changes.clear();
        cluster
    }

    pub fn run(&mut self, duration: Duration) {
        let end = self.world.now.plus(duration);
        while self.world.now < end {
            let next = self.schedule.next_at().unwrap_or(end).min(end).min(self.world.now.plus(ms(1)));
            self.world.run(next.since(self.world.now));
            self.process_gossip();
            while let Some((_, what)) = self.schedule.pop(self.world.now) {
                self.handle_event(what);
            }
        }
    }

    pub fn run_until(&mut self, longest: Duration, done: impl Fn(&Self) -> bool) -> Option<Duration> {
        let begin = self.world.now;
        while self.world.now.since(begin) <= longest {
            if done(self) {
                return Some(self.world.now.since(begin));
            }
            self.run(ms(5));
        }
        None
    }

    /// Runs until exactly the running nodes are `ready` in the store and all others are `down`.
    pub fn settle(&mut self, longest: Duration) -> Option<Duration> {
        self.run_until(longest, |cluster| {
            (0..cluster.world.nodes.len()).all(|index| {
                let runs = cluster.runs(index);
                cluster.state(index) == if runs { NodeState::Ready } else { NodeState::Down }
            })
        })
    }

    pub fn state(&self, index: usize) -> NodeState {
        let id = self.world.nodes[index].id;
        self.store.snapshot().nodes.get(id).map(|node| node.status.state).unwrap_or_default()
    }

    pub fn leader(&self) -> Option<usize> {
        self.raft.leader.filter(|leader| self.leads[*leader].is_some())
    }

    pub fn runs(&self, index: usize) -> bool {
        self.world.nodes[index].membership.is_some()
    }

    pub fn is_paused(&self, index: usize) -> bool {
        self.paused_until[index].is_some()
    }

    pub fn random_below(&mut self, bound: usize) -> usize {
        (self.random.fraction() * bound as f64) as usize
    }

    /// Describes the leaders and sessions for error messages.
    pub fn describe(&self) -> String {
        let leads = self.leads.iter().map(|lead| lead.as_ref().map(|lead| lead.term));
        let leads: Vec<_> = leads.take(MANAGERS).collect();
        let runs: Vec<bool> = (0..self.world.nodes.len()).map(|index| self.runs(index)).collect();
        format!("leader {:?} of {leads:?}, running {runs:?}, {:?}", self.raft.leader, self.sessions)
    }

    fn process_gossip(&mut self) {
        for noticed in std::mem::take(&mut self.world.log) {
            if let GossipEvent::LeaderHint(hint) = noticed.event {
                self.leader_learned(noticed.by, self.world.index_of(hint.node));
            }
            if let Some(event) = from_gossip::event(GossipUpdate::Event(noticed.event)) {
                self.notify_leader(noticed.by, event);
            }
        }
    }

    /// Processes the leader that a node has learned through gossip.
    fn leader_learned(&mut self, node: usize, leader: usize) {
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

    fn follow_hint(&mut self, node: usize, to: usize) {
        let session = &mut self.sessions[node];
        if !std::mem::take(&mut session.gossip_changed) || session.gossip == Some(to) {
            return;
        }
        session.hint = session.gossip;
        let number = session.number;
        self.send(node, to, NodeSimulationEvent::Ended { node, to, number, goodbye: None });
        self.wait(node);
    }

    fn wait(&mut self, node: usize) {
        let fraction = self.random.fraction();
        let session = &mut self.sessions[node];
        let number = session.begin(NodeSessionPhase::Waiting);
        let pause = session.next_pause(fraction);
        let pause = if session.gossip_changed { Duration::ZERO } else { pause };
        self.schedule.at(self.world.now.plus(pause), NodeSimulationEvent::Knock { node, number });
    }

    /// Schedules the arrival of a message. Returns `false` if there is no connection. Lost packets only delay a
    /// message, because they are sent again.
    fn send(&mut self, from: usize, to: usize, what: NodeSimulationEvent) -> bool {
        let reached = self.runs(to) && self.world.network.connects(from, to);
        if reached {
            let at = self.world.now.plus(self.travel());
            self.schedule.at(at, what);
        }
        reached
    }

    fn travel(&mut self) -> Duration {
        let mut delay = self.world.network.delay + self.world.network.jitter.mul_f64(self.random.fraction());
        let mut again = ms(40);
        while self.random.fraction() * 100.0 < self.world.network.loss_percent {
            delay += again;
            again *= 2;
        }
        delay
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
            NodeSimulationEvent::Turn { manager, .. }
            | NodeSimulationEvent::Written { manager, .. }
            | NodeSimulationEvent::Elected { manager, .. } => Some(manager),
            NodeSimulationEvent::Raft | NodeSimulationEvent::Resume(_) | NodeSimulationEvent::Stall(_) => {
                None
            }
        }
    }

    fn handle_event(&mut self, what: NodeSimulationEvent) {
        let now = self.world.now;
        if let Some(until) = Self::owner(what).and_then(|owner| self.paused_until[owner]) {
            // Events during a pause happen in random order after the machine has resumed.
            let uneven = Duration::from_micros((self.random.fraction() * 900.0) as u64 + 1);
            let at = until.plus(uneven);
            if let NodeSimulationEvent::Turn { manager, term } = what
                && let Some(lead) = self.leads[manager].as_mut().filter(|lead| lead.term == term)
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
                if self.sessions[node].number == number && self.world.network.connects(node, to) {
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
                let id = self.world.nodes[node].id;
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
                match end <= now {
                    true => self.handle_event(NodeSimulationEvent::Ended { node, to, number, goodbye: None }),
                    false => self.schedule.at(end, what),
                }
            }
            NodeSimulationEvent::Turn { manager, term } => self.turn(manager, term),
            NodeSimulationEvent::Written { manager, term } => self.written(manager, term),
            NodeSimulationEvent::Elected { manager, term } => {
                if self.raft.leader == Some(manager) && self.raft.term == term && self.runs(manager) {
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
                let length = longest.mul_f64(self.random.fraction());
                self.pause(index, length);
                self.stall_later(index, mean + length);
            }
            // The node may have crashed and restarted since it announced its exit.
            NodeSimulationEvent::Exit(index) if self.stopping[index] => self.crash(index),
            NodeSimulationEvent::Exit(_) => {}
        }
    }

    fn apply(&mut self, manager: usize, changes: Vec<ProposedChange>) -> ApplyResult {
        let at = self.wall(manager);
        let index = self.store.snapshot().version.0 + 1;
        let outcome = self.store.apply(index, Proposal { id: self.random.next_u64().max(1), at, changes });
        self.time.check(&self.store.snapshot());
        outcome
    }

    fn wall(&self, manager: usize) -> Timestamp {
        let true_time = WALL + u64::try_from(self.world.now.0.as_nanos()).expect("the simulation is short");
        Timestamp(true_time.saturating_add_signed(self.skew[manager]))
    }
}
