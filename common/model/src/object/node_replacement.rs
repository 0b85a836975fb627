//! The progress of replacing a node that has reached the maximum age.

use serde::{Deserialize, Serialize};

use super::{NodeId, NodeRole};
use crate::time::Timestamp;

/// Describes the node as it was before its drain, because the admin's program demotes and removes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReplacement {
    pub node: NodeId,
    /// The hostname, or the ID if the hostname is ambiguous or has a special meaning in a shell.
    pub name: String,
    pub address: String,
    pub role: NodeRole,
    pub started_at: Timestamp,
    pub phase: ReplacementPhase,
}

/// ```text
/// Draining ──▶ Calling ──▶ Called ──the node is removed, and a new node is ready──▶ end
///    │           ▲ │
///    ▼           │ ▼
/// DrainFailed   CallFailed
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacementPhase {
    Draining,
    /// The node is active again. The next replacement begins after a pause.
    DrainFailed {
        at: Timestamp,
        reason: String,
    },
    /// The program may have started. A new leader calls it again.
    Calling,
    /// The node stays drained, because the state of its machine is unknown.
    CallFailed {
        at: Timestamp,
        reason: String,
    },
    Called,
}
