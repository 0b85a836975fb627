//! Proposals: groups of changes that are applied atomically.

use std::sync::Arc;

use model::object::{ObjectKind, Version};
use model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::ProposedChange;
use super::table::Object;

/// A group of changes that is applied atomically. Each proposal becomes one entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    /// Random ID, never 0. If the response to a proposal is lost, the proposal is sent again with the same ID, and is
    /// not applied twice.
    pub id: u64,
    /// Time at which the proposal was created, by the clock of the proposer. The written objects store it as
    /// `updated_at`, unless the store already contains a later time. Then they store the later time.
    pub at: Timestamp,
    pub changes: Vec<ProposedChange>,
}

/// One term of leadership: a period in which one manager leads the Raft group without interruption. A manager that is
/// elected again gets a different value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftLeaderTerm {
    pub term: u64,
    pub raft_id: u64,
}

/// A write to one object of type `T`. The object is reference-counted, because a proposal is copied for each attempt to
/// send it to the leader, and copies of large objects would need much memory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound(
    serialize = "T: Serialize, T::Id: Serialize",
    deserialize = "T: Deserialize<'de>, T::Id: Deserialize<'de>"
))]
pub enum ObjectWrite<T: Object> {
    Create(Arc<T>),
    /// Replaces the object. Rejected as a conflict if the object was written after the version `read_at`.
    Update {
        value: Arc<T>,
        read_at: Version,
    },
    Remove {
        id: T::Id,
        read_at: Version,
    },
}

impl<T: Object> ObjectWrite<T> {
    pub fn create(value: impl Into<Arc<T>>) -> Self {
        ObjectWrite::Create(value.into())
    }

    /// Returns a write that replaces the stored object with `value`, which must be a modified copy of it.
    pub fn update(value: impl Into<Arc<T>>) -> Self {
        let value = value.into();
        let read_at = value.meta().version;
        ObjectWrite::Update { value, read_at }
    }

    /// Returns the object after the write, or `None` for a removal.
    pub fn value(&self) -> Option<&Arc<T>> {
        match self {
            ObjectWrite::Create(value) | ObjectWrite::Update { value, .. } => Some(value),
            ObjectWrite::Remove { .. } => None,
        }
    }

    pub fn id(&self) -> T::Id {
        match self {
            ObjectWrite::Create(value) | ObjectWrite::Update { value, .. } => value.id(),
            ObjectWrite::Remove { id, .. } => *id,
        }
    }
}

/// Why a proposal was rejected. A rejected proposal changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    #[error("{kind} {id} already exists")]
    Exists { kind: ObjectKind, id: String },
    #[error("{kind} {id} not found")]
    Missing { kind: ObjectKind, id: String },
    #[error("name conflicts with an existing object: {kind} {name} already exists")]
    NameTaken { kind: ObjectKind, name: String },
    #[error("update out of sequence")]
    Conflict { kind: ObjectKind, id: String, read_at: Version, found: Version },
    #[error("invalid proposal: {reason}")]
    Invalid { reason: String },
    /// The author of the change does not have the necessary permissions.
    #[error("{reason}")]
    Forbidden { reason: String },
    /// The feature level of the cluster or of a manager does not permit the change.
    #[error("{reason}")]
    Level { reason: String },
}
