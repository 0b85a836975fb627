//! What a node leaves on its machine, outside its state folder, if its daemon was killed and does not start again.

use std::path::Path;

use model::object::NodeId;
use nix::unistd::{AccessFlags, access};
use worker::runtime::RunError;
use worker::runtime::docker::{self, LeftoverScope, remove_leftovers};
use worker::runtime::files::TaskFiles;

use super::ENGINE_SOCKET;
use super::state::StateFolder;

/// Removes the traffic process, secrets, containers and packet filter rules of the node whose state is in `state_dir`.
/// The caller must have ended its daemon and its process tasks.
pub async fn remove_all(state_dir: &Path) -> Result<(), RunError> {
    traffic::process::end(state_dir);
    TaskFiles::new(common::paths::secrets_dir(state_dir)).close();
    match StateFolder::new(state_dir.into()).node() {
        Some(node) => remove(node, Some(Path::new(ENGINE_SOCKET)), LeftoverScope::AllContainers).await,
        None => Ok(()), // the node was never in a cluster
    }
}

/// Removes the volumes that the tasks of the node whose state is in `state_dir` have created, with their data.
pub async fn remove_volumes(state_dir: &Path) -> Result<(), RunError> {
    let socket = Path::new(ENGINE_SOCKET);
    match StateFolder::new(state_dir.into()).node() {
        Some(node) if access(socket, AccessFlags::W_OK).is_ok() => docker::remove_volumes(socket, node).await,
        _ => Ok(()),
    }
}

/// Removes the containers of a node that `whose` selects, and the node's packet filter rules. If other containers use the
/// node's network in the engine at `socket`, the network and the rules for its containers remain.
pub async fn remove(node: NodeId, socket: Option<&Path>, whose: LeftoverScope) -> Result<(), RunError> {
    worker::mesh::remove_process_rules(node).await;
    // Without access to the socket, the node's daemon could not create any containers, so there are none to remove.
    match socket.filter(|socket| access(*socket, AccessFlags::W_OK).is_ok()) {
        Some(socket) => remove_leftovers(socket, node, whose).await,
        None => Ok(()),
    }
}
