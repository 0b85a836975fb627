//! Kinds of streams between nodes, and the role that a node needs to open or accept each kind.
//!
//! All checks of roles are in this module. The node that opens a stream checks the certificate of its peer before it
//! sends any data. The node that accepts the stream checks the certificate of its peer before it reads more than the
//! kind of the stream. The content of the messages is checked where they are processed. `common/design/trust.md` lists
//! every message.

use model::object::NodeRole;

/// The purpose of a stream. Its number is sent as the first byte of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StreamKind {
    /// Stream on which a new node without a certificate requests the root certificate, or its first node certificate.
    Join = 1,
    /// Stream for one Raft request and its response.
    Raft = 2,
    /// Stream on which the leader sends Raft log entries to a follower, which acknowledges them.
    RaftAppend = 3,
    /// Stream for the transfer of a Raft snapshot.
    RaftSnapshot = 4,
    /// Stream for one request between managers, such as a forwarded write, and its response.
    Manager = 5,
    /// Stream for the session of a node with the leader.
    Session = 6,
    /// Stream on which a node renews its certificate.
    Renew = 7,
    /// Stream on which a manager reads the logs of a node's tasks.
    Logs = 8,
    /// Stream for a connection through the routing mesh to a task on the accepting node.
    Mesh = 9,
    /// Stream on which a node requests an attachment: addresses on cluster networks for a container that was started
    /// with `docker run --network`.
    Attach = 10,
    /// Stream on which a manager sends one HTTP request to a node, for the Docker Engine or the process tasks of this
    /// node.
    Engine = 11,
    /// Stream on which a node requests an image from a manager, for example for one of its tasks.
    ImageRequest = 12,
    /// Stream on which a manager tells a node to send an image to another node.
    ImageSend = 13,
    /// Stream on which a node sends an image to the node that has requested it.
    ImageTransfer = 14,
    /// Stream on which a node forwards one API request of a user to a manager.
    Api = 15,
    /// Stream on which a node asks a manager which images it must keep.
    ImagePlan = 16,
    /// Stream on which a manager tells a node to send, receive, measure or remove volumes.
    VolumeOrder = 20,
    /// Stream on which a node sends volumes to the node that a manager has told to receive them.
    VolumeTransfer = 21,
    /// Stream on which a node requests the lease of a task from the leader.
    Lease = 24,
    /// Like `VolumeOrder`, for the orders about backups. Their streams also contain the backups themselves.
    VolumeBackup = 25,
    /// Stream for one request about the blobs of large project files.
    Blob = 30,
    /// Stream on which a manager tells a new node whether it can connect to this node.
    WayBack = 31,
}

/// Selects one of the connections to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    Control,
    /// For large transfers, so that they never delay a heartbeat.
    Bulk,
    /// For the connections of tasks. Unlike the other lanes, it outlasts an interruption, because nobody repeats its streams.
    Mesh,
}

impl StreamKind {
    pub const ALL: [StreamKind; 22] = [
        StreamKind::Join,
        StreamKind::Raft,
        StreamKind::RaftAppend,
        StreamKind::RaftSnapshot,
        StreamKind::Manager,
        StreamKind::Session,
        StreamKind::Renew,
        StreamKind::Logs,
        StreamKind::Mesh,
        StreamKind::Attach,
        StreamKind::Lease,
        StreamKind::Engine,
        StreamKind::ImageRequest,
        StreamKind::ImagePlan,
        StreamKind::ImageSend,
        StreamKind::ImageTransfer,
        StreamKind::Api,
        StreamKind::VolumeOrder,
        StreamKind::VolumeTransfer,
        StreamKind::VolumeBackup,
        StreamKind::Blob,
        StreamKind::WayBack,
    ];

