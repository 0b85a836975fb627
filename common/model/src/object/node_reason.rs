//! Why a node is in its state. The API shows the text as `Status.Message`.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeStateReason {
    #[default]
    None,
    /// The node is down on purpose.
    Left,
    Stopped,
    Stopping,
    /// The node's daemon does not run, but its traffic process still forwards connections.
    NoDaemon,
    Silent,
    MostAreSilent,
    NoSession,
    SessionLost,
    Connecting,
    Restored,
    /// The node is ready, but a second machine at this address has recently used its identity.
    RejectedCopy(String),
}

impl fmt::Display for NodeStateReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::None => "",
            Self::Left => "node left the swarm",
            Self::Stopped => "node was stopped and did not return",
            Self::Stopping => "node was stopped, waiting for it to return",
            Self::NoDaemon => "daemon does not respond, but its tasks are reachable",
            Self::Silent => "heartbeat failure",
            Self::MostAreSilent => "most nodes are silent, so the network of the leader may have failed",
            Self::NoSession => "no session with a manager",
            Self::SessionLost => "session lost, but other nodes can reach the node",
            Self::Connecting => "waiting for the node to connect",
            Self::Restored => "not seen since the cluster was restored from a backup",
            Self::RejectedCopy(addr) => &format!("rejected a copy of this node at {addr}"),
        };
        formatter.write_str(text)
    }
}
