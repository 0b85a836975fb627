//! Server side of the Raft communication between managers.
//!
//! The transport has already verified that the peer is a manager of this cluster. This module verifies that the peer is
//! the member that it claims to be, and that the message is addressed to this member.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures_util::StreamExt;
use futures_util::stream::unfold;
use model::address_history::AddressHistory;
use model::error_chain::Report;
use model::limits::{FRAME_BYTES_MAX, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_TIME_MAX};
use model::object::NodeId;
use model::time::Clock;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendError};
use system::frame::{MessageError, expect_message, read_frame, read_message, write_message};
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tracing::debug;
use transport::{IncomingStream, StreamKind, TransportStream};

use super::beat::LeaderContact;
use super::failure::{FailureLatch, StopReason};
use super::log::LogStore;
use super::message::{
    RaftHello, RaftRefusal, RaftRequest, RaftRequestBody, Reply, SnapshotOffer, SnapshotReply,
    StreamAppendReply, TransferLeaderReply, VoteReply,
};
use super::snapshot::{SnapshotFile, Snapshots};
use super::snapshot_file::{ChunkWriter, SnapshotError};
use super::types::{LogId, OpenRaft, Snapshot, TypeConfig};

/// Maximum number of Raft snapshots that a manager can receive at the same time. The second one allows a new leader to
/// send its snapshot before the transfer from the old leader has timed out.
const SNAPSHOTS_RECEIVED_MAX: usize = 2;

/// Handles the Raft streams that other managers open. Clones share the same state.
#[derive(Clone)]
pub struct RaftServer {
    raft: OpenRaft,
    raft_id: u64,
    snapshots: Arc<Snapshots>,
    receiving: Arc<Semaphore>,
    leader_contact: Arc<LeaderContact>,
    log: LogStore,
    failure: FailureLatch,
    clock: Arc<dyn Clock>,
    /// The addresses that other managers have announced. Used to detect machines that use a copy of a manager's
    /// identity.
    addresses: Arc<Mutex<BTreeMap<NodeId, AddressHistory<SocketAddr>>>>,
}

