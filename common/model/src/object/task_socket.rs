//! Sockets on which tasks can use the API of the cluster with a role. Pure.
//!
//! A spec requests such a socket with a bind mount of a path that does not exist. The node replaces this path with that of
//! a socket for this task alone, so that the socket identifies the task.

use std::fmt;

use super::container::{ContainerSpec, Mount, MountKind};
use super::{AccessRole, TaskId};

const SOURCE_PREFIX: &str = "/run/swarm-api/";
/// Paths of the engine's socket. A container that mounts one of them gets the node's socket for Docker's tools instead.
pub const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// The task and the role of one socket. Its text is the name of the socket's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskGrant {
    pub task: TaskId,
    pub role: AccessRole,
}

impl TaskGrant {
    pub fn parse(text: &str) -> Option<Self> {
        let (task, role) = text.split_once('.')?;
        Some(Self { task: task.parse().ok()?, role: role.parse().ok()? })
    }
}

impl fmt::Display for TaskGrant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.task, self.role)
    }
}

/// Returns the source of a bind mount that requests the socket with this role.
pub fn socket_source(role: AccessRole) -> String {
    format!("{SOURCE_PREFIX}{role}")
}

impl Mount {
    pub fn is_docker_socket(&self) -> bool {
        self.kind == MountKind::Bind && DOCKER_SOCKETS.contains(&self.source.as_str())
    }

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
