//! The cluster networks of containers, as the API shows them. The Docker Engine only knows the network of its node. Pure.

use std::net::{IpAddr, Ipv4Addr};

use super::{Cidr, NetworkId, TaskId};

/// Start of the name of the engine's network for all containers on cluster networks. The engine takes the default route
/// and the answers of its DNS server from the network whose name sorts first, so a user's own networks take precedence.
pub const NODE_NETWORK_PREFIX: &str = "zz-swarm-";
/// Address of the engine's DNS server in a container.
pub const ENGINE_DNS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// Label of the container of a task, with the ID of the task.
pub const TASK_ID_LABEL: &str = "com.docker.swarm.task.id";
/// Label of a container that a user has created on cluster networks, with the ID of its first attachment. Such a container
/// does not have `TASK_ID_LABEL`, because the daemon would remove it like its own containers.
pub const ATTACHMENT_LABEL: &str = "swarm.attachment";
/// Label with the DNS servers that the user has set, as JSON. The engine only knows the node's server, which replaces them.
pub const NAMESERVERS_LABEL: &str = "swarm.nameservers";
/// Tells a node which existing container to connect (`Attachment::connected_container`). Only the assigned spec has this label.
pub const CONNECTED_CONTAINER_LABEL: &str = "swarm.connected-container";

/// A container of a task or of a user, with its cluster networks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkedContainer {
    /// ID of the task or attachment.
    pub task: TaskId,
    /// `None` until the node has seen the container.
    pub container: Option<String>,
    pub networks: Vec<ContainerNetwork>,
}

/// A container on one cluster network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerNetwork {
    pub id: NetworkId,
    pub name: String,
    pub subnets: Vec<Cidr>,
    pub is_internal: bool,
    pub address: IpAddr,
    pub aliases: Vec<String>,
}
