//! Response of `/events`: a stream with one JSON document per line.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::null_as_default;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// Type of the object: `node`, `service`, `container`, … The type `task` is an extension to Docker's API.
    #[serde(rename = "Type", deserialize_with = "null_as_default")]
    pub kind: String,
    /// What happened to the object: `create`, `update`, `remove`, …
    #[serde(rename = "Action", deserialize_with = "null_as_default")]
    pub action: String,
    #[serde(rename = "Actor", deserialize_with = "null_as_default")]
    pub actor: Actor,
    /// `swarm` for events of the cluster, `local` for events of one node.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub scope: String,
    /// Time of the event, in seconds since 1970.
    #[serde(deserialize_with = "null_as_default")]
    pub time: i64,
    /// Time of the event, in nanoseconds since 1970.
    #[serde(rename = "timeNano", deserialize_with = "null_as_default")]
    pub time_nano: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Actor {
    #[serde(rename = "ID", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(rename = "Attributes", deserialize_with = "null_as_default")]
    pub attributes: BTreeMap<String, String>,
}
