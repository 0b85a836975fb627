//! What a node leaves on its machine if its daemon does not start again, for `swarm lab down` and `swarm uninstall`.

use std::fs;
use std::path::{Path, PathBuf};

use agent::project::ProjectFolders;
use agent::runtime::RunError;
use agent::runtime::docker::{self, LeftoverScope, LeftoverVolume, remove_leftovers};
use agent::runtime::files::TaskFiles;
use anyhow::Context;
use model::object::NodeId;
use nix::unistd::{AccessFlags, access};

use super::ENGINE_SOCKET;
use super::state::StateFolder;

/// Name and kind of the file that `keep_node_id` writes.
const FORMER_NODE: &str = "former-node";
/// Files and folders in the state folder that contain no data of users.
#[rustfmt::skip]
const STATE_NAMES: [&str; 22] = [
    "audit", "blobs", "connected-containers", "daemon.log", "daemon.log.1", "data-runs", "docker.sock",
    "foreign-host-ports", "foreign-ports", "identity.pem",
    "image-records", "leases", "lock", "node.json", "processes", "raft", "raft.id", "raft.old", "raft.reserve", "tasks",
    "traffic.sock", FORMER_NODE,
];

fn node(state_dir: &Path) -> Option<NodeId> {
    StateFolder::new(state_dir.into()).node()
}

/// Returns the ID of the node, and saves it for the repetition of an interrupted uninstall. `swarm leave` deletes the identity
/// even if a slow engine still has containers of the node, which can only be found with this ID.
pub fn keep_node_id(state_dir: &Path) -> Option<NodeId> {
    let file = state_dir.join(FORMER_NODE);
    if let Some(node) = node(state_dir) {
        // Ignore a failure to save the node ID, because a full disk must not prevent the uninstall.
        let _ = system::disk::save(&file, FORMER_NODE, 1, node.to_string().as_bytes());
        return Some(node);
    }
    let (_, id) = system::disk::load(&file, FORMER_NODE).ok()??;
    str::from_utf8(&id).ok()?.parse().ok()
}

/// Also returns `true` if the files of the node are incomplete or cannot be read.
pub fn is_member(state_dir: &Path) -> bool {
    !matches!(StateFolder::new(state_dir.into()).find_cluster_file(), Ok(None))
}

/// Returns the socket of the engine for a value of the daemon's option `--engine`.
pub fn engine(option: Option<&str>) -> anyhow::Result<Option<PathBuf>> {
    Ok(super::engine_socket(&option.unwrap_or("auto").parse()?))
}

pub async fn volumes(state_dir: &Path, engine: Option<&Path>) -> Result<Vec<LeftoverVolume>, RunError> {
    match engine {
        Some(socket) => docker::list_volumes(socket, node(state_dir)).await,
        None => Ok(Vec::new()),
    }
}

/// Returns the volumes and project folders whose current copy is on this node.
pub async fn current_data(state_dir: &Path, engine: Option<&Path>) -> anyhow::Result<Vec<String>> {
    let volumes = volumes(state_dir, engine).await?.into_iter().filter(|volume| volume.is_current);
    Ok(volumes.map(|volume| volume.name).chain(projects(state_dir).changed_folders()?).collect())
}

fn projects(state_dir: &Path) -> std::sync::Arc<ProjectFolders> {
    agent::folder::helper::use_processes(); // tasks control the content of these folders
    ProjectFolders::new(StateFolder::new(state_dir.into()).projects_folder())
}

/// Deletes the project files, unless a task has changed some of them.
fn remove_unchanged_projects(state_dir: &Path) -> std::io::Result<()> {
    let projects = projects(state_dir);
    for task in projects.tasks()? {
        projects.release(task)?;
    }
    if projects.changed_folders()?.is_empty() {
        fs::remove_dir_all(StateFolder::new(state_dir.into()).projects_folder())?;
    }
    Ok(())
}

/// Removes the tasks, the rules and the state of a stopped node. Returns what remains in the state folder: project files that
/// tasks have changed, and files of users. `node` is the result of `keep_node_id`.
pub async fn remove_state(
    state_dir: &Path,
    node: Option<NodeId>,
    engine: Option<&Path>,
) -> anyhow::Result<Vec<PathBuf>> {
    traffic::process::end(state_dir);
    if let Some(node) = node {
        remove(node, engine, LeftoverScope::Tasks).await.context("cannot remove the containers")?;
    }
    agent::runtime::process::remove_unused_parent_cgroup();
    TaskFiles::new(system::paths::secrets_dir(state_dir)).close();
    let _ = remove_unchanged_projects(state_dir); // the result contains what remains
    let mut kept = Vec::new();
    for entry in fs::read_dir(state_dir).into_iter().flatten() {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if STATE_NAMES.contains(&name.trim_end_matches(".next")) || name.starts_with("crash-") {
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.with_context(|| format!("cannot remove {}", path.display()))?;
        } else if fs::remove_dir(&path).is_err() {
            kept.push(path);
        }
    }
    let _ = fs::remove_dir(state_dir); // stays if it is not empty, or a mount point
    Ok(kept)
}

/// Removes the traffic process, secrets, containers and packet filter rules of the node whose state is in `state_dir`.
/// The caller must have ended its daemon and its process tasks.
pub async fn remove_all(state_dir: &Path) -> Result<(), RunError> {
    traffic::process::end(state_dir);
    TaskFiles::new(system::paths::secrets_dir(state_dir)).close();
    match node(state_dir) {
        Some(node) => remove(node, Some(Path::new(ENGINE_SOCKET)), LeftoverScope::AllContainers).await,
        None => Ok(()), // the node was never in a cluster
    }
}

/// Removes the volumes that the tasks of the node whose state is in `state_dir` have created, with their data.
pub async fn remove_volumes(state_dir: &Path) -> Result<(), RunError> {
    let socket = Path::new(ENGINE_SOCKET);
    match node(state_dir) {
        Some(node) if access(socket, AccessFlags::W_OK).is_ok() => docker::remove_volumes(socket, node).await,
        _ => Ok(()),
    }
}

/// Removes the containers of a node that `whose` selects, and the node's packet filter rules. If other containers use the
/// node's network in the engine at `socket`, the network and the rules for its containers remain.
pub async fn remove(node: NodeId, socket: Option<&Path>, whose: LeftoverScope) -> Result<(), RunError> {
    agent::mesh::remove_process_rules(node).await;
    // Without access to the socket, the node's daemon could not create any containers, so there are none to remove.
    match socket.filter(|socket| access(*socket, AccessFlags::W_OK).is_ok()) {
        Some(socket) => remove_leftovers(socket, node, whose).await,
        None => Ok(()),
    }
}
