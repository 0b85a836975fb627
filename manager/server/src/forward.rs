//! Forwards writes and consistent reads from any manager to the leader.
//!
//! A write uses the same proposal ID for every attempt, so it is applied only once, even if responses are lost. A read
//! asks the leader for the committed position of the Raft log, and waits until this manager has applied the log up to
//! it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use anyhow::anyhow;
use api::audit::Audit;
use api::audit::select::AuditFilter;
use control::history::{ClusterHistory, HistoryCursor, HistoryPage};
use control::load::{LeaderLoad, LoadQuery};
use model::engine_api::access::AuditAnswer;
use model::limits::{FRAME_BYTES_MAX, LEADER_WAIT};
use model::object::{FeatureLevel, NodeId, Version};
use model::random::{Random, SystemRandom};
use model::time::{Clock, Monotonic, Timestamp};
use raft::{ProposeError, RaftHandle, ReadIndexError};
use serde::{Deserialize, Serialize};
use store::{ClusterStore, Proposal, ProposedChange, RaftLeaderTerm, Rejection, levels};
use system::frame::{MessageError, expect_message, write_message};
use transport::{Peer, StreamKind, Transport, TransportStream};

/// Maximum time for each of the two steps in which a manager forwards a request to the leader: opening the stream, and
/// the leader's response.
const MANAGER_CALL_WAIT: Duration = Duration::from_millis(1_000);
/// Maximum time that another manager can take to return its part of the audit log, or its feature level.
const MANAGER_QUERY_WAIT: Duration = Duration::from_secs(3);

/// Request from one manager to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ManagerRequest {
    Propose(Proposal),
    ReadIndex,
    /// Read the audit records that the other manager has stored.
    Audit(AuditFilter),
    /// Read the load of nodes and services. Only the leader has it.
    Load(LoadQuery),
    /// Read the highest feature level that the other manager supports.
    LevelMax,
    /// Read a page of the other manager's history of the last week.
    History(HistoryCursor),
}

/// Response to a `ManagerRequest`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ManagerResponse {
    Written(Version),
    Rejected(Rejection),
    /// The manager is not the leader, or no longer is. Nothing was written.
    NotLeader,
    /// The proposal may or may not have been written.
    Uncertain,
    ReadIndex(Version),
    /// An `AuditAnswer` as JSON, so that its fields can change between versions.
    Audit(#[serde(with = "serde_bytes")] Vec<u8>),
    /// The requested load, in the JSON format of the API.
    Load(#[serde(with = "serde_bytes")] Vec<u8>),
    LevelMax(FeatureLevel),
    History(HistoryPage),
}

/// Why a write to the leader or a consistent read has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ForwardError {
    #[error("no leader responded in time")]
    NoLeader,
    /// The leadership that the write required has ended. Nothing was written.
    #[error("this manager is no longer the leader")]
    LeadershipLost,
    #[error("the write may or may not have been applied: the leader changed or a manager stopped")]
    Uncertain,
    #[error(transparent)]
    Rejected(Rejection),
    #[error("this manager has stopped: {0}")]
    Stopped(String),
}

/// Sends writes and consistent reads to the leader. Clones share the same state.
#[derive(Clone)]
pub struct Forward {
    pub me: NodeId,
    /// Address at which other nodes reach this manager.
    pub address: SocketAddr,
    pub raft: RaftHandle,
    pub store: ClusterStore,
    pub transport: Arc<dyn Transport>,
    pub clock: Arc<dyn Clock>,
    /// Audit log of the requests that this manager has handled. Unset until the daemon calls `set_audit_log`.
    pub audit: Arc<OnceLock<Audit>>,
    /// Load of the cluster. Empty unless this manager is the leader.
    pub load: LeaderLoad,
    /// This manager's copy of the history of the last week.
    pub history: Arc<Mutex<ClusterHistory>>,
}

