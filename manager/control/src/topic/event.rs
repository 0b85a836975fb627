//! The events that wake the control loop. Pure.

use model::object::{NodeDescription, NodeId, ServiceId};
use model::wire::assignment::TaskReport;
use model::wire::session::GoodbyeReason;

use super::EffectEvent;

/// An event that starts a pass. Changes in the store need no event, because the state machine reads the change feed.
#[derive(Clone, Debug)]
pub enum ControlEvent {
    Session(SessionEvent),
    /// Gossip has reported a change of this node.
    GossipChanged(NodeId),
    /// Events of gossip were dropped, so any node can have changed.
    GossipMissed,
    /// The traffic process of a node whose daemon is silent has begun or ceased to respond.
    Traffic {
        node: NodeId,
        responds: bool,
    },
    RoleStepEnded {
        succeeded: bool,
    },
    Effect(EffectEvent),
}

/// An event that a session reports to the control loop.
#[derive(Clone, Debug)]
pub enum SessionEvent {
    Opened(NodeId),
    Closed(NodeId),
    Described {
        node: NodeId,
        description: Box<NodeDescription>,
        addr: String,
    },
    /// The node is stopping, or is leaving the cluster.
    Goodbye(NodeId, GoodbyeReason),
    /// A connection waits for the first task of a service that was scaled to zero.
    Wake(ServiceId),
    /// Another machine tried to use the identity of the node, and was refused.
    Copied {
        node: NodeId,
        addr: String,
    },
    /// States of tasks that the node has observed. When they are written to the store, call
    /// `Sessions::acknowledge_reports`.
    Reports {
        from: SessionId,
        number: u64,
        reports: Vec<TaskReport>,
    },
}

/// Identifies one session of a node, so that an acknowledgement cannot reach a later session of the same node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId {
    pub node: NodeId,
    pub session: u64,
}
