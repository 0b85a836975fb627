//! Sockets on which tasks can use the API of the cluster with a role. Pure.
//!
//! A spec requests such a socket with a bind mount of a path that does not exist. Each node replaces this path with that
//! of its own socket for the role.

use super::AccessRole;
use super::container::{ContainerSpec, Mount, MountKind};

/// Label of a service in a stack. With the value `engine`, its tasks get the socket of the Docker Engine.
pub const DOCKER_SOCKET_LABEL: &str = "swarm.docker-socket";
const SOURCE_PREFIX: &str = "/run/swarm-api/";

/// Returns the source of a bind mount that requests the socket with this role.
pub fn socket_source(role: AccessRole) -> String {
    format!("{SOURCE_PREFIX}{role}")
}

impl Mount {
    pub fn granted_role(&self) -> Option<AccessRole> {
        let role: AccessRole = self.source.strip_prefix(SOURCE_PREFIX)?.parse().ok()?;
        (self.kind == MountKind::Bind && self.source == socket_source(role)).then_some(role)
    }
}

impl ContainerSpec {
    /// Returns the highest role that tasks with this spec have on their sockets.
    pub fn granted_role(&self) -> Option<AccessRole> {
        self.mounts.iter().filter_map(Mount::granted_role).max()
    }
}