#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error("cannot exchange messages with a manager")]
    Exchange(#[from] MessageError),
    #[error("the peer stopped sending the snapshot")]
    Silent,
    #[error("cannot store the received snapshot")]
    Snapshot(#[from] SnapshotError),
}

impl RaftServer {
    pub fn new(
        raft: OpenRaft,
        raft_id: u64,
        snapshots: Arc<Snapshots>,
        leader_contact: Arc<LeaderContact>,
        log: LogStore,
        failure: FailureLatch,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let receiving = Arc::new(Semaphore::new(SNAPSHOTS_RECEIVED_MAX));
        Self {
            raft,
            raft_id,
            snapshots,
            receiving,
            leader_contact,
            log,
            failure,
            clock,
            addresses: Arc::default(),
        }
    }

    /// Serves one stream until it ends. Closes streams that do not belong to Raft.
    pub async fn serve(&self, incoming: IncomingStream) {
        let IncomingStream { from: Some(from), kind, stream, .. } = incoming else { return };
        let served = match kind {
            StreamKind::Raft => self.answer(from.node, stream).await,
            StreamKind::RaftAppend => self.append(from.node, stream).await,
            StreamKind::RaftSnapshot => self.receive(from.node, stream).await,
            _ => return,
        };
        if let Err(error) = served {
            debug!(node.id = %from.node, ?kind, error = %Report(&error), "Raft stream failed");
        }
    }

    async fn answer(&self, from: NodeId, mut stream: TransportStream) -> Result<(), ServeError> {
        let RaftRequest { hello, body } = expect_message(&mut stream.recv, FRAME_BYTES_MAX).await?;
        let allowed = self.check(from, hello);
        let send = &mut stream.send;
        match body {
            RaftRequestBody::Vote(request) => {
                let reply: VoteReply = match allowed.and_then(|()| self.check_votes()) {
                    Ok(()) => self.raft.vote(request).await.map_err(failed),
                    Err(refusal) => Err(refusal),
                };
                write_message(send, &reply).await?;
            }
            RaftRequestBody::PreVote(request) => {
                let reply: VoteReply = match allowed.and_then(|()| self.check_votes()) {
                    Ok(()) => self.raft.pre_vote(request).await.map_err(failed),
                    Err(refusal) => Err(refusal),
                };
                write_message(send, &reply).await?;
            }
            RaftRequestBody::TransferLeader(request) => {
                let reply: TransferLeaderReply = match allowed.and_then(|()| self.check_votes()) {
                    Ok(()) => self.raft.handle_transfer_leader(request).await.map_err(failed),
                    Err(refusal) => Err(refusal),
                };
                write_message(send, &reply).await?;
            }
        }
        Ok(stream.send.shutdown().await.map_err(MessageError::Io)?)
    }

    async fn append(&self, from: NodeId, stream: TransportStream) -> Result<(), ServeError> {
        let TransportStream { mut send, mut recv } = stream;
        let hello: RaftHello = expect_message(&mut recv, FRAME_BYTES_MAX).await?;
        if let Err(refusal) = self.check(from, hello) {
            let reply: StreamAppendReply = Err(refusal);
            return Ok(write_message(&mut send, &reply).await?);
        }
        let requests = unfold((recv, self.clone()), |(mut recv, server)| async move {
            match read_message::<AppendEntriesRequest<TypeConfig>>(&mut recv, FRAME_BYTES_MAX).await {
                Ok(Some(request)) if server.check_entries(&request).await.is_ok() => {
                    Some((request, (recv, server)))
                }
                Ok(Some(_)) => None, // `failure` contains the reason
                Ok(None) => None,
                Err(error) => {
                    debug!(error = %Report(&error), "cannot receive log entries");
                    None
                }
            }
        });
        let mut answers = std::pin::pin!(self.raft.stream_append(requests));
        while let Some(answer) = answers.next().await {
            // Only messages that this member accepts count as contact with the leader. Messages from a former leader
            // must not delay an election.
            if let Ok(Ok(_) | Err(AppendError::Conflict { .. })) = &answer {
                self.leader_contact.note();
            }
            let reply: StreamAppendReply = answer.map(|answer| answer.map_err(Into::into)).map_err(failed);
            write_message(&mut send, &reply).await?;
        }
        Ok(send.shutdown().await.map_err(MessageError::Io)?)
    }

    async fn receive(&self, from: NodeId, mut stream: TransportStream) -> Result<(), ServeError> {
        let offer: SnapshotOffer = expect_message(&mut stream.recv, FRAME_BYTES_MAX).await?;
        let last = offer.meta.last_log_id.into_iter();
        let allowed = match self.check(from, offer.hello) {
            Ok(()) => self.check_committed(offer.vote.leader_id.term, last).await,
            refused => refused,
        };
        let reply: SnapshotReply = match allowed {
            Ok(()) => match self.receiving.try_acquire() {
                Ok(_place) => match self.receive_file(&offer, &mut stream).await {
                    Ok(snapshot) => self
                        .raft
                        .install_full_snapshot(offer.vote, Snapshot { meta: offer.meta, snapshot })
                        .await
                        .map_err(failed),
                    Err(ServeError::Snapshot(error)) => Err(RaftRefusal::Failed(Report(&error).to_string())),
                    Err(error) => return Err(error),
                },
                Err(_) => Err(RaftRefusal::Busy),
            },
            Err(refusal) => Err(refusal),
        };
        write_message(&mut stream.send, &reply).await?;
        Ok(stream.send.shutdown().await.map_err(MessageError::Io)?)
    }

    async fn receive_file(
        &self,
        offer: &SnapshotOffer,
        stream: &mut TransportStream,
    ) -> Result<SnapshotFile, ServeError> {
        let snapshots = self.snapshots.clone();
        let meta = offer.meta.clone();
        let (unfinished, mut writer) = on_disk(move || snapshots.create_unfinished(&meta)).await?;
        loop {
            let frame = read_frame(&mut stream.recv, SNAPSHOT_CHUNK_BYTES);
            let frame = tokio::time::timeout(SNAPSHOT_CHUNK_TIME_MAX, frame).await;
            let chunk = frame.map_err(|_| ServeError::Silent)??.ok_or(MessageError::Ended)?;
            if chunk.is_empty() {
                break;
            }
            writer = on_disk(move || write_chunk(writer, &chunk)).await?;
        }
        let snapshots = self.snapshots.clone();
        on_disk(move || {
            writer.finish()?;
            snapshots.received(unfinished)
        })
        .await
    }

    /// Returns an error if the message is for another member, if its sender is not the member that it claims to be, or
    /// if this member has failed. Also checks that this member still has the entries that it acknowledged, and
    /// otherwise stops it.
    fn check(&self, from: NodeId, hello: RaftHello) -> Reply<()> {
        if hello.to != self.raft_id {
            return Err(RaftRefusal::WrongReceiver { asked: hello.to, ours: self.raft_id });
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let member = metrics.membership_config.get_node(&hello.from);
        // An unknown sender is accepted, because this member can have an outdated list of members.
        if member.is_some_and(|member| member.node != from) {
            return Err(RaftRefusal::WrongSender { claimed: hello.from });
        }
        if let Some(original) = self.original_of(from, hello.addr) {
            return Err(RaftRefusal::Copy { original });
        }
        // Use the later values from the log and the metrics of openraft. The log is usually updated first, but while a
        // snapshot is being installed, only the metrics include its entries.
        let (term, last) = self.log.last_term_and_index();
        let term = term.max(metrics.current_term);
        let last = last.max(metrics.last_log_index);
        if hello.acknowledged.is_some_and(|acknowledged| acknowledged.is_lost(term, last)) {
            self.failure.stop(StopReason::Reverted);
        }
        self.check_failure()
    }

    /// If two machines use the identity of a manager, and `addr` belongs to the second one, returns the address of the
    /// first.
    ///
    /// The leader usually rejects the second machine (`dispatch::session`). A machine with the identity of the leader
    /// itself disturbs the elections, so that there may be no leader to reject it.
    fn original_of(&self, from: NodeId, addr: SocketAddr) -> Option<SocketAddr> {
        let now = self.clock.monotonic();
        let mut managers = self.addresses.lock().expect("no holder panics");
        managers.entry(from).or_insert_with(|| AddressHistory::new(addr, now)).note(addr, now)
    }

    fn check_failure(&self) -> Reply<()> {
        match self.failure.get() {
            _ if self.failure.is_reverted() => Err(RaftRefusal::Reverted),
            Some(reason) => Err(RaftRefusal::Failed(reason)),
            None => Ok(()),
        }
    }

    async fn check_entries(&self, request: &AppendEntriesRequest<TypeConfig>) -> Reply<()> {
        let entries = request.entries.iter().rev().map(|entry| entry.log_id).chain(request.prev_log_id);
        self.check_committed(request.vote.leader_id.term, entries).await
    }

    /// Stops this member if the leader of `term` would replace an entry that is committed on this member. This is only
    /// possible if a majority has lost data. `entries` contains the IDs of entries in the leader's log.
    async fn check_committed(&self, term: u64, entries: impl Iterator<Item = LogId>) -> Reply<()> {
        if self.log.contradicts(term, entries).await.map_err(failed)? {
            self.failure.stop(StopReason::Contradicted);
        }
        self.check_failure()
    }

    /// Refuses to vote if this member has no log. New members without a log receive no vote requests. This member has
    /// therefore lost its data, including the record of its votes, and could vote twice in one term.
    fn check_votes(&self) -> Reply<()> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        match metrics.last_log_index {
            None if metrics.membership_config.log_id().is_none() => Err(RaftRefusal::EmptyLog),
            _ => Ok(()),
        }
    }
}

fn write_chunk(mut writer: ChunkWriter, chunk: &[u8]) -> Result<ChunkWriter, SnapshotError> {
    use std::io::Write;

    let path = writer.path().to_path_buf();
    writer.write_all(chunk).map_err(SnapshotError::io("write", &path))?;
    Ok(writer)
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, ServeError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => Ok(done?),
        Err(_) => Err(ServeError::Snapshot(SnapshotError::Closed)),
    }
}

fn failed(error: impl std::fmt::Display) -> RaftRefusal {
    RaftRefusal::Failed(error.to_string())
}
