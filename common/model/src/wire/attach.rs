//! Messages with which a node creates an attachment: the connection of a container to cluster networks, for a container
//! that a user starts with `docker run --network`.
//!
//! A node can only request attachments for itself, because managers take the node from the certificate of the sender.
//! The node receives the attachment as a task with its other assignments. All rules for tasks on a network therefore also
//! apply to it.

use serde::{Deserialize, Serialize};

use super::codec::is_default;
use crate::object::TaskId;

/// Request from a node to a manager to attach a container to cluster networks. A user starts this container with
/// `docker run --network`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRequest {
    /// Name of the container, or empty if the Docker Engine generates the name.
    pub container: String,
    pub networks: Vec<AttachNetwork>,
    /// DNS servers that the container uses for names outside the cluster.
    pub nameservers: Vec<String>,
    /// Set for `docker network connect` and `disconnect`. The container then keeps its other networks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub existing: Option<ExistingContainer>,
}

/// A container whose cluster networks change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExistingContainer {
    pub id: String,
    /// The attachment with which the container was created. The managers may not know the ID of its container yet.
    pub first_attachment: Option<TaskId>,
    /// Name or ID of the network that the container leaves.
    pub leaves: Option<String>,
}

/// A network that the container is attached to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachNetwork {
    /// Name or ID of the network.
    pub network: String,
    pub aliases: Vec<String>,
}

/// Response of a manager to a request for an attachment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttachResponse {
    /// The attachment was created. The node receives the attachment with its other assignments, as the task `task`.
    Attached { task: TaskId },
    /// The cluster has no network with this name or ID.
    Unknown { network: String },
    /// The network only accepts services, because it was created without `--attachable`.
    NotAttachable { network: String },
    /// The request was rejected. `reason` is shown to the user who started the container.
    Refused { reason: String },
    /// This manager cannot process the request now. The node can try another manager.
    TryAgain { reason: String },
}
