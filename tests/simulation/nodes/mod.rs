//! Simulation of node states: nodes with gossip and sessions, and a leader that writes their states.
//!
//! Real gossip runs next to the `World`, and both advance in steps of at most one millisecond.
//!
//! - `events`: processes the events. `faults`: causes faults. `raft`: elections and the quorum.
//! - `sessions` and `reconnect`: the sessions of the nodes. `leader`: the observations and writes of each leader.
//! - `tests` and `random_faults`: the stories and their assertions.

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
use model::object::{LivenessPreset, Node, NodeId, NodeRole, NodeState};
use model::random::SeededRandom;
use model::time::Monotonic;
use server::leader::from_gossip;
use store::{ApplyResult, ObjectWrite, ProposedChange};

use self::events::NodeSimulationEvent;
use self::leader::LeadingManager;
use self::reconnect::{NodeSessionPhase, SimulatedNodeSession};
use crate::gossip::cluster::{GossipWorld, MANAGERS};
use crate::invariants::silent_is_down_soon;
use crate::world::events::EventSchedule;
use crate::world::{World, WriteLatency, ms, seconds};

/// Time after which a connection without any data is closed.
const IDLE: Duration = seconds(10);
/// Interval at which an idle connection is probed.
const PROBE: Duration = seconds(1);
const RAFT_LOOKS: Duration = ms(25);

pub struct NodeSimulation {
    pub world: World,
    pub gossip: GossipWorld,
    pub state_changes: Vec<NodeStateChange>,
    /// Maximum time until a failed node is marked down, while the leader does not change.
    pub silence_bound: Duration,
    /// Additional time while the leader suspects itself. A single fault must not cause this.
    pub self_doubt_bound: Duration,
    pub patience: LivenessTimeouts,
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
    leader: Option<usize>,
    last_quorum_at: Monotonic,
    /// Time since which the leader had a quorum at every check.
    quorum_since: Monotonic,
    election_timeout: Duration,
}

impl NodeSimulation {
    /// Starts a cluster with a leader and waits until all nodes are ready.
    pub fn ready(seed: u64, count: usize) -> Self {
        let gossip = GossipWorld::converged(seed, count);
        let now = gossip.now;
        let mut world = World::new(seed, "nodes");
        world.random = SeededRandom::new(seed, "cluster");
        world.latency = WriteLatency::Short;
        world.advance_to(now);
        world.begin_term();
        let mut cluster = Self {
            state_changes: Vec::new(),
            silence_bound: silent_is_down_soon::WORST,
            self_doubt_bound: Duration::ZERO,
            patience: LivenessTimeouts::of(LivenessPreset::Lan),
            sessions: vec![SimulatedNodeSession::new(); count],
            leads: (0..count).map(|_| None).collect(),
            raft: SimulatedRaft {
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
            schedule: EventSchedule::new(),
            world,
            gossip,
        };
        for index in 0..count {
            let role = if index < MANAGERS { NodeRole::Manager } else { NodeRole::Worker };
            let node = Node::new(cluster.gossip.nodes[index].id, role, Default::default());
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
        let end = self.world.now().plus(duration);
        while self.world.now() < end {
            let next = self.schedule.next_at().unwrap_or(end).min(end).min(self.world.now().plus(ms(1)));
            self.gossip.run(next.since(self.world.now()));
            self.world.advance_to(self.gossip.now);
            self.process_gossip();
            while let Some((_, what)) = self.schedule.pop(self.world.now()) {
                self.handle_event(what);
            }
        }
    }

    pub fn run_until(&mut self, longest: Duration, done: impl Fn(&Self) -> bool) -> Option<Duration> {
        let begin = self.world.now();
        while self.world.now().since(begin) <= longest {
            if done(self) {
                return Some(self.world.now().since(begin));
            }
            self.run(ms(5));
        }
        None
    }

    /// Runs until exactly the running nodes are `ready` in the store and all others are `down`.
    pub fn settle(&mut self, longest: Duration) -> Option<Duration> {
        self.run_until(longest, |cluster| {
            (0..cluster.gossip.nodes.len()).all(|index| {
                let runs = cluster.runs(index);
                cluster.state(index) == if runs { NodeState::Ready } else { NodeState::Down }
            })
        })
    }

    pub fn state(&self, index: usize) -> NodeState {
        let id = self.id(index);
        self.world.store.snapshot().nodes.get(id).map(|node| node.status.state).unwrap_or_default()
    }

    pub fn leader(&self) -> Option<usize> {
        self.raft.leader.filter(|leader| self.leads[*leader].is_some())
    }

    pub fn runs(&self, index: usize) -> bool {
        self.gossip.nodes[index].membership.is_some()
    }

    pub fn is_paused(&self, index: usize) -> bool {
        self.paused_until[index].is_some()
    }

    /// Describes the leaders and sessions for error messages.
    pub fn describe(&self) -> String {
        let leads: Vec<_> = (0..MANAGERS).map(|manager| self.world.term_of(self.id(manager))).collect();
        let runs: Vec<bool> = (0..self.gossip.nodes.len()).map(|index| self.runs(index)).collect();
        format!("leader {:?} of {leads:?}, running {runs:?}, {:?}", self.raft.leader, self.sessions)
    }

    fn process_gossip(&mut self) {
        for noticed in std::mem::take(&mut self.gossip.log) {
            if let GossipEvent::LeaderHint(hint) = noticed.event {
                self.leader_learned(noticed.by, self.gossip.index_of(hint.node));
            }
            if let Some(event) = from_gossip::event(GossipUpdate::Event(noticed.event)) {
                self.notify_leader(noticed.by, event);
            }
        }
    }

    fn id(&self, index: usize) -> NodeId {
        self.gossip.nodes[index].id
    }

    /// Writes changes with the time of a manager's clock.
    fn apply(&mut self, manager: usize, changes: Vec<ProposedChange>) -> ApplyResult {
        let entry = self.world.next_entry(self.world.wall_of(self.id(manager)), changes);
        self.world.commit_entry(entry)
    }
}
