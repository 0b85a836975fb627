//! Records why this manager can no longer take part in its Raft group.

use std::error::Error;
use std::fmt::Display;
use std::io;
use std::sync::Arc;

use model::error_chain::Report;
use tokio::sync::watch;
use tracing::{error, warn};

/// Why a manager has stopped. The text is shown to users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// A write or sync failed, data is damaged, or openraft panicked.
    #[error("{0}")]
    Failed(String),
    /// A write failed because the disk is full. The data on the disk is intact, so the manager can be started again.
    #[error("{0}. The manager continues as soon as the disk has free space")]
    DiskFull(String),
    #[error(
        "its Raft data is older than what it has acknowledged, probably because its disk was restored from an older \
         copy. It joins the other managers again as a new member as soon as they have a leader. If most managers were \
         restored, run `swarm init --force-new-cluster` on the manager with the newest data"
    )]
    Reverted,
    #[error(
        "the other managers have lost data that was committed on this node, probably because most of them were \
         restored from older copies. Nothing was changed on this node. To continue with its data, run `swarm init \
         --force-new-cluster` on it. To continue with theirs, run `swarm leave --force` on it and join again"
    )]
    Contradicted,
    #[error("another machine at {original} uses the identity of this node")]
    Copy { original: String },
}

/// Stores the first permanent failure of a Raft member. After a failure, the member acknowledges nothing more, and the
/// daemon stops the manager. Clones share the same value.
#[derive(Clone, Default)]
pub struct FailureLatch {
    reason: Arc<watch::Sender<Option<StopReason>>>,
}

impl FailureLatch {
    /// Records a failure of the disk, the data or openraft. Only the first failure is kept, because later ones are its
    /// consequences.
    pub fn set(&self, reason: impl Display) {
        self.stop(StopReason::Failed(reason.to_string()));
    }

    /// Records an error of a file. `is_disk_full` is `true` if the disk has no space for a write.
    pub fn set_file_error(&self, error: &(dyn Error + 'static), is_disk_full: bool) {
        let reason = Report(error).to_string();
        self.stop(if is_disk_full { StopReason::DiskFull(reason) } else { StopReason::Failed(reason) });
    }

    /// Records why the member must stop, unless a reason is already stored.
    pub fn stop(&self, reason: StopReason) {
        self.reason.send_if_modified(|present| {
            if present.is_some() {
                return false;
            }
            match &reason {
                StopReason::Failed(_) | StopReason::DiskFull(_) | StopReason::Contradicted => {
                    error!(%reason, "Raft failed, stopping this manager");
                }
                StopReason::Reverted => warn!("acknowledged Raft entries are missing, stopping this manager"),
                StopReason::Copy { original } => warn!(original, "this node is a copy, stopping its manager"),
            }
            *present = Some(reason);
            true
        });
    }

    pub fn get(&self) -> Option<String> {
        self.reason.borrow().as_ref().map(ToString::to_string)
    }

    /// Returns `true` if this manager has lost entries that it had acknowledged.
    pub fn is_reverted(&self) -> bool {
        *self.reason.borrow() == Some(StopReason::Reverted)
    }

    pub fn watch(&self) -> watch::Receiver<Option<StopReason>> {
        self.reason.subscribe()
    }
}

/// Returns `true` if a write failed because the disk, or the disk quota of this process, has no free space.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
