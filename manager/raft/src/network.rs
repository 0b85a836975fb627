//! Client side of the Raft communication between managers. Log entries share one long-lived stream per member. Each
//! other request, and each snapshot, uses a stream of its own.
//!
//! All errors are reported to openraft as `Unreachable`, so that it waits before the next attempt.
//!
//! Not here: the server side (`serve`).

use std::collections::VecDeque;
use std::error::Error;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{iter, unfold};
use model::error_chain::Report;
use model::limits::{FRAME_BYTES_MAX, SNAPSHOT_CHUNK_TIME_MAX};
use model::object::NodeId;
use model::time::{Clock, Monotonic};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use store::ClusterStore;
use system::frame::{MessageError, expect_message, read_message, write_frame, write_message};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use transport::{Peer, StreamKind, Transport, TransportError, TransportStream};

use super::acknowledged::{AcknowledgedEntry, Acknowledgements};
use super::failure::{FailureLatch, StopReason};
use super::message::{
    RaftHello, RaftRefusal, RaftRequest, RaftRequestBody, Reply, SnapshotOffer, SnapshotReply,
    StreamAppendReply,
};
use super::snapshot::{SnapshotFile, Snapshots};
use super::snapshot_file::SnapshotError;
use super::timing::RaftTiming;
use super::types::{RaftMember, Snapshot, TypeConfig, Vote};

/// Maximum time for the installation of a received snapshot.
const SNAPSHOT_INSTALL_TIME_MAX: Duration = Duration::from_secs(120);

/// Function that returns the current address of a node according to gossip, or `None` if gossip has no address.
pub type AddressResolver = Arc<dyn Fn(NodeId) -> Option<SocketAddr> + Send + Sync>;

/// Creates the clients for the other members.
#[derive(Clone)]
pub struct RaftClientFactory {
    pub raft_id: u64,
    /// Address at which other managers reach this manager.
    pub addr: SocketAddr,
    pub transport: Arc<dyn Transport>,
    pub resolve: AddressResolver,
    pub clock: Arc<dyn Clock>,
    pub timing: RaftTiming,
    pub store: ClusterStore,
    pub snapshots: Arc<Snapshots>,
    pub acknowledgements: Arc<Acknowledgements>,
    pub failure: FailureLatch,
}

pub struct RaftClient {
    network: RaftClientFactory,
    target: u64,
    member: RaftMember,
}

/// Why a request to another manager failed.
#[derive(Debug, thiserror::Error)]
enum RaftCallError {
    #[error("invalid address '{0}'")]
    Address(String),
    #[error(transparent)]
    Open(#[from] TransportError),
    #[error("cannot exchange messages")]
    Exchange(#[from] MessageError),
    #[error("request refused: {0}")]
    Refused(#[from] RaftRefusal),
    #[error("no response within {0:?}")]
    Silent(Duration),
    #[error("cannot read the snapshot")]
    Snapshot(#[from] SnapshotError),
}

/// The error that openraft logs for a failed request, with the member to which the request was sent.
#[derive(Debug)]
struct FailedRaftRequest {
    target: u64,
    member: RaftMember,
    reason: String,
}

impl Error for FailedRaftRequest {}

impl fmt::Display for FailedRaftRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FailedRaftRequest { target, member, reason } = self;
        write!(f, "manager {} (Raft ID {target}): {reason}", member.node)
    }
}

/// Returns the address of a member: the current one according to gossip, otherwise the one that the Raft group has
/// stored.
pub fn peer_of(member: &RaftMember, resolve: &AddressResolver) -> Option<Peer> {
    let addr = resolve(member.node).or_else(|| member.addr.parse().ok())?;
    Some(Peer { node: member.node, addr })
}

impl RaftNetworkFactory<TypeConfig> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, target: u64, member: &RaftMember) -> RaftClient {
        RaftClient { network: self.clone(), target, member: member.clone() }
    }
}

impl RaftClient {
    fn hello(&self) -> RaftHello {
        let acknowledged = self.network.acknowledgements.of(self.target);
        RaftHello { from: self.network.raft_id, to: self.target, addr: self.network.addr, acknowledged }
    }

    /// Returns how long a response can take. The timeouts of openraft are shorter, but a late response still shows that the
    /// member is available, and each timeout can cost a new connection.
    fn response_wait(&self, option: &RPCOption) -> Duration {
        let timing = self.network.timing.for_nodes(self.network.store.snapshot().nodes.len());
        option.soft_ttl().max(timing.election_max)
    }

    async fn open(&self, kind: StreamKind) -> Result<TransportStream, RaftCallError> {
        let peer = peer_of(&self.member, &self.network.resolve)
            .ok_or_else(|| RaftCallError::Address(self.member.addr.clone()))?;
        Ok(self.network.transport.open(peer, kind).await?)
    }

