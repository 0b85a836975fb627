//! Starts a new Raft group from one surviving manager, after the majority of the old group is permanently lost.
//!
//! The new group keeps all log entries of this manager, including entries that may not be committed. It is impossible
//! to determine which of them are committed: the lost leader may have acknowledged a write before this manager received
//! the new commit index. Keeping an uncommitted entry applies a change that a user requested. Dropping a committed
//! entry loses a change that was confirmed. (etcd makes the same choice.)
//!
//! The new group starts from a snapshot of this state, under a Raft ID that was never used. Members and messages of the
//! old group therefore cannot affect it. The old data is replaced atomically.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use model::identity::DataKeys;
use model::object::{ClusterId, NodeId, Version};
use openraft::{EntryPayload, Membership};
use store::{ClusterStore, Proposal, Rejection, Tables};

use super::folder::{self, FolderError};
use super::log_file::{LogFile, LogFileError, LogWrite, RaftDataOwner, file_backend};
use super::seal::RecordCipher;
use super::snapshot::Snapshots;
use super::snapshot_file::SnapshotError;
use super::types::{LogId, RaftMember, SnapshotMeta, StoredMembership, Vote};

#[derive(Debug, thiserror::Error)]
pub enum ForceError {
    #[error("no Raft data in {0}: this node was not a manager")]
    Nothing(std::path::PathBuf),
    #[error("the Raft data in {0} contains no entries")]
    Empty(std::path::PathBuf),
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Log(#[from] LogFileError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error("cannot read log entry {index}")]
    Entry {
        index: u64,
        #[source]
        source: store::format::FormatError,
    },
    #[error("cannot write the initial state of the new cluster")]
    Amend(#[source] Rejection),
}

/// Identifies a new Raft group that was created from existing data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewRaftGroup {
    /// Raft ID with which this manager must start.
    pub raft_id: u64,
    pub version: Version,
}

/// Rewrites the Raft data of a stopped manager, so that the manager starts as the only voter of a new group with its
/// present state.
///
/// `amend` gets the new Raft ID and the state, and can return a proposal that is applied to the state, for example to
/// update the record of the node. This function can block on the disk for as long as it takes to read the log and write
/// a snapshot.
pub fn force_new_cluster(
    folder: &Path,
    cluster: ClusterId,
    data_keys: &DataKeys,
    node: NodeId,
    addr: &str,
    amend: impl FnOnce(u64, &Tables) -> Option<Proposal>,
) -> Result<NewRaftGroup, ForceError> {
    if !folder::has_state(folder) {
        return Err(ForceError::Nothing(folder.into()));
    }
    let next = folder::prepare_next(folder)?;
    let sealer = Arc::new(RecordCipher::from_data_keys(data_keys));
    let survivor = read(folder, sealer.clone())?;
    let last = survivor.last.ok_or_else(|| ForceError::Empty(folder.into()))?;
    let used = folder::last_used_id(folder)?.map_or(0, |used| used.raft_id);
    let next_assigned = survivor.store.snapshot().cluster().map_or(0, |cluster| cluster.next_raft_id);
    let seen = survivor.raft_ids.last().map_or(0, |last| last + 1);
    let raft_id = next_assigned.max(seen).max(used + 1);

    let mut version = Version(last.index());
    let mut last = last;
    if let Some(proposal) = amend(raft_id, &survivor.store.snapshot()) {
        last = LogId::new(*last.committed_leader_id(), last.index() + 1);
        version = survivor.store.apply(last.index(), proposal).map_err(ForceError::Amend)?;
    }
    let member = RaftMember { node, addr: addr.into() };
    let term = survivor.term.max(last.committed_leader_id().term);
    write_new_group(
        &next,
        sealer,
        RaftDataOwner { cluster, raft_id },
        member,
        last,
        term,
        &survivor.store.snapshot(),
    )?;
    folder::replace(folder)?;
    Ok(NewRaftGroup { raft_id, version })
}

/// Writes the Raft data of a new group with a single member. The group starts with `tables` as its state after the
/// entry `last`.
pub(crate) fn write_new_group(
    folder: &Path,
    sealer: Arc<RecordCipher>,
    owner: RaftDataOwner,
    member: RaftMember,
    last: LogId,
    term: u64,
    tables: &Tables,
) -> Result<(), ForceError> {
    let raft_id = owner.raft_id;
    let membership = Membership::new(vec![BTreeSet::from([raft_id])], BTreeMap::from([(raft_id, member)]))
        .expect("its one voter is its one member");
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
    };
    Snapshots::open(folder, sealer.clone(), 0)?.build(&meta, tables)?;
    let path = folder::log_path(folder);
    let log = LogFile::open(&path, file_backend(&path)?, sealer)?;
    log.commit(&[
        LogWrite::Owner(owner),
        // This vote elects no leader. It only lets the group start in a later term than the old group. The only voter
        // elects itself after the start.
        LogWrite::Vote(Vote::new(term + 1, raft_id)),
        LogWrite::PurgeUpTo(last),
        LogWrite::Committed(last),
    ])?;
    Ok(())
}

