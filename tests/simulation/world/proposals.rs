//! Proposals between a leader and the Raft log: how long they take, and how they fail.

use std::time::Duration;

use model::limits::LEADER_WAIT;
use model::object::NodeId;
use model::random::{Random, SeededRandom};
use model::time::Monotonic;
use store::{ProposedChange, Tables};

use super::{RandomChoices, World, ms};

/// Interval at which a proposal without a quorum is tried again.
const QUORUM_RETRY: Duration = ms(20);

/// Frequencies of faults: with 5, the fault happens in one of five cases. 0 disables a fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProposalFaults {
    /// Proposals that the leader sees as failed. They are lost, unless one of the other fields applies.
    pub failing: u64,
    /// Failing proposals that are written, because only their response is lost.
    pub written_anyway: u64,
    /// Remaining failing proposals that wait for `Simulation::end_delayed_proposals`.
    pub delayed: u64,
}

#[derive(Clone, Copy, Debug)]
pub enum WriteLatency {
    Zero,
    /// All proposals of a decision are written together, after 1 to 8 ms.
    Short,
    /// Each proposal is written up to 150 ms after the previous proposal.
    Long,
}

/// Modifies the changes that a leader has proposed, to prove that an invariant detects a wrong decision.
pub type PlantedBug = fn(&Tables, Vec<ProposedChange>) -> Vec<ProposedChange>;

/// A proposal with the circumstances of its decision, which some invariants need.
pub struct DecidedProposal {
    pub changes: Vec<ProposedChange>,
    pub leader: NodeId,
    pub decided_at: Monotonic,
    pub decided_on: Tables,
}

pub(super) struct ProposalInFlight {
    pub proposal: DecidedProposal,
    pub ends_at: Monotonic,
    pub fate: ProposalFate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ProposalFate {
    Written,
    ResponseLost,
    Delayed,
    Lost,
}

impl ProposalFaults {
    fn next_fate(self, random: &mut SeededRandom) -> ProposalFate {
        if !random.one_in(self.failing) {
            ProposalFate::Written
        } else if random.one_in(self.written_anyway) {
            ProposalFate::ResponseLost
        } else if random.one_in(self.delayed) {
            ProposalFate::Delayed
        } else {
            ProposalFate::Lost
        }
    }
}

impl World {
    /// Returns the changes of all proposals of a leader that have no result yet.
    pub fn changes_in_flight(&self, leader: NodeId) -> Vec<ProposedChange> {
        self.leaders[&leader].in_flight.iter().flat_map(|flight| flight.proposal.changes.clone()).collect()
    }

    pub(super) fn send_proposals(
        &mut self,
        leader: NodeId,
        proposals: &[Vec<ProposedChange>],
        tables: &Tables,
    ) {
        // There is only one log, so proposals end in the order in which they were made.
        let mut ends_at = self.now;
        for (index, changes) in proposals.iter().cloned().enumerate() {
            ends_at = ends_at.plus(match self.latency {
                WriteLatency::Short if index == 0 => ms(1) + ms(7).mul_f64(self.random.fraction()),
                WriteLatency::Zero | WriteLatency::Short => Duration::ZERO,
                WriteLatency::Long => ms(self.random.pick(&[0, 0, 20, 150])),
            });
            let fate = self.faults.next_fate(&mut self.random);
            let proposal =
                DecidedProposal { changes, leader, decided_at: self.now, decided_on: tables.clone() };
            self.leader_mut(leader).in_flight.push_back(ProposalInFlight { proposal, ends_at, fate });
        }
    }

    /// Removes and returns the next proposal of a leader if it ends now. Without a quorum in the leader's term, a
    /// proposal waits, and is lost after `LEADER_WAIT`.
    pub(super) fn take_due_proposal(&mut self, leader: NodeId, has_quorum: bool) -> Option<ProposalInFlight> {
        let leader = self.leaders.get_mut(&leader)?;
        let flight = leader.in_flight.front_mut().filter(|flight| flight.ends_at <= self.now)?;
        if !has_quorum || leader.term != self.term {
            if self.now.since(flight.proposal.decided_at) < LEADER_WAIT {
                flight.ends_at = self.now.plus(QUORUM_RETRY);
                return None;
            }
            flight.fate = ProposalFate::Lost;
        }
        leader.in_flight.pop_front()
    }
}

pub fn no_bug(_: &Tables, changes: Vec<ProposedChange>) -> Vec<ProposedChange> {
    changes
}