    /// Sends one request and waits for its response, for at most `time`.
    async fn call<T: DeserializeOwned>(
        &self,
        body: RaftRequestBody,
        time: Duration,
    ) -> Result<T, RPCError<TypeConfig>> {
        let exchange = async {
            let mut stream = self.open(StreamKind::Raft).await?;
            write_message(&mut stream.send, &RaftRequest { hello: self.hello(), body }).await?;
            Ok(expect_message::<Reply<T>>(&mut stream.recv, FRAME_BYTES_MAX).await??)
        };
        within(time, exchange).await.map_err(|error| RPCError::Unreachable(self.unreachable(&error)))
    }

    /// Handles a failed request, and converts its error for openraft. If the member does not respond, the transport
    /// checks the connection. If the member has lost its data, this is recorded. If the member reports that this
    /// machine uses a copy of another machine's identity, this manager stops.
    fn unreachable(&self, error: &RaftCallError) -> Unreachable<TypeConfig> {
        if matches!(error, RaftCallError::Silent(_)) {
            self.network.transport.suspect(self.member.node);
        }
        match error {
            RaftCallError::Refused(RaftRefusal::Reverted) => {
                self.network.acknowledgements.note_lost(self.target)
            }
            RaftCallError::Refused(RaftRefusal::Copy { original }) => {
                self.network.failure.stop(StopReason::Copy { original: original.to_string() });
            }
            _ => {}
        }
        let reason = Report(error).to_string();
        Unreachable::new(&FailedRaftRequest { target: self.target, member: self.member.clone(), reason })
    }

    async fn send_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Result<SnapshotReply, RaftCallError> {
        let mut stream = within(SNAPSHOT_CHUNK_TIME_MAX, self.open(StreamKind::RaftSnapshot)).await?;
        let offer = SnapshotOffer { hello: self.hello(), vote, meta: snapshot.meta };
        let send = async {
            write_message(&mut stream.send, &offer).await?;
            send_chunks(&mut stream.send, &self.network.snapshots, snapshot.snapshot).await
        };
        let mut reply = std::pin::pin!(expect_message::<SnapshotReply>(&mut stream.recv, FRAME_BYTES_MAX));
        let sent = tokio::select! {
            // The receiver can refuse the snapshot before it has received everything.
            early = &mut reply => return Ok(early?),
            sent = send => sent,
        };
        match sent {
            Ok(()) => Ok(within(SNAPSHOT_INSTALL_TIME_MAX, async { Ok(reply.await?) }).await?),
            Err(error) => Err(error),
        }
    }
}

async fn send_chunks(
    send: &mut (impl AsyncWrite + Unpin),
    snapshots: &Arc<Snapshots>,
    file: SnapshotFile,
) -> Result<(), RaftCallError> {
    let snapshots = snapshots.clone();
    let mut reader = on_disk(move || snapshots.read(&file)).await?;
    loop {
        let (next, chunk) = on_disk(move || {
            let chunk = reader.next_chunk()?;
            Ok((reader, chunk))
        })
        .await?;
        reader = next;
        let chunk = chunk.as_ref().map_or(&[][..], |chunk| chunk);
        // Send the chunk, or an empty frame if there are no more chunks. An empty frame marks the end of the stream.
        within(SNAPSHOT_CHUNK_TIME_MAX, async { Ok(write_frame(send, chunk).await?) }).await?;
        if chunk.is_empty() {
            return within(SNAPSHOT_CHUNK_TIME_MAX, async {
                Ok(send.flush().await.map_err(MessageError::Io)?)
            })
            .await;
        }
    }
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, RaftCallError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => Ok(done?),
        Err(_) => Err(RaftCallError::Snapshot(SnapshotError::Closed)),
    }
}

async fn within<T>(
    time: Duration,
    work: impl Future<Output = Result<T, RaftCallError>>,
) -> Result<T, RaftCallError> {
    tokio::time::timeout(time, work).await.unwrap_or(Err(RaftCallError::Silent(time)))
}