    /// Returns the kind with this number, or `None` if the number is unknown.
    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }

    /// Returns the connection on which streams of this kind are opened.
    pub fn lane(self) -> Lane {
        match self {
            StreamKind::Mesh => Lane::Mesh,
            StreamKind::RaftSnapshot
            | StreamKind::Logs
            | StreamKind::Engine
            | StreamKind::VolumeBackup
            | StreamKind::VolumeTransfer
            | StreamKind::ImageTransfer
            | StreamKind::Blob
            | StreamKind::Api => Lane::Bulk,
            StreamKind::Join
            | StreamKind::Raft
            | StreamKind::RaftAppend
            | StreamKind::Manager
            | StreamKind::Session
            | StreamKind::Renew
            | StreamKind::Attach
            | StreamKind::Lease
            | StreamKind::WayBack
            | StreamKind::ImageRequest
            | StreamKind::ImagePlan
            | StreamKind::VolumeOrder
            | StreamKind::ImageSend => Lane::Control,
        }
    }

    /// Returns `true` if a node with this role can open the stream. A role of `None` means a client without a
    /// certificate.
    pub fn can_be_opened_by(self, role: Option<NodeRole>) -> bool {
        match self {
            StreamKind::Join => role.is_none(),
            StreamKind::Session
            | StreamKind::Renew
            | StreamKind::Mesh
            | StreamKind::Attach
            | StreamKind::Lease
            | StreamKind::WayBack
            | StreamKind::ImageRequest
            | StreamKind::ImagePlan
            | StreamKind::VolumeTransfer
            | StreamKind::ImageTransfer
            | StreamKind::Blob
            | StreamKind::Api => role.is_some(),
            StreamKind::Raft
            | StreamKind::RaftAppend
            | StreamKind::RaftSnapshot
            | StreamKind::Manager
            | StreamKind::Logs
            | StreamKind::Engine
            | StreamKind::VolumeBackup
            | StreamKind::VolumeOrder
            | StreamKind::ImageSend => role == Some(NodeRole::Manager),
        }
    }

    /// Returns `true` if a node with this role can accept the stream.
    ///
    /// A node follows the instructions of the manager that accepts its session, and stores the certificates and log
    /// entries that it receives. Without this check, a worker that claims to be the leader would control every node
    /// that connects to it.
    pub fn can_be_accepted_by(self, role: NodeRole) -> bool {
        match self {
            StreamKind::Logs
            | StreamKind::Mesh
            | StreamKind::Engine
            | StreamKind::VolumeBackup
            | StreamKind::VolumeOrder
            | StreamKind::ImageSend
            | StreamKind::VolumeTransfer
            | StreamKind::ImageTransfer => true,
            StreamKind::Join
            | StreamKind::Raft
            | StreamKind::RaftAppend
            | StreamKind::RaftSnapshot
            | StreamKind::Manager
            | StreamKind::Session
            | StreamKind::Renew
            | StreamKind::Attach
            | StreamKind::Lease
            | StreamKind::WayBack
            | StreamKind::ImageRequest
            | StreamKind::ImagePlan
            | StreamKind::Blob
            | StreamKind::Api => role == NodeRole::Manager,
        }
    }

    /// Returns `true` if a stream of this kind is reset when it is dropped before its sending side was shut down. The
    /// peer can then distinguish truncated data from complete data. Other kinds do not need this, because their
    /// messages mark their own end.
    pub fn resets_when_dropped(self) -> bool {
        matches!(self, StreamKind::Mesh | StreamKind::ImageTransfer)
    }

    /// Returns the priority of the stream. If a connection is congested, data of streams with a higher priority is sent
    /// first.
    pub fn priority(self) -> i32 {
        match self {
            StreamKind::Raft | StreamKind::RaftAppend => 3,
            StreamKind::Session => 2,
            StreamKind::Manager
            | StreamKind::Renew
            | StreamKind::Attach
            | StreamKind::Lease
            | StreamKind::WayBack
            | StreamKind::ImageRequest
            | StreamKind::ImagePlan
            | StreamKind::VolumeOrder
            | StreamKind::ImageSend => 1,
            StreamKind::Join
            | StreamKind::RaftSnapshot
            | StreamKind::Logs
            | StreamKind::Mesh
            | StreamKind::Engine
            | StreamKind::VolumeBackup
            | StreamKind::VolumeTransfer
            | StreamKind::ImageTransfer
            | StreamKind::Blob
            | StreamKind::Api => 0,
        }
    }
}
