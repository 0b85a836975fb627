//! The simulated world in which all suites run the real control loop. It owns the store, the virtual time, the terms of
//! the leaders, and the proposals in flight. The seed determines the complete run.
//!
//! - `simulation`: the decision loop, and the trait that a suite implements to run it.
//! - `leader`: terms, and the control loop of each leader. `proposals`: the latency and the faults of writes.
//! - `events`: a queue of future events. `random`: seeds. `durations` and `fixtures`: shared helpers.
//!
//! Not here: nodes, connections and the winner of an election. Each suite simulates them in the detail that it needs.

pub mod durations;
pub mod events;
pub mod fixtures;
mod leader;
mod proposals;
mod random;
mod simulation;

use std::collections::BTreeMap;
use std::time::Duration;

use control::control_loop::ControlSettings;
use model::object::NodeId;
use model::random::SeededRandom;
use model::time::{Monotonic, Timestamp};
use store::{ApplyResult, ClusterStore, Proposal, ProposedChange};

pub use self::durations::{ms, seconds};
use self::fixtures::{LEADER, peer};
pub use self::leader::LeaderObservations;
use self::leader::SimulatedLeader;
pub use self::proposals::{DecidedProposal, PlantedBug, ProposalFaults, WriteLatency, no_bug};
pub use self::random::{RandomChoices, seeds};
pub use self::simulation::Simulation;
use crate::invariants::time_goes_forward::TimeGoesForward;

/// Time on the wall clock at the start of a simulation.
pub const EPOCH: Timestamp = Timestamp(1_800_000_000_000_000_000);

pub struct World {
    pub store: ClusterStore,
    /// Time on the wall clock when `now` is zero. Changing this time makes all wall clocks jump.
    pub epoch: Timestamp,
    /// Deviation of the wall clocks of single managers.
    pub skew_ns: BTreeMap<NodeId, i64>,
    /// Settings of future leaders. The field `me` is overwritten with the manager that becomes the leader.
    pub settings: ControlSettings,
    pub latency: WriteLatency,
    pub faults: ProposalFaults,
    pub bug: PlantedBug,
    /// Source of IDs. It is separate from `random`, so that an additional ID does not change the faults of a seed.
    pub ids: SeededRandom,
    /// Source of faults and delays.
    pub random: SeededRandom,
    now: Monotonic,
    term: u64,
    /// The managers that act as the leader. There are several until old leaders notice the current term.
    leaders: BTreeMap<NodeId, SimulatedLeader>,
    /// Proposals that have failed for their leader, but can still be written after its later proposals.
    delayed: Vec<DecidedProposal>,
    time: TimeGoesForward,
}

impl World {
    /// Creates a world with an empty store, and without a leader or faults. `name` selects the sequence of IDs.
    pub fn new(seed: u64, name: &str) -> Self {
        Self {
            store: ClusterStore::new(),
            epoch: EPOCH,
            skew_ns: BTreeMap::new(),
            settings: ControlSettings::new(peer(LEADER)),
            latency: WriteLatency::Zero,
            faults: ProposalFaults::default(),
            bug: no_bug,
            ids: SeededRandom::new(seed, name),
            random: SeededRandom::new(seed, "faults"),
            now: Monotonic::default(),
            term: 0,
            leaders: BTreeMap::new(),
            delayed: Vec::new(),
            time: TimeGoesForward::default(),
        }
    }

    pub fn now(&self) -> Monotonic {
        self.now
    }

    pub fn elapsed(&self) -> Duration {
        self.now.0
    }

    pub fn wall(&self) -> Timestamp {
        self.epoch.plus(self.now.0)
    }

    pub fn advance(&mut self, duration: Duration) {
        self.now = self.now.plus(duration);
    }

    pub fn advance_to(&mut self, at: Monotonic) {
        assert!(at >= self.now, "the time cannot go back from {:?} to {at:?}", self.now);
        self.now = at;
    }

    /// Writes changes immediately and without faults, as the next entry of the Raft log.
    pub fn commit(&mut self, changes: Vec<ProposedChange>) -> ApplyResult {
        self.commit_entry(self.next_entry(self.wall(), changes))
    }

    /// Returns the next entry of the Raft log. Its ID is its index.
    pub fn next_entry(&self, at: Timestamp, changes: Vec<ProposedChange>) -> Proposal {
        Proposal { id: self.store.snapshot().version.0 + 1, at, changes }
    }

    /// Writes the result of `next_entry`.
    pub fn commit_entry(&mut self, entry: Proposal) -> ApplyResult {
        let outcome = self.store.apply(entry.id, entry);
        self.time.check(&self.store.snapshot());
        outcome
    }

    /// Returns the time on the wall clock of a manager.
    pub fn wall_of(&self, manager: NodeId) -> Timestamp {
        let skew_ns = self.skew_ns.get(&manager).copied().unwrap_or(0);
        Timestamp(self.wall().0.saturating_add_signed(skew_ns))
    }
}
