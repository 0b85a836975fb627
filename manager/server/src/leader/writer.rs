//! The only way in which the control loop writes to the store.

use model::object::Version;
use store::{ProposedChange, RaftLeaderTerm};

use crate::forward::{Forward, ForwardError, ProposalRoute};

/// Writes the decisions of one term. The next leader makes its own decisions, and the store cannot detect that two new tasks
/// are meant for the same slot. A proposal therefore enters the log in this term, or not at all.
#[derive(Clone)]
pub(super) struct TermWriter {
    forward: Forward,
    term: RaftLeaderTerm,
}

impl TermWriter {
    pub fn new(forward: Forward, term: u64) -> Self {
        Self { term: RaftLeaderTerm { term, raft_id: forward.raft.status().raft_id }, forward }
    }

    pub fn term(&self) -> u64 {
        self.term.term
    }

    pub async fn write(&self, changes: Vec<ProposedChange>) -> Result<Version, ForwardError> {
        self.forward.propose_by(ProposalRoute::OnlyInTerm(self.term), changes).await
    }
}
