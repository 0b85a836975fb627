//! Creates a new Raft group from a backup.
//!
//! The backed-up cluster may still be running, or may have continued after the backup. Members and messages of the two
//! groups must never be mixed up. The new group therefore starts in a later term than the backup, and uses a random
//! Raft ID that the old cluster will never assign. Each restore of the same backup draws a different ID.

use std::path::Path;
use std::sync::Arc;

use model::identity::DataKeys;
use model::object::{ClusterId, NodeId};
use model::random::Random;
use store::{ClusterStore, Proposal, Tables};

use super::folder;
use super::force::{ForceError, NewRaftGroup, write_new_group};
use super::log_file::RaftDataOwner;
use super::seal::RecordCipher;
use super::types::{LogId, RaftMember, Vote};

/// Minimum number of Raft IDs between the last one in the backup and the one of the first restored manager. The old
/// cluster never assigns this many IDs, so both clusters never use the same one.
const RAFT_IDS_SKIPPED_MIN: u64 = 1 << 32;
/// Size of the range from which the new Raft ID is drawn. It is large enough that two restores of one backup get
/// different IDs.
const RAFT_IDS_DRAWN: u64 = 1 << 48;

/// The first manager of the new group.
pub struct FirstManager<'a> {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub addr: &'a str,
    pub data_keys: &'a DataKeys,
}

/// Returns a random Raft ID for the first manager of a restored cluster. `next` is the next Raft ID that the backed-up
/// cluster would assign.
pub fn fresh_raft_id(next: u64, random: &mut dyn Random) -> u64 {
    next.saturating_add(RAFT_IDS_SKIPPED_MIN).saturating_add(random.next_u64() % RAFT_IDS_DRAWN)
}

/// Creates Raft data in `folder`, which must not contain any. The manager then starts as the only voter, with the state
/// from `tables` after applying the proposals in `amend`.
///
/// Can block on the disk for as long as it takes to write a snapshot.
pub fn restore(
    folder: &Path,
    founder: &FirstManager<'_>,
    raft_id: u64,
    term: u64,
    tables: Tables,
    amend: Vec<Proposal>,
) -> Result<NewRaftGroup, ForceError> {
    let next = folder::prepare_next(folder)?;
    let term = term.saturating_add(1);
    let mut version = tables.version;
    let store = ClusterStore::new();
    store.restore(tables);
    for proposal in amend {
        version = store.apply(version.0 + 1, proposal).map_err(ForceError::Amend)?;
    }
    let last = LogId::new(Vote::new(term, raft_id).leader_id, version.0);
    let FirstManager { cluster, node, addr, data_keys } = *founder;
    let member = RaftMember { node, addr: addr.into() };
    let owner = RaftDataOwner { cluster, raft_id };
    write_new_group(
        &next,
        Arc::new(RecordCipher::from_data_keys(data_keys)),
        owner,
        member,
        last,
        term,
        &store.snapshot(),
    )?;
    system::disk::create_private_dir(folder).map_err(folder::FolderError::from)?;
    folder::replace(folder)?;
    Ok(NewRaftGroup { raft_id, version })
}
