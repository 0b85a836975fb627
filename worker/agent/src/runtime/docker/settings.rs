//! What the daemon tells the runtime for containers.

use std::path::PathBuf;
use std::sync::Arc;

use model::object::NodeId;
use traffic::dns::TaskDirectory;

use super::api_sockets::TaskApiSockets;
use crate::runtime::files::TaskFiles;

/// Environment variable that disables image pulls for tasks if it is set to 1, so that only images on the node are
/// used. Docker uses the same variable.
pub const PREFER_OFFLINE: &str = "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE";

#[derive(Clone, Debug)]
pub struct DockerSettings {
    /// Path of the engine's socket.
    pub socket: PathBuf,
    /// ID of this node. The runtime only handles containers that are labelled with this ID.
    pub node: NodeId,
    /// Use only images that are on the node and never pull any. [`prefers_offline`] reads this setting from the
    /// environment.
    pub prefer_offline: bool,
    /// Store for secrets and configs, which the engine mounts into containers. The engine must see the same folder as
    /// the daemon.
    pub files: Arc<TaskFiles>,
    /// Folder for the project files of tasks. The engine must see the same folder as the daemon.
    pub projects: PathBuf,
    /// Registers the addresses of containers with this node's DNS server, and returns the address of this server for
    /// containers on cluster networks.
    pub names: Arc<TaskDirectory>,
    /// The engine must see the same folder with these sockets as the daemon.
    pub api_sockets: Arc<dyn TaskApiSockets>,
    /// File that records the ports in host mode that other programs had.
    pub foreign_ports: PathBuf,
    /// File that records when tasks have last used their data.
    pub data_runs: PathBuf,
    /// File that records which images Swarm has fetched or built. Without it, they are only known until a restart.
    pub image_records: Option<PathBuf>,
    /// File that records the containers of `docker network connect`.
    pub connected_containers: PathBuf,
    /// The socket that containers get if they mount `docker.sock`. Without it, they get the engine's socket.
    pub docker_socket: Option<PathBuf>,
}

/// Returns the value of `DockerSettings::prefer_offline` according to the environment variable [`PREFER_OFFLINE`].
pub fn prefers_offline() -> bool {
    std::env::var(PREFER_OFFLINE).is_ok_and(|value| value == "1")
}
