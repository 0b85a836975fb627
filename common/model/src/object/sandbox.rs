//! The sandbox in which nodes run the containers of operators. Pure.
//!
//! Not here: the settings that operators cannot choose (`access::privileges` of the API).

use super::container::ContainerSpec;
use super::service::ServiceSpecVersion;
use super::volume_owner::VolumeOwner;
use super::{Cluster, Service};

/// Default capabilities of Docker that containers in the sandbox lack, unless an admin adds them.
pub const DROPPED_CAPABILITIES: [&str; 2] = ["MKNOD", "NET_RAW"];

/// Returns `true` if the tasks with this version of a service run in the sandbox.
pub fn is_sandboxed(cluster: Option<&Cluster>, service: &Service, version: &ServiceSpecVersion) -> bool {
    VolumeOwner::of(service, version) == Some(VolumeOwner::Operators)
        && !cluster.is_some_and(|cluster| cluster.spec.privileged_operators)
}

/// Returns `true` if the spec adds the capability by name, in any spelling that the engine accepts.
pub fn adds_capability(spec: &ContainerSpec, capability: &str) -> bool {
    spec.capabilities_add.iter().any(|name| capability_name(name) == capability)
}

/// Returns the name of a capability in upper case, without the prefix `CAP_`.
pub fn capability_name(name: &str) -> String {
    let name = name.to_ascii_uppercase();
    name.strip_prefix("CAP_").unwrap_or(&name).into()
}
