//! Writes and linearizable reads. Both work only on the leader.

use std::future::Future;
use std::time::Duration;

use model::limits::{API_REQUEST_TIME_MAX, LEADER_WAIT, PROPOSAL_BYTES_MAX};
use model::object::Version;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, LinearizableReadError, RaftError};
use openraft::vote::RaftLeaderId;
use openraft::{Instant, ReadPolicy};
use store::{Proposal, RaftLeaderTerm, Rejection};
use system::traces::TRACED;
use tracing::{Instrument, info_span};
use transport::Peer;

use super::handle::{RaftHandle, RaftShared};
use super::instance::is_only_voter;
use super::metrics;
use super::network::peer_of;
use super::types::{CommittedLeaderId, EncodedProposal, TypeConfig};

/// Why the leader did not confirm a proposal.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was written. New leaders, and leaders that cannot reach a majority, also return this error.
    #[error("this manager is not the leader")]
    NotLeader { leader: Option<Peer> },
    #[error(transparent)]
    Rejected(Rejection),
    /// The outcome is unknown. It is safe to retry the proposal with the same ID, because it is applied at most once.
    #[error("the outcome of the write is unknown")]
    Uncertain,
    /// Nothing was written, because Raft had already stopped.
    #[error("Raft has stopped: {0}")]
    Stopped(String),
    /// Raft stopped during the write, so the outcome is unknown: the entry can be on the disk of this manager or of
    /// another one.
    #[error("the outcome of the write is unknown, because Raft stopped: {0}")]
    StoppedMeanwhile(String),
}

/// Why this manager cannot determine which log entries are committed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadIndexError {
    #[error("this manager is not the leader")]
    NotLeader { leader: Option<Peer> },
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}

impl RaftHandle {
    /// Returns the current leadership term of this manager, if two conditions hold: a majority has responded recently,
    /// and this manager has applied everything that was acknowledged before the term.
    ///
    /// The term can still end at any time. `propose_in_term` detects this.
    pub fn leader_term(&self) -> Option<RaftLeaderTerm> {
        let shared = &self.shared;
        let instance = self.shared.instance();
        let lead = instance.raft.as_leader().ok()?.to_committed_leader_id();
        // Without a majority, a write blocks and its outcome stays unknown. A majority must therefore have responded
        // within the last 1.5 heartbeat intervals.
        let followed = shared.had_quorum_within(instance.timing.heartbeat * 3 / 2);
        // The first entry of a term follows all entries of earlier terms. If it is applied, they are applied, too.
        let applied = instance.raft.data_metrics().borrow_watched().last_applied;
        let caught_up = *applied?.committed_leader_id() == lead;
        (followed && caught_up).then_some(RaftLeaderTerm { term: lead.term, raft_id: lead.node_id })
    }

    /// Returns `true` if this manager is the leader and a majority has responded recently.
    pub fn has_majority(&self) -> bool {
        self.shared.has_majority()
    }

    /// Returns `true` if a majority has responded so recently that no other manager can have been elected since.
    pub fn is_followed(&self) -> bool {
        self.shared.had_quorum_within(self.shared.instance().timing.election_max)
    }

    /// Writes a proposal. On success, a majority has the entry on disk, and this manager has applied it.
    pub async fn propose(&self, proposal: &Proposal) -> Result<Version, ProposeError> {
        self.propose_in_term(None, proposal).await
    }

    /// Writes a proposal if this manager is still the leader in the term `lead`. Otherwise, returns `NotLeader`.
    ///
    /// A successful write proves that no other manager has led since the start of this term. The tables of this manager
    /// therefore contained everything that was acknowledged before the write.
    pub async fn propose_in_term(
        &self,
        lead: Option<RaftLeaderTerm>,
        proposal: &Proposal,
    ) -> Result<Version, ProposeError> {
        let began = self.shared.clock.monotonic();
        let span = info_span!(target: TRACED, "write", changes = proposal.changes.len());
        let outcome = self.write(lead, proposal).instrument(span).await;
        match &outcome {
            Ok(_) => metrics::PROPOSALS.add(self.shared.clock.monotonic().since(began)),
            Err(ProposeError::NotLeader { .. }) => {} // the leader counts this proposal
            Err(_) => metrics::PROPOSALS_FAILED.add(1),
        }
        outcome
    }

