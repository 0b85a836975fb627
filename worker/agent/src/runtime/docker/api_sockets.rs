//! Gives a task its own sockets for the API of the cluster.
//!
//! Not here: the listeners, which belong to the daemon.

use std::path::PathBuf;
use std::sync::Arc;

use model::object::TaskId;
use model::object::task_socket::TaskGrant;

use crate::runtime::{RunError, TaskSetup};

/// The sockets on which the tasks of this node use the API.
pub trait TaskApiSockets: std::fmt::Debug + Send + Sync {
    /// Creates a socket unless it exists, and returns its path.
    fn open(&self, grant: TaskGrant) -> Result<PathBuf, RunError>;

    /// Deletes all sockets of a task.
    fn close(&self, task: TaskId);
}

/// Opens the sockets that a task requests, and returns the task with mounts of these sockets.
pub fn open(sockets: &dyn TaskApiSockets, setup: &TaskSetup) -> Result<TaskSetup, RunError> {
    let mut setup = setup.clone();
    if setup.spec.container.granted_role().is_none() {
        return Ok(setup);
    }
    for mount in &mut Arc::make_mut(&mut setup.spec).container.mounts {
        let Some(role) = mount.granted_role() else { continue };
        mount.source = sockets.open(TaskGrant { task: setup.task, role })?.to_string_lossy().into();
        mount.bind = None;
        // Connecting to a Unix socket also works through a read-only mount.
        mount.read_only = true;
    }
    Ok(setup)
}
