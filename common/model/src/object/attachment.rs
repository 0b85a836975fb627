//! An attachment: connects a container that a user has started with `docker run --network` to cluster networks.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{NetworkId, NodeId, ObjectMeta, TaskId, TaskState, TaskStatus};
use crate::wire::codec::is_default;

/// The connection of one container to cluster networks. The container belongs to the user who started it. The cluster
/// only assigns addresses and names to the container, and removes the attachment when the container is removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// ID of the attachment. Nodes treat the container like a task with this ID.
    pub id: TaskId,
    pub meta: ObjectMeta,
    /// Node on which the container runs.
    pub node: NodeId,
    /// Name of the container, or empty if the Docker Engine generates the name.
    pub container: String,
    /// ID of the container, if `docker network connect` or `disconnect` has created this attachment.
    #[serde(default, skip_serializing_if = "is_default")]
    pub connected_container: Option<String>,
    /// Empty after `docker network disconnect` from the last network. The container can still need the node's DNS server.
    pub networks: Vec<AttachedNetwork>,
    /// DNS servers that the container uses for names outside the cluster.
    pub nameservers: Vec<String>,
    /// `true` if the users of the node are not admins of the cluster.
    pub is_untrusted: bool,
    /// State of the container, as reported by its node.
    pub status: TaskStatus,
}

/// A network that the container is attached to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachedNetwork {
    pub network: NetworkId,
    pub address: IpAddr,
    /// DNS names of the container on the network.
    pub aliases: Vec<String>,
}

impl Attachment {
    pub fn new(id: TaskId, node: NodeId, networks: Vec<AttachedNetwork>) -> Self {
        Self {
            id,
            meta: ObjectMeta::default(),
            node,
            container: String::new(),
            connected_container: None,
            networks,
            nameservers: Vec::new(),
            is_untrusted: false,
            status: TaskStatus { state: TaskState::Assigned, ..TaskStatus::default() },
        }
    }

    /// Returns the name of the container. If the Docker Engine has generated the name, returns the first characters of
    /// the container's ID.
    pub fn container_name(&self) -> String {
        match &self.status.container {
            Some(container) if self.container.is_empty() => container.id.chars().take(12).collect(),
            Some(_) | None => self.container.clone(),
        }
    }

    /// Returns the ID of the container, or `None` while it is unknown.
    pub fn container_id(&self) -> Option<&str> {
        self.connected_container.as_deref().or(self.status.container.as_ref().map(|known| known.id.as_str()))
    }

    pub fn is_on(&self, network: NetworkId) -> bool {
        self.networks.iter().any(|there| there.network == network)
    }

    /// Returns the address of the container on each of its networks.
    pub fn addresses(&self) -> Vec<(NetworkId, IpAddr)> {
        self.networks.iter().map(|there| (there.network, there.address)).collect()
    }
}
