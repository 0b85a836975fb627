//! The decision loop of all suites.
//!
//! ```text
//! run_leader ──▶ for each proposal that is due: `write_proposal`, `after_proposal` ──▶ `decide` ──nothing is due──▶ end
//!                ▲─────────────────────────────────────────────────────────────────────────┘
//! ```

use model::object::NodeId;

use super::proposals::{ProposalFate, ProposalInFlight};
use super::{DecidedProposal, RandomChoices, World};

/// Maximum number of decisions at the same point in time. More decisions mean that they cause each other endlessly.
const DECISIONS_PER_MOMENT_MAX: usize = 200;

/// A suite that runs in a `World`. It implements the methods up to `after_proposal`, and calls the remaining methods.
pub trait Simulation: Sized {
    fn world(&mut self) -> &mut World;

    /// Calls `World::decide` with the leader's observations, and carries out the parts of the decision other than its
    /// proposals. Returns `false` if no decision is due.
    fn decide(&mut self, leader: NodeId) -> bool;

    /// Commits a proposal that has reached the log, and checks the suite's invariants. Returns `false` if it is rejected.
    fn write_proposal(&mut self, proposal: DecidedProposal) -> bool;

    /// Returns `true` if a leader currently reaches a majority of the managers.
    fn reaches_quorum(&self, _leader: NodeId) -> bool {
        true
    }

    /// Lets the suite cause a fault in the middle of a decision, after the leader has received a result.
    fn after_proposal(&mut self) {}

    /// Runs the control loop of a leader until it waits for a write or for a later time.
    fn run_leader(&mut self, leader: NodeId) -> Result<(), String> {
        for _ in 0..DECISIONS_PER_MOMENT_MAX {
            self.end_due_proposals(leader);
            if !self.decide(leader) {
                return Ok(());
            }
        }
        Err(format!("decisions cause each other endlessly at {}", self.world().wall()))
    }

    /// Writes or loses the proposals that are due, and passes the results to their leader.
    fn end_due_proposals(&mut self, leader: NodeId) {
        let has_quorum = self.reaches_quorum(leader);
        while let Some(flight) = self.world().take_due_proposal(leader, has_quorum) {
            let changes = flight.proposal.changes.clone();
            let is_confirmed = end_flight(self, flight);
            let store = self.world().store.clone();
            self.world().leader_mut(leader).control.proposal_ended(&store, &changes, is_confirmed);
            self.after_proposal();
        }
    }

    /// Writes or loses all delayed proposals.
    fn end_delayed_proposals(&mut self) {
        let delayed = std::mem::take(&mut self.world().delayed);
        if !delayed.is_empty() && self.world().random.one_in(2) {
            for proposal in delayed {
                write_with_bug(self, proposal);
            }
        }
    }

    /// Stops a leader. Each of its proposals is either already in the log and still written, or lost. No proposal
    /// remains, because a new leader applies all committed entries before its first decision.
    fn kill_leader(&mut self, leader: NodeId) {
        let Some(killed) = self.world().leaders.remove(&leader) else { return };
        for flight in killed.in_flight {
            if flight.fate != ProposalFate::Lost && self.world().random.one_in(2) {
                end_flight(self, flight);
            }
        }
        self.end_delayed_proposals();
    }
}

/// Returns `true` if the proposal is written and the leader receives the response.
fn end_flight(simulation: &mut impl Simulation, flight: ProposalInFlight) -> bool {
    match flight.fate {
        ProposalFate::Written => write_with_bug(simulation, flight.proposal),
        ProposalFate::ResponseLost => {
            write_with_bug(simulation, flight.proposal);
            false
        }
        ProposalFate::Delayed => {
            simulation.world().delayed.push(flight.proposal);
            false
        }
        ProposalFate::Lost => false,
    }
}

fn write_with_bug(simulation: &mut impl Simulation, mut proposal: DecidedProposal) -> bool {
    let world = simulation.world();
    proposal.changes = (world.bug)(&world.store.snapshot(), proposal.changes);
    proposal.changes.is_empty() || simulation.write_proposal(proposal)
}
