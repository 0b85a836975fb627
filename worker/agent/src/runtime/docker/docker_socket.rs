//! Gives containers that mount `docker.sock` a socket of the daemon, which responds like an engine in Docker's Swarm mode.
//!
//! A mount refers to a file, not to a path. Without systemd, and after a reboot, the daemon creates a new file while containers
//! already run with the old one. This module then mounts the new file in these containers.
//!
//! Not here: the listener, which belongs to the daemon, and the containers of users, whose mounts the API replaces.

use std::collections::HashMap;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use model::limits::ENGINE_RETRY_MAX;
use model::object::container::Mount;
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};
use tracing::{debug, info, warn};

use super::address::container_processes;
use super::container_list::list_filtered;
use super::containers::TaskContainers;
use crate::machine::in_own_thread;
use crate::runtime::{RunError, TaskSetup};

/// Returns the task with mounts of `socket` instead of the engine's socket.
pub fn replace(mut setup: TaskSetup, socket: Option<&Path>) -> TaskSetup {
    if let Some(socket) = socket.filter(|_| setup.spec.container.mounts.iter().any(Mount::is_docker_socket)) {
        let mounts = Arc::make_mut(&mut setup.spec).container.mounts.iter_mut();
        mounts
            .filter(|mount| mount.is_docker_socket())
            .for_each(|mount| mount.source = socket.to_string_lossy().into());
    }
    setup
}

/// Updates the permissions and the mounts of `socket`, now and after each restart of the engine.
pub async fn follow(containers: TaskContainers, socket: PathBuf) {
    let mut reconnected = containers.known.reconnected();
    loop {
        while let Err(error) = renew_mounts(&containers, &socket).await {
            debug!(%error, "could not list the containers that mount docker.sock");
            tokio::time::sleep(ENGINE_RETRY_MAX).await;
        }
        if let Err(error) = copy_permissions(Path::new(containers.engine.socket()), &socket) {
            debug!(%error, "could not copy the permissions of the engine's socket");
        }
        if reconnected.changed().await.is_err() {
            return;
        }
    }
}

/// Lets the users of the engine's socket use `socket`, such as a container with `--group-add`. An engine that runs as another
/// user gives no root access to the node, so its users get no access.
fn copy_permissions(engine: &Path, socket: &Path) -> std::io::Result<()> {
    let engine = fs::metadata(engine)?;
    if engine.uid() != 0 && engine.uid() != fs::metadata(socket)?.uid() {
        return Ok(());
    }
    chown(socket, None, Some(engine.gid()))?;
    fs::set_permissions(socket, engine.permissions())
}

async fn renew_mounts(containers: &TaskContainers, socket: &Path) -> Result<(), RunError> {
    let running = HashMap::from([("status".into(), vec!["running".into(), "paused".into()])]);
    for listed in list_filtered(&containers.engine, running).await? {
        let id = listed.id.unwrap_or_default();
        let mounts =
            listed.mounts.into_iter().flatten().filter(|mount| mount.source.as_deref() == socket.to_str());
        for target in mounts.filter_map(|mount| mount.destination) {
            let pid = containers.inspect(&id).await?.and_then(|found| found.state?.pid);
            let Some(&pid) = container_processes(&id, pid).first() else { continue };
            let socket = socket.to_owned();
            let mount = move || mount_again(&socket, pid, Path::new(&target)).map_err(std::io::Error::other);
            match in_own_thread(mount).await {
                Ok(true) => info!(container.id = id, "mounted the new docker.sock in a container"),
                Ok(false) => {}
                Err(error) => warn!(
                    container.id = id,
                    error = format!("{error:#}"),
                    "could not mount the new docker.sock: restart the container"
                ),
            }
        }
    }
    Ok(())
}

/// Mounts `socket` at `target` in the mount namespace of a process. Returns `false` if it is already there. Needs Linux 5.2.
fn mount_again(socket: &Path, pid: i32, target: &Path) -> anyhow::Result<bool> {
    let identity = |path: &Path| fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
    let current = identity(socket);
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let mount = open_tree(CWD, socket, flags);
    let namespace = File::open(format!("/proc/{pid}/ns/mnt"))?;
    unshare(CloneFlags::CLONE_FS)?;
    setns(namespace, CloneFlags::CLONE_NEWNS).context("cannot enter the container")?;
    if identity(target) == current {
        return Ok(false);
    }
    let mount = mount.context("cannot create the mount")?;
    umount2(target, MntFlags::MNT_DETACH).context("cannot remove the old mount")?;
    move_mount(mount, "", CWD, target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    Ok(true)
}
