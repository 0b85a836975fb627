//! Types of `/nodes`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::swarm::TlsInfo;
use super::task::GenericResource;
use super::{ObjectVersion, null_as_default};
use crate::object::words::words;
use crate::object::{NodeAvailability, NodeRole, NodeState};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: String,
    pub updated_at: String,
    pub spec: NodeSpec,
    pub description: NodeDescription,
    pub status: NodeStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manager_status: Option<ManagerStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeSpec {
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub labels: BTreeMap<String, String>,
    /// Role of the node: `worker` or `manager`.
    #[serde(deserialize_with = "null_as_default")]
    pub role: String,
    /// Availability of the node: `active`, `pause` or `drain`.
    #[serde(deserialize_with = "null_as_default")]
    pub availability: String,
}

// The fields are strings, because the API rejects an invalid word in a request with Docker's error text.
impl NodeSpec {
    /// Returns `None` if the role is empty or invalid.
    pub fn role(&self) -> Option<NodeRole> {
        self.role.parse().ok()
    }

    /// Returns `None` if the availability is empty or invalid.
    pub fn availability(&self) -> Option<NodeAvailability> {
        self.availability.parse().ok()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDescription {
    pub hostname: String,
    pub platform: Platform,
    pub resources: Resources,
    pub engine: EngineDescription,
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    /// Extension to Docker's API: runtimes that can run tasks on this node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runtimes: Vec<String>,
    /// Extension to Docker's API: current problems of this node, such as a nearly full disk.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// Extension to Docker's API: the highest feature level that the program on this node supports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Platform {
    pub architecture: String,
    #[serde(rename = "OS")]
    pub os: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Resources {
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub generic_resources: Vec<GenericResource>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EngineDescription {
    pub engine_version: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_as_default")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub plugins: Vec<Plugin>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Plugin {
    #[serde(rename = "Type")]
    pub kind: String,
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeStatus {
    pub state: NodeState,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    pub addr: String,
    /// Extension to Docker's API: time at which the newest certificate of the node expires, in RFC 3339 format.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub certificate_expires_at: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ManagerStatus {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leader: bool,
    /// Whether this manager is reachable, according to the manager that responds.
    pub reachability: ManagerReachability,
    pub addr: String,
}

/// Whether a manager responds to other managers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ManagerReachability {
    /// Only Docker reports this value.
    #[default]
    Unknown,
    Unreachable,
    Reachable,
}

words!(
    ManagerReachability,
    "reachability",
    "unknown, unreachable or reachable",
    Unknown = "unknown",
    Unreachable = "unreachable",
    Reachable = "reachable"
);