/// Which leaders may accept a proposal.
#[derive(Clone, Copy)]
pub enum ProposalRoute {
    AnyLeader,
    /// This manager in this term. If the result of an attempt is unknown, the proposal is sent again to any leader, so that
    /// a client gets a result.
    FirstInTerm(RaftLeaderTerm),
    OnlyInTerm(RaftLeaderTerm),
}

/// Result of one attempt to reach the leader.
enum AttemptOutcome<T> {
    Done(T),
    /// The request had no effect. Try again when there may be a leader.
    Retry,
    /// The write may have been applied. Try again, but a later rejection does not prove that nothing was written.
    Unknown,
}

impl Forward {
    /// Returns the time for writes and decisions, which never runs backwards.
    pub fn now(&self) -> Timestamp {
        self.store.now(&*self.clock)
    }

    /// Writes a group of changes atomically, and waits until this manager has applied it.
    pub async fn propose(&self, changes: Vec<ProposedChange>) -> Result<Version, ForwardError> {
        self.propose_by(ProposalRoute::AnyLeader, changes).await
    }

    /// Like `propose`, but fails with `LeadershipLost` if the term of the route has ended before Raft accepts the proposal.
    pub async fn propose_by(
        &self,
        route: ProposalRoute,
        changes: Vec<ProposedChange>,
    ) -> Result<Version, ForwardError> {
        levels::check_features(&self.store.snapshot(), &changes).map_err(ForwardError::Rejected)?;
        let id = SystemRandom.next_u64().max(1);
        let proposal = Proposal { id, at: self.now(), changes };
        let deadline = self.clock.monotonic().plus(LEADER_WAIT);
        let mut maybe_written = false;
        loop {
            let within = match route {
                ProposalRoute::AnyLeader => None,
                ProposalRoute::FirstInTerm(term) => (!maybe_written).then_some(term),
                ProposalRoute::OnlyInTerm(term) => Some(term),
            };
            let tried = match self.try_propose(within, &proposal, deadline).await {
                Err(ForwardError::Stopped(_) | ForwardError::LeadershipLost) if maybe_written => {
                    return Err(ForwardError::Uncertain);
                }
                tried => tried?,
            };
            match tried {
                AttemptOutcome::Done(Ok(version)) => {
                    self.store.feed().wait_for(version).await;
                    return Ok(version);
                }
                // This attempt was rejected, but an earlier attempt with an unknown result may have been applied. The
                // store does not recognize the repeated proposal if other writes have replaced its objects since.
                AttemptOutcome::Done(Err(_)) if maybe_written => return Err(ForwardError::Uncertain),
                AttemptOutcome::Done(Err(rejection)) => return Err(ForwardError::Rejected(rejection)),
                AttemptOutcome::Retry => {}
                AttemptOutcome::Unknown => maybe_written = true,
            }
            if !self.wait_for_change(deadline).await {
                return Err(if maybe_written { ForwardError::Uncertain } else { ForwardError::NoLeader });
            }
        }
    }

    /// Waits until this manager has applied everything that was committed when the function was called.
    pub async fn catch_up(&self) -> Result<Version, ForwardError> {
        let deadline = self.clock.monotonic().plus(LEADER_WAIT);
        loop {
            if let AttemptOutcome::Done(version) = self.try_read_index(deadline).await? {
                let left = deadline.since(self.clock.monotonic());
                return match tokio::time::timeout(left, self.store.feed().wait_for(version)).await {
                    Ok(()) => Ok(version),
                    Err(_) => Err(ForwardError::NoLeader),
                };
            }
            if !self.wait_for_change(deadline).await {
                return Err(ForwardError::NoLeader);
            }
        }
    }

