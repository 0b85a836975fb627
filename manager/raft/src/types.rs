//! Type parameters and type aliases for openraft.
//!
//! A log entry contains an encoded proposal. The proposer encodes it once. The log, the network and the queues pass the
//! bytes on unchanged, and only `StateMachine::apply` decodes them. An entry in memory therefore takes little more than
//! its encoded size.
//!
//! Proposals with many tasks are compressed. Other objects are not, because they can contain secrets.

use std::fmt;
use std::sync::Arc;

use model::limits::PROPOSAL_BYTES_MAX;
use model::object::NodeId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use store::format::{self, FormatError};
use store::{ApplyResult, ClusterStore, Proposal, ProposedChange};
use system::compression;
use zeroize::Zeroizing;

use super::snapshot::SnapshotFile;
use super::state_machine::StateMachine;

/// Smaller proposals are not compressed, because they contain few repetitions.
const COMPRESSED_BYTES_MIN: usize = 1 << 10;

openraft::declare_raft_types!(
    pub TypeConfig:
        D = EncodedProposal,
        R = EntryResult,
        NodeId = u64,
        Node = RaftMember,
);

pub type OpenRaft = openraft::Raft<TypeConfig, StateMachine>;
pub type LogEntry = openraft::alias::EntryOf<TypeConfig>;
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub type CommittedLeaderId = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// A member of the Raft group. Openraft stores it under its Raft ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMember {
    pub node: NodeId,
    /// Address of the manager when it became a member or last moved, as `ip:port`. Gossip provides the current address.
    pub addr: String,
}

/// An encoded proposal. It can contain secrets, so its bytes are overwritten when the last copy is dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedProposal(Arc<Zeroizing<Vec<u8>>>);

impl EncodedProposal {
    pub fn new(proposal: &Proposal) -> Self {
        Self(Arc::new(Zeroizing::new(format::encode_proposal(proposal))))
    }

    /// Returns a shorter form of `self` if possible. `proposal` is the proposal that `self` contains.
    pub fn compressed(self, proposal: &Proposal) -> Self {
        let has_only_tasks = proposal.changes.iter().all(|change| matches!(change, ProposedChange::Task(_)));
        if !has_only_tasks || self.bytes() < COMPRESSED_BYTES_MIN {
            return self;
        }
        Self(Arc::new(Zeroizing::new(compression::compress(&self.0))))
    }

    /// Applies the proposal as the log entry at `index`. Returns an error if this program is too old for the entry.
    pub fn apply(&self, store: &ClusterStore, index: u64) -> Result<ApplyResult, FormatError> {
        let level_max = model::program::level_max();
        if compression::is_compressed(&self.0) {
            store.apply_entry(index, &compression::decompress(&self.0, PROPOSAL_BYTES_MAX)?, level_max)
        } else {
            store.apply_entry(index, &self.0, level_max)
        }
    }

    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// Shows only the size, because openraft logs its entries and a proposal can contain secrets.
impl fmt::Display for EncodedProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proposal of {} bytes", self.bytes())
    }
}

impl fmt::Debug for EncodedProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncodedProposal({} bytes)", self.bytes())
    }
}

impl Serialize for EncodedProposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for EncodedProposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = <&[u8]>::deserialize(deserializer)?.to_vec();
        Ok(Self(Arc::new(Zeroizing::new(bytes))))
    }
}

/// Result of applying one log entry: the outcome of the proposal, or `None` for an entry without a proposal, such as a
/// membership change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EntryResult(pub Option<ApplyResult>);

/// Returns the approximate memory use of an entry, which is sufficient for enforcing limits.
pub fn entry_bytes(entry: &LogEntry) -> usize {
    /// Approximate memory use of a log entry in addition to its content: its IDs, its lengths and its slot in the log
    /// cache.
    const OVERHEAD: usize = 96;
    OVERHEAD
        + match &entry.payload {
            openraft::EntryPayload::Normal(command) => command.bytes(),
            openraft::EntryPayload::Membership(membership) => 96 * membership.nodes().count(),
            openraft::EntryPayload::Blank => 0,
        }
}
