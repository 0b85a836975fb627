//! `/swarm/x/mesh`, an extension to Docker's API: the routing mesh of a node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::service::Port;
use crate::wire::mesh::EndpointState;

/// Response of `GET /swarm/x/mesh`: the services that this node can reach, and the node's connections since its daemon
/// was started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshView {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Problems of the mesh on this node, one sentence each: published ports that the node cannot listen on, and
    /// network features that its tasks lack.
    pub problems: Vec<String>,
    pub services: Vec<MeshService>,
}

/// A service that is reachable from the node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshService {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub ports: Vec<Port>,
    pub networks: Vec<MeshNetwork>,
    /// Number of connections that arrived on this node and that no task of the service accepted.
    pub failures: u64,
    /// Connections that arrived on this node, including connections to former tasks of the service.
    pub connections: MeshConnections,
    /// Connections that tasks on this node accepted from other nodes, including connections to former tasks.
    pub served: MeshConnections,
    pub endpoints: Vec<MeshEndpoint>,
}

/// A network that the service is attached to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshNetwork {
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    pub name: String,
    /// Virtual IP of the service on this network. Empty if the service has none.
    #[serde(rename = "VirtualIP")]
    pub virtual_ip: String,
    pub aliases: Vec<String>,
}

/// A task of the service, with its connections.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshEndpoint {
    #[serde(rename = "TaskID")]
    pub task_id: String,
    /// Name of the task without its ID, such as `web.1`.
    pub name: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub state: EndpointState,
    /// Why this node sends less traffic to the task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclusions: Vec<String>,
    /// IP address of the task on each network, by network name.
    pub addresses: BTreeMap<String, String>,
    pub connections: MeshConnections,
    pub served: MeshConnections,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshConnections {
    pub open: u64,
    pub total: u64,
    pub bytes_to_task: u64,
    pub bytes_from_task: u64,
    /// Number of times that a task refused a connection. The mesh then tries another task, if there is one.
    pub retries: u64,
    /// Why a task refused a connection the last time.
    pub last_retry: String,
    pub latency: MeshLatency,
}

/// Time from the arrival of a connection until a task has accepted it, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshLatency {
    /// Sum of the time until a task accepted each connection, in milliseconds.
    pub sum_ms: f64,
    pub last_ms: f64,
    pub mean_ms: f64,
    pub p99_ms: f64,
}
