//! Raft messages between managers. The messages of openraft are sent as openraft defines them. The samples in
//! `tests/formats` fail if a new version of openraft changes them.
//!
//! - Stream `Raft`: one `RaftRequest`, then one `Reply`.
//! - Stream `RaftAppend`: `RaftHello`, then append requests. Each request gets one `Reply`, in the same order.
//! - Stream `RaftSnapshot`: `SnapshotOffer`, then chunks as raw frames, with an empty frame at the end. Then one
//!   `Reply`.

use std::net::SocketAddr;

use openraft::raft::{
    SnapshotResponse, StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::acknowledged::AcknowledgedEntry;
use super::types::{SnapshotMeta, TypeConfig, Vote};

/// Identifies the sender and the intended receiver of a message. A manager that has lost its data returns under a new
/// Raft ID, so that it cannot be mistaken for its former self.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftHello {
    pub from: u64,
    pub to: u64,
    /// Address at which other managers reach the sender.
    pub addr: SocketAddr,
    /// The last entry that the receiver has acknowledged to the sender. If the receiver has lost this entry, it stops.
    pub acknowledged: Option<AcknowledgedEntry>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RaftRequest {
    pub hello: RaftHello,
    pub body: RaftRequestBody,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum RaftRequestBody {
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    TransferLeader(TransferLeaderRequest<TypeConfig>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotOffer {
    pub hello: RaftHello,
    pub vote: Vote,
    pub meta: SnapshotMeta,
}

pub type Reply<T> = Result<T, RaftRefusal>;

pub type StreamAppendReply = Reply<StreamAppendResult<TypeConfig>>;
pub type VoteReply = Reply<VoteResponse<TypeConfig>>;
pub type TransferLeaderReply = Reply<TransferLeaderResponse<TypeConfig>>;
pub type SnapshotReply = Reply<SnapshotResponse<TypeConfig>>;

/// Why a manager refused a Raft message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RaftRefusal {
    #[error("the receiver has Raft ID {ours}, not {asked}")]
    WrongReceiver { asked: u64, ours: u64 },
    #[error("Raft ID {claimed} belongs to another node")]
    WrongSender { claimed: u64 },
    #[error("the receiver has no log and cannot vote")]
    EmptyLog,
    #[error("the receiver has lost acknowledged entries")]
    Reverted,
    #[error("the sender is a copy of the manager at {original}")]
    Copy { original: SocketAddr },
    #[error("the receiver is busy with other snapshots")]
    Busy,
    #[error("{0}")]
    Failed(String),
}