    async fn write(
        &self,
        lead: Option<RaftLeaderTerm>,
        proposal: &Proposal,
    ) -> Result<Version, ProposeError> {
        let shared = &self.shared;
        if shared.failure.get().is_some() {
            return Err(ProposeError::Stopped(shared.stop_reason()));
        }
        let command = EncodedProposal::new(proposal);
        if command.bytes() > PROPOSAL_BYTES_MAX {
            let reason =
                format!("its size of {} bytes exceeds the limit of {PROPOSAL_BYTES_MAX}", command.bytes());
            return Err(ProposeError::Rejected(Rejection::Invalid { reason }));
        }
        let kibibytes = u32::try_from(command.bytes() / 1024 + 1).unwrap_or(u32::MAX);
        let _place = shared.pending.acquire_many(kibibytes).await.expect("never closed");
        let (instance, _call) = shared.call().await;
        let leader = lead.map(|RaftLeaderTerm { term, raft_id }| CommittedLeaderId::new(term, raft_id));
        let write = instance.writes.write(command.compressed(proposal), leader);
        match shared.wait_unless_quorum_lost(write).await {
            None => Err(ProposeError::Uncertain),
            Some(Ok(written)) => match written.data.0 {
                Some(outcome) => outcome.map_err(ProposeError::Rejected),
                None => Err(ProposeError::Uncertain),
            },
            Some(Err(error)) => Err(shared.propose_error(error)),
        }
    }

    /// Returns a committed version. When the store has applied this version, it contains every write that was
    /// acknowledged before the call.
    ///
    /// Each call needs a response from a majority, but concurrent calls share one round trip. A leader lease would
    /// avoid the round trip. It is not safe, however: it requires that clocks continue while a virtual machine is
    /// paused, and that followers remember across a restart when they last received a message from the leader.
    pub async fn read_index(&self) -> Result<Version, ReadIndexError> {
        let shared = &self.shared;
        let (instance, _call) = shared.call().await;
        match instance.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(Version(linearizer.read_log_id().log_id().index())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(ReadIndexError::NotLeader { leader: shared.leader(&forward) })
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(ReadIndexError::NotLeader { leader: None })
            }
            Err(RaftError::Fatal(_)) => Err(ReadIndexError::Stopped(shared.stop_reason())),
        }
    }
}

impl RaftShared {
    /// Waits for the result of an openraft call. Returns `None` if the leader loses its majority, because openraft
    /// would then wait forever, or if the call takes longer than `API_REQUEST_TIME_MAX`.
    pub async fn wait_unless_quorum_lost<T>(&self, answer: impl Future<Output = T>) -> Option<T> {
        const LOOK_AGAIN: Duration = Duration::from_millis(100);
        let started = self.clock.monotonic();
        let mut answer = std::pin::pin!(answer);
        let mut patience = LEADER_WAIT;
        loop {
            if let Ok(answer) = tokio::time::timeout(patience, &mut answer).await {
                return Some(answer);
            }
            let waited = self.clock.monotonic().since(started);
            if waited >= API_REQUEST_TIME_MAX || !self.has_majority() {
                return None;
            }
            patience = LOOK_AGAIN;
        }
    }

    fn has_majority(&self) -> bool {
        self.had_quorum_within(self.instance().timing.election_max * 2)
    }

    /// Returns `true` if this manager is the leader and a majority has responded within the last `longest`.
    fn had_quorum_within(&self, longest: Duration) -> bool {
        let raft = &self.instance().raft;
        let last_contact = raft.data_metrics().borrow_watched().last_quorum_acked;
        // If this manager is the only voter, no member responds to it, and openraft never updates the time of the last
        // response. This time is then irrelevant.
        last_contact
            .is_some_and(|last_contact| last_contact.elapsed() < longest || is_only_voter(raft, self.raft_id))
    }

    pub fn leader(&self, forward: &ForwardToLeader<TypeConfig>) -> Option<Peer> {
        forward.leader_node.as_ref().and_then(|member| peer_of(member, &self.resolve))
    }

    fn propose_error(&self, error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                ProposeError::NotLeader { leader: self.leader(&forward) }
            }
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ProposeError::Uncertain,
            // These errors cannot occur here: a write neither changes the membership nor has a precondition.
            RaftError::APIError(
                ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_),
            ) => ProposeError::Uncertain,
            RaftError::Fatal(_) => ProposeError::StoppedMeanwhile(self.stop_reason()),
        }
    }
}
