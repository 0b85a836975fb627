//! Instructions for users if this node cannot start, for example because its files are missing or damaged. The daemon
//! deletes no files in this situation.

use std::path::PathBuf;

use api::NodeFailure;
use raft::RaftStartError;
use system::disk::DiskError;
use transport::identity_file::IdentityFileError;

use super::port::PortUnavailable;

/// The node file or the identity file is missing, but another file shows that this node belongs to a cluster.
#[derive(Debug, thiserror::Error)]
pub enum MissingFile {
    #[error("{} is missing, but {} exists. No file was deleted", .missing.display(), .found.display())]
    Node { missing: PathBuf, found: PathBuf },
    #[error("{} is missing, but {} exists. No file was deleted", .missing.display(), .found.display())]
    Identity { missing: PathBuf, found: PathBuf },
}

/// Instructions for a missing or damaged node file. Unlike the other files, it can be restored from a backup or created
/// again.
const RESTORE_NODE_FILE: &str = "To recover, restore this file from a backup and restart the daemon. Without a backup: \
     if other managers are running, run `swarm leave --force` on this node and join again; if this is the only \
     manager, run `swarm init --force-new-cluster`, which keeps the state of the cluster.";

/// Instructions for missing or damaged files other than the node file. A backup of these files cannot replace them,
/// because it lacks changes that this manager has acknowledged to the cluster since the backup.
const REPLACE_NODE: &str = "To recover, replace this node: run `swarm leave --force` on it, then `swarm node demote` \
     and `swarm node rm` for it on another manager, and join again. If this is the only manager, run \
     `swarm leave --force`, and then `swarm restore` with a backup of the cluster.";

/// Returns instructions to recover from an error at the start of the node. Returns `None` if the error is not about
/// a port in use, or about missing or damaged files.
pub fn advice(error: &anyhow::Error) -> Option<&'static str> {
    if let Some(PortUnavailable::InUse { .. }) = error.downcast_ref() {
        return Some("Stop that program, and restart the daemon.");
    }
    if let Some(missing) = error.downcast_ref() {
        return Some(match missing {
            MissingFile::Node { .. } => RESTORE_NODE_FILE,
            MissingFile::Identity { .. } => REPLACE_NODE,
        });
    }
    // The node file is the only file whose errors are a plain `DiskError`. Other files have their own error types.
    if error.downcast_ref().is_some_and(DiskError::is_damage) {
        return Some(RESTORE_NODE_FILE);
    }
    let identity = error.downcast_ref().is_some_and(IdentityFileError::is_damage);
    let raft = error.downcast_ref().is_some_and(RaftStartError::is_damage);
    (identity || raft).then_some(REPLACE_NODE)
}

/// Describes why this node could not start, together with the advice for its recovery.
pub fn failure(error: &anyhow::Error) -> NodeFailure {
    match (error.downcast_ref(), advice(error)) {
        (Some(NodeFailure::CertificatesExpired), _) => NodeFailure::CertificatesExpired,
        (_, Some(advice)) => NodeFailure::Other(format!("{error:#}. {advice}")),
        (_, None) => NodeFailure::Other(format!("{error:#}")),
    }
}