    /// Handles one request that another manager has forwarded to this one, such as a proposal.
    pub async fn serve(&self, mut stream: TransportStream) -> Result<(), MessageError> {
        let request: ManagerRequest = expect_message(&mut stream.recv, FRAME_BYTES_MAX).await?;
        let response = match request {
            ManagerRequest::Propose(proposal) => match self.raft.propose(&proposal).await {
                Ok(version) => ManagerResponse::Written(version),
                Err(ProposeError::Rejected(rejection)) => ManagerResponse::Rejected(rejection),
                Err(ProposeError::NotLeader { .. }) => ManagerResponse::NotLeader,
                Err(
                    ProposeError::Uncertain | ProposeError::Stopped(_) | ProposeError::StoppedMeanwhile(_),
                ) => ManagerResponse::Uncertain,
            },
            ManagerRequest::ReadIndex => match self.raft.read_index().await {
                Ok(version) => ManagerResponse::ReadIndex(version),
                Err(_) => ManagerResponse::NotLeader,
            },
            ManagerRequest::Audit(selection) => {
                let audit = self.audit.get().cloned().unwrap_or_default();
                ManagerResponse::Audit(within_a_frame(audit.read(selection.bounded()).await))
            }
            ManagerRequest::History(cursor) => ManagerResponse::History(self.history().page(cursor)),
            ManagerRequest::LevelMax => ManagerResponse::LevelMax(model::program::level_max()),
            ManagerRequest::Load(query) => {
                self.own_load(&query).map_or(ManagerResponse::NotLeader, ManagerResponse::Load)
            }
        };
        write_message(&mut stream.send, &response).await
    }

    async fn try_propose(
        &self,
        lead: Option<RaftLeaderTerm>,
        proposal: &Proposal,
        deadline: Monotonic,
    ) -> Result<AttemptOutcome<Result<Version, Rejection>>, ForwardError> {
        // Limit the time, because a leader that has lost its majority responds very late.
        let here = tokio::time::timeout(self.call_wait(deadline), self.raft.propose_in_term(lead, proposal));
        let leader = match here.await.unwrap_or(Err(ProposeError::Uncertain)) {
            Ok(version) => return Ok(AttemptOutcome::Done(Ok(version))),
            Err(ProposeError::Rejected(rejection)) => return Ok(AttemptOutcome::Done(Err(rejection))),
            Err(ProposeError::Uncertain) => return Ok(AttemptOutcome::Unknown),
            Err(ProposeError::Stopped(reason)) => return Err(ForwardError::Stopped(reason)),
            Err(ProposeError::StoppedMeanwhile(_)) => return Err(ForwardError::Uncertain),
            Err(ProposeError::NotLeader { .. }) if lead.is_some() => {
                return Err(ForwardError::LeadershipLost);
            }
            Err(ProposeError::NotLeader { leader }) => leader,
        };
        let Some(leader) = self.elsewhere(leader) else { return Ok(AttemptOutcome::Retry) };
        Ok(match self.send_request(leader, &ManagerRequest::Propose(proposal.clone()), deadline).await {
            Ok(ManagerResponse::Written(version)) => AttemptOutcome::Done(Ok(version)),
            Ok(ManagerResponse::Rejected(rejection)) => AttemptOutcome::Done(Err(rejection)),
            Ok(ManagerResponse::NotLeader) | Err(AskError::NotSent) => AttemptOutcome::Retry,
            Ok(
                ManagerResponse::Uncertain
                | ManagerResponse::ReadIndex(_)
                | ManagerResponse::Audit(_)
                | ManagerResponse::History(_)
                | ManagerResponse::LevelMax(_)
                | ManagerResponse::Load(_),
            )
            | Err(AskError::NoAnswer) => AttemptOutcome::Unknown,
        })
    }

