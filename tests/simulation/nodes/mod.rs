//! Simulation of node states: nodes with gossip and sessions, and a leader that writes their states.
//!
//! Gossip runs in the simulator's world, which advances in steps of one millisecond. This file processes the events.
//! `faults` causes faults, `raft` simulates elections and the quorum, `talk` simulates the sessions, and
//! `writes` runs the leader's control loop.

mod events;
mod faults;
mod leader;
mod raft;
mod random_faults;
mod reconnect;
mod sessions;
mod tests;

use std::time::Duration;

use control::nodes::liveness::LivenessTimeouts;
use gossip::{GossipEvent, GossipUpdate};
use model::object::{LivenessPreset, Node, NodeRole, NodeState};
use model::random::{Random, SeededRandom};
use model::time::{Monotonic, Timestamp};
use server::leader::from_gossip;
use store::{ApplyResult, ClusterStore, ObjectWrite, Proposal, ProposedChange};

use self::events::NodeSimulationEvent;
use self::leader::LeadingManager;
use self::reconnect::{NodeSessionPhase, SimulatedNodeSession};
use crate::gossip::cluster::{GossipWorld, MANAGERS};
use crate::invariants::silent_is_down_soon;
use crate::invariants::time_goes_forward::TimeGoesForward;
use crate::world::events::EventSchedule;
use crate::world::{ms, seconds};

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