/// The complete state of a manager, read from its Raft data.
struct RecoveredState {
    store: ClusterStore,
    last: Option<LogId>,
    term: u64,
    /// Every Raft ID that occurs in the data, so that the new group can get an unused one.
    raft_ids: BTreeSet<u64>,
}

fn read(folder: &Path, sealer: Arc<RecordCipher>) -> Result<RecoveredState, ForceError> {
    let path = folder::log_path(folder);
    let log = LogFile::open(&path, file_backend(&path)?, sealer.clone())?;
    let marks = log.metadata();
    let store = ClusterStore::new();
    let mut raft_ids = BTreeSet::new();
    raft_ids.extend(marks.owner.map(|owner| owner.raft_id));
    let snapshots = Snapshots::open(folder, sealer, usize::MAX)?;
    let mut last = None;
    if let Some(newest) = snapshots.newest()? {
        store.restore(snapshots.install(&newest.snapshot)?);
        last = newest.meta.last_log_id;
        raft_ids.extend(newest.meta.last_membership.nodes().map(|(raft_id, _)| *raft_id));
    }
    let from = last.map_or(0, |last: LogId| last.index() + 1);
    let mut failed = None;
    let mut first = None;
    log.each_entry(from..u64::MAX, |entry| {
        let index = entry.log_id.index();
        first = first.or(Some(index));
        raft_ids.insert(entry.log_id.committed_leader_id().node_id);
        match &entry.payload {
            EntryPayload::Normal(command) => match command.apply(&store, index) {
                // A rejection needs no handling: every manager that applies this proposal rejects it, too.
                Ok(_) => {}
                Err(source) => failed = Some(ForceError::Entry { index, source }),
            },
            EntryPayload::Membership(membership) => {
                raft_ids.extend(membership.nodes().map(|(raft_id, _)| *raft_id));
                store.skip_entry(index);
            }
            EntryPayload::Blank => store.skip_entry(index),
        }
        last = Some(entry.log_id);
        failed.is_none()
    })?;
    if let Some(error) = failed {
        return Err(error);
    }
    let purged = marks.purged.map_or(0, |purged| purged.index() + 1);
    let end = last.map_or(0, |last: LogId| last.index() + 1);
    if end < marks.next_index {
        return Err(log
            .inconsistent(format!("it ends before entry {end}, expected {}", marks.next_index))
            .into());
    }
    if first.unwrap_or(purged) > from {
        return Err(log.inconsistent(format!("entry {from} is neither in it nor in a snapshot")).into());
    }
    let term = marks.vote.map_or(0, |vote| vote.leader_id.term);
    Ok(RecoveredState { store, last, term, raft_ids })
}
