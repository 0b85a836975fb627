//! `/swarm/x/load`, an extension to Docker's API: processor, memory, network and connections of nodes and tasks.

use serde::{Deserialize, Serialize};

/// Response of `GET /swarm/x/load`: the latest load of all nodes, and of the services. If there are more than
/// `LOAD_ENTRIES_MAX` services, the response contains only those that use the most processor time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClusterLoad {
    pub nodes: Vec<NodeLoad>,
    pub services: Vec<ServiceLoad>,
}

/// Load of a node. `history` and `tasks` are empty, except in responses for a single node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeLoad {
    #[serde(rename = "ID")]
    pub id: String,
    pub hostname: String,
    /// Number of processors of the node.
    pub cpus: f64,
    pub memory_total_bytes: u64,
    /// `None` if the leader has received no measurement in the last seconds, for example because the node is down.
    pub load: Option<Load>,
    /// Load of the last ten minutes, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<LoadPoint>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskLoad>,
}

/// Load of a service: the sum of its running tasks. `history` and `tasks` are empty, except in responses for a single
/// service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceLoad {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// Number of tasks that are included in `load`.
    pub measured_tasks: u64,
    pub load: Option<Load>,
    /// Requests through the routes of the service, for each version that has received some.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<RequestLoad>,
    /// Load of the last ten minutes, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<LoadPoint>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskLoad>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskLoad {
    #[serde(rename = "ID")]
    pub id: String,
    /// Name of the task, such as `web.1`.
    pub name: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub hostname: String,
    /// Memory limit of the task in bytes, or 0 without a limit.
    pub memory_limit_bytes: u64,
    pub load: Option<Load>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequestLoad {
    /// `None` for responses of the nodes themselves, such as redirects and errors.
    pub version: Option<u64>,
    pub requests_per_second: f64,
    /// Responses with the status 3xx.
    pub redirects_per_second: f64,
    /// Responses with the status 4xx.
    pub client_errors_per_second: f64,
    /// Responses with a status of 500 or more.
    pub errors_per_second: f64,
    /// Mean time until a response has begun.
    pub response_ms: f64,
}

/// Mean load during an interval of 15 seconds (`LOAD_POINT_TIME`).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LoadPoint {
    /// End of the measured interval, in RFC 3339 format.
    pub time: String,
    #[serde(flatten)]
    pub load: Load,
}

/// Load of a node, or of one or several tasks. A value is `null` if it could not be measured. For several tasks,
/// `first_byte_ms` is their mean, weighted by the number of new connections, and all other values are sums.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Load {
    /// Used processors: 1.5 means that one and a half processors were busy.
    pub cpus: Option<f64>,
    pub memory_bytes: Option<u64>,
    pub received_bytes_per_second: Option<u64>,
    pub sent_bytes_per_second: Option<u64>,
    pub open_connections: u64,
    pub new_connections_per_second: f64,
    pub failed_connections_per_second: f64,
    /// Mean time from the arrival of a connection until the first byte of the response, in milliseconds.
    pub first_byte_ms: Option<f64>,
}
