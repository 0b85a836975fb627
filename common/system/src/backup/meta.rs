//! Description of a backup, stored encrypted in its first piece.

use model::object::{ClusterId, NodeId, Version};
use model::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Describes the origin and the content of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMeta {
    pub cluster: ClusterId,
    /// Version of the cluster state in the backup, which is its position in the Raft log.
    pub version: Version,
    /// Raft term at the time of the backup.
    pub term: u64,
    pub taken_at: Timestamp,
    /// Manager that created the backup.
    pub node: NodeId,
    /// Version of swarm on the manager that created the backup.
    pub program: String,
    pub counts: BackupCounts,
}

/// Number of nodes, services, tasks, secrets and configs in the backup. Other objects, such as networks, are not
/// counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupCounts {
    pub nodes: u64,
    pub services: u64,
    pub tasks: u64,
    pub secrets: u64,
    pub configs: u64,
}
