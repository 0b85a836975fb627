//! Passes writes to openraft in batches. Writes that arrive while a batch is being replicated form the next one.
//!
//! Each batch costs a sync on every manager and several messages, which is far more than one small write costs. Openraft
//! would start each write at once, so that many clients cause many small batches. A single write never waits here.

use std::time::Duration;

use openraft::errors::{ClientWriteError, Fatal, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::{ClientWriteResponse, ClientWriteResult};
use tokio::sync::{mpsc, oneshot};

use super::types::{CommittedLeaderId, EncodedProposal, OpenRaft, TypeConfig};

/// Maximum time that a batch waits for the previous one. With slow disks or distant managers, several batches are
/// therefore in progress at the same time.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(10);
/// Maximum number of writes in one batch. Further callers wait until the queue has room.
const BATCH_WRITES_MAX: usize = 1024;

type WriteResult =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

pub struct WriteQueue(mpsc::Sender<QueuedWrite>);

struct QueuedWrite {
    proposal: EncodedProposal,
    leader: Option<CommittedLeaderId>,
    responder: ProgressResponder<TypeConfig, ClientWriteResult<TypeConfig>>,
    /// Closed when the caller has its result, or no longer waits for it.
    caller: oneshot::Sender<()>,
}

impl WriteQueue {
    /// Returns the queue, and the background task that empties it.
    pub fn new(raft: OpenRaft) -> (Self, impl Future<Output = ()>) {
        let (sender, writes) = mpsc::channel(BATCH_WRITES_MAX);
        (Self(sender), submit_batches(raft, writes))
    }

    /// Writes an entry, and waits until it is applied. With `leader`, writes nothing if that leadership has ended.
    pub async fn write(&self, proposal: EncodedProposal, leader: Option<CommittedLeaderId>) -> WriteResult {
        let (responder, result) = ProgressResponder::complete_only();
        let (caller, _waiting) = oneshot::channel();
        let write = QueuedWrite { proposal, leader, responder, caller };
        self.0.send(write).await.map_err(|_| Fatal::Stopped)?;
        // If openraft stops, it drops the responder without a result.
        result.await.map_err(|_| Fatal::Stopped)?.map_err(RaftError::APIError)
    }
}

async fn submit_batches(raft: OpenRaft, mut writes: mpsc::Receiver<QueuedWrite>) {
    let mut batch = Vec::new();
    while writes.recv_many(&mut batch, BATCH_WRITES_MAX).await > 0 {
        let mut last_caller = None;
        for QueuedWrite { proposal, leader, responder, caller } in batch.drain(..) {
            let mut write = raft.write(proposal).responder(responder);
            if let Some(leader) = leader {
                write = write.with_leader(leader);
            }
            if write.await.is_err() {
                return;
            }
            last_caller = Some(caller);
        }
        if let Some(mut caller) = last_caller {
            let _ = tokio::time::timeout(BATCH_WAIT_MAX, caller.closed()).await;
        }
    }
}
