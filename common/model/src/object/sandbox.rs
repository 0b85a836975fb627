//! The sandbox in which nodes run the containers of operators. Pure.
//!
//! Not here: the settings that operators cannot choose (`access::privileges` of the API).

use serde::{Deserialize, Serialize};

use super::container::ContainerSpec;
use super::name_pattern::NamePattern;

/// Default capabilities of Docker that containers in the sandbox lack, unless an admin adds them.
pub const DROPPED_CAPABILITIES: [&str; 2] = ["MKNOD", "NET_RAW"];

/// What a task in the sandbox may use on its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSandbox {
    /// The task may mount the volumes that the tasks of this stack have created.
    pub stack: String,
    /// Further volumes of the stack. The task may mount them unless they are a path or a disk of the node.
    pub adopted_volumes: Vec<String>,
    /// The other volumes of the engine that the task may mount.
    pub shared_volumes: Vec<NamePattern>,
    pub may_reach_metadata: bool,
}

impl TaskSandbox {
    pub fn is_shared(&self, volume: &str) -> bool {
        self.shared_volumes.iter().any(|pattern| pattern.matches(volume))
    }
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
