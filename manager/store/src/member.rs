//! The progress of one copy of the store. Raft reports it, and the control loop reads it. Pure.

use std::time::Duration;

use model::object::NodeId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub raft_id: u64,
    pub node: NodeId,
    /// Address of the member when it joined or last moved.
    pub addr: String,
    pub voter: bool,
    /// Index of the last entry that the member is known to have. Only set on the leader.
    pub matched: Option<u64>,
    /// Number of log entries that the member lacks. Only set on the leader.
    pub lag: Option<u64>,
    /// Time since the last response of the member. Only set on the leader.
    pub since_contact: Option<Duration>,
    /// `true` if the member has lost entries that it had acknowledged to this manager.
    pub reverted: bool,
}
