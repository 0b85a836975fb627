//! Messages of a session, the permanent connection of a node to the leader.
//!
//! Both sides skip messages that they do not know, so a newer version can add messages that are only informative.

use serde::{Deserialize, Serialize};

use super::assignment::{AssignmentUpdate, TaskReport};
use super::codec::is_default;
use super::join::KnownManager;
use super::load::LoadReport;
use crate::identity::ValueEncryptionKey;
use crate::object::entry::EntryAssignment;
use crate::object::sensitive::SensitiveBytes;
use crate::object::{AccessRole, FeatureLevel, LivenessPreset, NodeDescription, NodeRole, ServiceId};

/// Message from a node to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NodeMessage {
    /// Describes the node. This is the first message of a session, and it is repeated when the description changes.
    Describe {
        description: Box<NodeDescription>,
        /// Address at which other nodes can reach this node.
        addr: String,
        /// Public key with which the leader encrypts secrets and configs in this session.
        seal: ValueEncryptionKey,
    },
    /// Response to a `Ping` of the leader.
    Pong,
    /// The node ends its session on purpose. If it leaves the cluster, the leader sets it to `Down` immediately. If
    /// only its daemon stops, the node has `STOPPED_NODE_WAIT` to return.
    Goodbye(GoodbyeReason),
    /// The latest state of tasks on the node. The node sends these reports again if the leader does not acknowledge
    /// `number` in time.
    Reports { number: u64, reports: Vec<TaskReport> },
    /// An assignment update does not match the assignments of the node. The leader must send all assignments again.
    Resync,
    /// The load of the node and its tasks. A lost report is not sent again.
    Load(LoadReport),
    /// A connection waits for the first task of a service that can be scaled to zero. Repeated while it waits.
    Wake(ServiceId),
}

/// Why a node ends its session on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GoodbyeReason {
    /// The daemon of the node is stopping and may restart soon. The tasks of the node continue to run.
    Stops,
    /// The node leaves the cluster. Before this message, it has stopped and removed its tasks as far as possible.
    Leaves,
}

/// Message from a manager to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ManagerMessage {
    /// The leader has accepted the session.
    Welcome,
    /// This manager is not the leader. The node must connect to `leader`, if it is known.
    NotLeader { leader: Option<KnownManager> },
    /// Role and settings of the node in the cluster. They are sent at the start of the session and after every change.
    Membership(ClusterMembership),
    /// The node was removed from the cluster. It must stop and delete its state.
    Removed,
    /// The store contains neither the node nor a record of its removal, for example because the cluster was restored
    /// from an older backup. The node keeps its state and tries again.
    Unknown,
    /// Another machine with the same identity already has a session, from the address `original`. This node therefore
    /// counts as a copy, and does not connect again.
    Copy { original: String },
    /// Acknowledges the `Goodbye` message of the node.
    Goodbye,
    /// Changes to the tasks that the node must run.
    Assignments(AssignmentUpdate),
    /// Acknowledges that all task reports up to this number are stored.
    Reported { number: u64 },
    /// Checks whether the node is alive, because gossip suspects a failure or the session was idle for a long time.
    Ping,
    /// An encoded `HttpTablePart`, encrypted like a secret. It precedes the assignments that it belongs to. If the first
    /// assignments of a session arrive without it, there are no routes.
    HttpRoutes(SensitiveBytes),
}

/// What a node must know as a member of the cluster: its role, the managers, the trusted roots and other settings. The
/// leader sends it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMembership {
    /// Role of the node in its next certificate. If it differs from the current role, the node must renew its
    /// certificate immediately.
    pub role: NodeRole,
    /// Raft ID of the node while it is a member of the Raft group.
    pub raft_id: Option<u64>,
    /// Current managers and their addresses.
    pub managers: Vec<KnownManager>,
    /// Failure detection preset of the cluster.
    pub liveness: LivenessPreset,
    /// Root certificates that the node must trust, in PEM format.
    pub trust_pem: String,
    /// Public key of the CA that must have issued the node's certificate, in DER format. If another CA has issued it,
    /// the node must renew it immediately. If the field is empty, every trusted root is accepted.
    #[serde(with = "serde_bytes")]
    pub issuer_public_key: Vec<u8>,
    /// Role that an admin has given the users of the node's local socket, or `None` if they have no access to the
    /// cluster. The node only uses it to decide whether it forwards requests. Managers check the role in their own store.
    pub access: Option<AccessRole>,
    /// Feature level of the cluster.
    pub level: FeatureLevel,
    #[serde(default, skip_serializing_if = "is_default")]
    pub entry: EntryAssignment,
    /// The node must reboot its machine if the current boot has this ID.
    #[serde(default, skip_serializing_if = "is_default")]
    pub boot_to_end: Option<String>,
}