    async fn try_read_index(&self, deadline: Monotonic) -> Result<AttemptOutcome<Version>, ForwardError> {
        // If `read_index` takes too long, this manager may be a busy leader. Continue to wait if a majority of the
        // managers still responds. Without a majority, the read cannot succeed.
        let mut here = std::pin::pin!(self.raft.read_index());
        let left = deadline.since(self.clock.monotonic());
        let here = match tokio::time::timeout(left, &mut here).await {
            Ok(result) => result,
            Err(_) if self.raft.has_majority() => here.await,
            Err(_) => return Ok(AttemptOutcome::Retry),
        };
        let leader = match here {
            Ok(version) => return Ok(AttemptOutcome::Done(version)),
            Err(ReadIndexError::Stopped(reason)) => return Err(ForwardError::Stopped(reason)),
            Err(ReadIndexError::NotLeader { leader }) => leader,
        };
        let Some(leader) = self.elsewhere(leader) else { return Ok(AttemptOutcome::Retry) };
        Ok(match self.send_request(leader, &ManagerRequest::ReadIndex, deadline).await {
            Ok(ManagerResponse::ReadIndex(version)) => AttemptOutcome::Done(version),
            _ => AttemptOutcome::Retry,
        })
    }

    /// Reads the audit records of another manager. Returns a reason if this fails.
    pub async fn audit_of(&self, peer: Peer, selection: AuditFilter) -> anyhow::Result<AuditAnswer> {
        match self.query(peer, ManagerRequest::Audit(selection)).await? {
            ManagerResponse::Audit(json) => serde_json::from_slice(&json).map_err(anyhow::Error::from),
            _ => Err(anyhow!("unexpected response type")),
        }
    }

    /// Returns the highest feature level that another manager supports, or `None` if the manager does not respond.
    pub async fn level_max_of(&self, peer: Peer) -> Option<FeatureLevel> {
        match self.query(peer, ManagerRequest::LevelMax).await {
            Ok(ManagerResponse::LevelMax(level)) => Some(level),
            _ => None,
        }
    }

