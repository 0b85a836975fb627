//! Types of the Docker Engine API, for the server and the client.
//!
//! The JSON members have Docker's names. The types are independent of the implementation of the cluster: `convert`
//! converts between them and the types of `object`. In requests, an empty or zero member means "default", because
//! Docker's own client sends such members.

pub mod access;
pub mod application;
pub mod container;
pub mod convert;
pub mod disk;
mod document;
pub mod entry;
mod error;
pub mod event;
pub mod exec;
pub mod history;
pub mod http;
pub mod image;
pub mod job;
pub mod live_container;
pub mod load;
pub mod mesh;
pub mod network;
pub mod node;
pub mod notification;
pub mod optional_word;
pub mod overview;
pub mod payload;
pub mod problem;
pub mod program;
pub mod reboot;
pub mod recovery;
pub mod registry;
pub mod secret_provider;
pub mod service;
pub mod stack;
pub mod swarm;
pub mod system;
pub mod task;
pub mod upgrade;
pub mod volume;

pub use error::{ApiErrorKind, ErrorBody};
use serde::{Deserialize, Deserializer, Serialize};

/// Version of the Docker Engine API that the daemon implements.
pub const API_VERSION: &str = "1.50";
/// The release of Docker that introduced `API_VERSION`. A node without an engine reports it as its version.
pub const DOCKER_VERSION: &str = "28.2.0";
/// Oldest API version that clients may request in their paths.
pub const API_VERSION_MIN: &str = "1.24";
/// Newest API version that clients may request in their paths. It is higher than `API_VERSION`, because the newer
/// versions did not change the requests that the daemon supports.
pub const API_VERSION_ACCEPTED_MAX: &str = "1.56";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ObjectVersion {
    pub index: u64,
}

/// Deserializes a member so that `null` means the same as a missing member.
pub(crate) fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}