impl RaftNetworkV2<TypeConfig> for RaftClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> AppendOutcome {
        let outcome = self.stream_append(iter([request]), option).await?.next().await;
        outcome.unwrap_or_else(|| Err(RPCError::Unreachable(self.unreachable(&MessageError::Ended.into()))))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: futures_util::Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let time = self.response_wait(&option);
            let stream = match within(time, self.open(StreamKind::RaftAppend)).await {
                Ok(stream) => stream,
                Err(error) => {
                    let error = RPCError::Unreachable(self.unreachable(&error));
                    // Openraft waits for its backoff inside `input.next()`. Without this call, it would retry in a busy
                    // loop.
                    let _ = tokio::time::timeout(time, input.next()).await;
                    return Err(error);
                }
            };
            let waiting = Arc::new(Mutex::new(VecDeque::new()));
            let clock = self.network.clock.clone();
            let sending = send_all(input, stream.send, self.hello(), waiting.clone(), clock.clone());
            let exchange = AppendExchange {
                client: self,
                sending: Some(Box::pin(sending)),
                recv: stream.recv,
                waiting,
                clock,
                time,
                ended: false,
            };
            let answers = unfold(exchange, |mut exchange| async move {
                let answer = exchange.next().await?;
                Some((answer, exchange))
            });
            Ok(Box::pin(answers) as BoxStream<'s, AppendOutcome>)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(RaftRequestBody::Vote(request), self.response_wait(&option)).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(RaftRequestBody::PreVote(request), self.response_wait(&option)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption, // unused: each chunk has its own timeout, because a large snapshot takes long
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let failed = |error: RaftCallError| StreamingError::Unreachable(self.unreachable(&error));
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => match sent {
                Ok(Ok(response)) => Ok(response),
                Ok(Err(refusal)) => Err(failed(refusal.into())),
                Err(error) => Err(failed(error)),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(RaftRequestBody::TransferLeader(request), option.soft_ttl()).await
    }

    fn backoff(&self) -> Option<Backoff> {
        // A manager that restarts openraft closes its streams, but accepts new ones within milliseconds. The first
        // retry is therefore early.
        let first = self.network.timing.heartbeat / 8;
        let longest = self.network.timing.election_max;
        let mut pauses = model::backoff::Backoff::new(first, longest);
        Some(Backoff::new(std::iter::repeat_with(move || pauses.next_pause())))
    }
}

type Sending<'s> = Pin<Box<dyn Future<Output = Result<(), MessageError>> + Send + 's>>;
type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;
/// Append requests that were sent and have no response yet, oldest first.
type PendingAppends = Arc<Mutex<VecDeque<SentRequest>>>;

#[derive(Clone, Copy)]
struct SentRequest {
    at: Monotonic,
    /// Term in which the sender of the request is the leader.
    term: u64,
}

/// Sends a stream of append requests to a follower, and receives the responses at the same time.
struct AppendExchange<'s> {
    client: &'s RaftClient,
    /// Future that sends the requests. `None` when all requests have been sent.
    sending: Option<Sending<'s>>,
    recv: Box<dyn AsyncRead + Send + Sync + Unpin>,
    waiting: PendingAppends,
    clock: Arc<dyn Clock>,
    /// Maximum time between a request and its response.
    time: Duration,
    ended: bool,
}

impl AppendExchange<'_> {
    async fn next(&mut self) -> Option<AppendOutcome> {
        if self.ended {
            return None;
        }
        match self.answer().await {
            Ok(Some(Ok(answer))) => {
                self.ended = answer.is_err();
                Some(Ok(answer.map_err(Into::into)))
            }
            Ok(None) => {
                self.ended = true;
                None
            }
            Ok(Some(Err(refusal))) => Some(self.fail(refusal.into())),
            Err(error) => Some(self.fail(error)),
        }
    }

    fn fail(&mut self, error: RaftCallError) -> AppendOutcome {
        self.ended = true;
        Err(RPCError::Unreachable(self.client.unreachable(&error)))
    }

    async fn answer(&mut self) -> Result<Option<StreamAppendReply>, RaftCallError> {
        // Cancelling a read in the middle of a frame would corrupt the stream. The same read therefore continues until
        // it is complete, or until the whole exchange ends.
        let mut reading = std::pin::pin!(read_message(&mut self.recv, FRAME_BYTES_MAX));
        loop {
            let oldest = self.waiting.lock().expect("no holder panics").front().copied();
            if self.sending.is_none() && oldest.is_none() {
                return Ok(None);
            }
            let waited = oldest.map_or(Duration::ZERO, |sent| self.clock.monotonic().since(sent.at));
            if waited >= self.time {
                return Err(RaftCallError::Silent(self.time));
            }
            tokio::select! {
                read = &mut reading => {
                    let answer: Option<StreamAppendReply> = read?;
                    let request = self.waiting.lock().expect("no holder panics").pop_front();
                    let (Some(answer), Some(request)) = (answer, request) else {
                        return Err(MessageError::Ended.into());
                    };
                    if let Ok(Ok(Some(last))) = &answer {
                        let acknowledged = AcknowledgedEntry { term: request.term, index: last.index() };
                        self.client.network.acknowledgements.note(self.client.target, acknowledged);
                    }
                    return Ok(Some(answer));
                }
                sent = async { self.sending.as_mut().expect("checked").await }, if self.sending.is_some() => {
                    self.sending = None;
                    sent?;
                }
                () = tokio::time::sleep(self.time - waited) => {}
            }
        }
    }
}

async fn send_all(
    mut input: impl futures_util::Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    mut send: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    hello: RaftHello,
    waiting: PendingAppends,
    clock: Arc<dyn Clock>,
) -> Result<(), MessageError> {
    write_message(&mut send, &hello).await?;
    while let Some(request) = input.next().await {
        let sent = SentRequest { at: clock.monotonic(), term: request.vote.leader_id.term };
        waiting.lock().expect("no holder panics").push_back(sent);
        write_message(&mut send, &request).await?;
    }
    send.shutdown().await?;
    Ok(())
}