    pub fn history(&self) -> MutexGuard<'_, ClusterHistory> {
        self.history.lock().expect("no holder panics")
    }

    /// Returns a page of another manager's history, or `None` if the manager does not respond.
    pub async fn history_of(&self, peer: Peer, cursor: HistoryCursor) -> Option<HistoryPage> {
        match self.query(peer, ManagerRequest::History(cursor)).await {
            Ok(ManagerResponse::History(page)) => Some(page),
            _ => None,
        }
    }

    /// Sends a request to a manager that need not be the leader. Returns a reason if this fails.
    async fn query(&self, peer: Peer, request: ManagerRequest) -> anyhow::Result<ManagerResponse> {
        let exchange = async {
            let mut stream = self.transport.open(peer, StreamKind::Manager).await?;
            write_message(&mut stream.send, &request).await?;
            Ok(expect_message(&mut stream.recv, FRAME_BYTES_MAX).await?)
        };
        let result = tokio::time::timeout(MANAGER_QUERY_WAIT, exchange).await;
        result.map_err(|_| anyhow!("no response within {} s", MANAGER_QUERY_WAIT.as_secs()))?
    }

    /// Returns the load that the leader knows, as JSON.
    pub async fn load(&self, query: LoadQuery) -> Result<Vec<u8>, ForwardError> {
        let deadline = self.clock.monotonic().plus(LEADER_WAIT);
        loop {
            if let Some(json) = self.own_load(&query) {
                return Ok(json);
            }
            let leader = self.raft.watch_leadership().borrow().leader;
            if let Some(leader) = self.elsewhere(leader)
                && let Ok(ManagerResponse::Load(json)) =
                    self.send_request(leader, &ManagerRequest::Load(query.clone()), deadline).await
            {
                return Ok(json);
            }
            if !self.wait_for_change(deadline).await {
                return Err(ForwardError::NoLeader);
            }
        }
    }

    /// Returns the load as JSON if this manager is the leader.
    fn own_load(&self, query: &LoadQuery) -> Option<Vec<u8>> {
        let is_leader = self.raft.watch_leadership().borrow().is_me;
        is_leader.then(|| self.load.respond(query, &self.store.snapshot(), &*self.clock))
    }

    fn elsewhere(&self, leader: Option<Peer>) -> Option<Peer> {
        leader.filter(|leader| leader.node != self.me)
    }

    async fn send_request(
        &self,
        leader: Peer,
        request: &ManagerRequest,
        deadline: Monotonic,
    ) -> Result<ManagerResponse, AskError> {
        let mut replaced = std::pin::pin!(self.replaced(leader));
        let open = self.transport.open(leader, StreamKind::Manager);
        let opened = tokio::select! {
            opened = tokio::time::timeout(self.call_wait(deadline), open) => opened,
            () = &mut replaced => return Err(AskError::NotSent),
        };
        let Ok(Ok(mut stream)) = opened else { return Err(AskError::NotSent) };
        let exchange = async {
            write_message(&mut stream.send, request).await?;
            expect_message::<ManagerResponse>(&mut stream.recv, FRAME_BYTES_MAX).await
        };
        let answer = tokio::select! {
            answer = tokio::time::timeout(self.call_wait(deadline), exchange) => answer,
            () = &mut replaced => return Err(AskError::NoAnswer),
        };
        match answer {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) | Err(_) => Err(AskError::NoAnswer),
        }
    }

    /// Waits until a manager other than `leader` is the leader. `send_request` then stops waiting for a response,
    /// because a leader that has failed never sends one.
    async fn replaced(&self, leader: Peer) {
        // Wait for a change, and ignore the current value. It can be older than the information that named `leader`,
        // and would then name an even earlier leader.
        let mut leadership = self.raft.watch_leadership();
        while leadership.changed().await.is_ok() {
            if leadership.borrow_and_update().leader.is_some_and(|now| now.node != leader.node) {
                return;
            }
        }
    }

    /// Returns the timeout for one step of an attempt. It never exceeds the deadline, so that the caller gets an answer
    /// in time.
    fn call_wait(&self, deadline: Monotonic) -> Duration {
        MANAGER_CALL_WAIT.min(deadline.since(self.clock.monotonic()))
    }

    /// Waits until the leadership may have changed. Returns `false` if the deadline has passed.
    async fn wait_for_change(&self, deadline: Monotonic) -> bool {
        // A new leader can be known before it can answer, so try again after a short time in any case.
        const LOOK_AGAIN: Duration = Duration::from_millis(20);
        let mut leadership = self.raft.watch_leadership();
        leadership.mark_unchanged();
        let _ = tokio::time::timeout(LOOK_AGAIN, leadership.changed()).await;
        self.clock.monotonic() < deadline
    }
}

/// Converts audit records to JSON. Drops the oldest records until the result fits into one message.
fn within_a_frame(mut answer: AuditAnswer) -> Vec<u8> {
    loop {
        let json = serde_json::to_vec(&answer).unwrap_or_default();
        if json.len() <= FRAME_BYTES_MAX / 2 {
            return json;
        }
        let half = answer.records.len().div_ceil(2);
        answer.records.drain(..half);
        answer
            .missing
            .push(format!("{half} older records do not fit into the response: request a shorter period"));
    }
}

enum AskError {
    NotSent,
    NoAnswer,
}

/// Decodes a request or response between managers, for `tests/fuzz`.
pub fn fuzz(bytes: &[u8]) {
    use model::wire::codec::{decode, encode};

    if let Ok(request) = decode::<ManagerRequest>(bytes) {
        let again: ManagerRequest = decode(&encode(&request)).expect("an encoded message can be decoded");
        assert_eq!(encode(&again), encode(&request));
    }
    if let Ok(response) = decode::<ManagerResponse>(bytes) {
        let again: ManagerResponse = decode(&encode(&response)).expect("an encoded message can be decoded");
        assert_eq!(encode(&again), encode(&response));
    }
}

pub fn fuzz_seeds() -> Vec<Vec<u8>> {
    let proposal = Proposal { id: 7, at: Default::default(), changes: Vec::new() };
    vec![model::wire::codec::encode(&ManagerRequest::Propose(proposal))]
}
