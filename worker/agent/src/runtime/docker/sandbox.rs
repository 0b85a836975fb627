//! The sandbox of operators: what their containers lack, in addition to the settings that managers refuse.
//!
//! Only the node knows its engine's volumes, and the other containers on its networks.

use model::object::container::MountKind;
use model::object::sandbox::{DROPPED_CAPABILITIES, adds_capability};
use model::policy::group::SharedNamespace;

use super::named_volumes::NamedVolumes;
use super::names::VOLUME_OWNER_LABEL;
use crate::runtime::{RunError, TaskSetup};

/// Returns the capabilities that the container loses.
pub fn dropped_capabilities(setup: &TaskSetup) -> Vec<String> {
    let spec = &setup.spec.container;
    let sandbox = DROPPED_CAPABILITIES
        .into_iter()
        .filter(|name| setup.sandbox.is_some() && !adds_capability(spec, name));
    spec.capabilities_drop.iter().cloned().chain(sandbox.map(Into::into)).collect()
}

/// Returns `true` if the container joins the node's own network, on which containers are isolated from each other. In the
/// engine's default network, a container of an operator would reach all containers without a network, also privileged ones.
pub fn joins_node_network(setup: &TaskSetup) -> bool {
    if setup.service_labels.policy().group.shares(SharedNamespace::Network) {
        return false;
    }
    let is_default = |target: &str| matches!(target, "default" | "bridge");
    setup.spec.cluster_networks().next().is_some()
        || (setup.sandbox.is_some() && setup.spec.networks.iter().all(|network| is_default(&network.target)))
}

/// Creates the missing volumes of the stack with the label of their owner. Rejects all other volumes of the engine, which
/// belong to the admins, unless they are shared.
pub async fn claim_volumes(volumes: &NamedVolumes, setup: &TaskSetup) -> Result<(), RunError> {
    let Some(sandbox) = &setup.sandbox else { return Ok(()) };
    let named = setup
        .spec
        .container
        .mounts
        .iter()
        .filter(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty());
    for mount in named.filter(|mount| !sandbox.is_shared(&mount.source)) {
        let stack = &sandbox.stack;
        let name = &mount.source;
        let mut labels = mount.volume.as_ref().map(|volume| volume.labels.to_map()).unwrap_or_default();
        labels.insert(VOLUME_OWNER_LABEL.into(), stack.clone());
        let volume = match volumes.find(name).await? {
            Some(volume) => volume,
            None => volumes.create(name, labels).await?,
        };
        let is_own =
            volume.labels.get(VOLUME_OWNER_LABEL) == Some(stack) || sandbox.adopted_volumes.contains(name);
        if !is_own || !volume.is_plain {
            return Err(RunError::Fatal(format!(
                "cannot mount volume {name}: it exists, and stack {stack} has not created it. An admin can permit it \
                 with `swarm stack share {stack} volume={name}`"
            ).into()));
        }
    }
    Ok(())
}

/// Rejects a mount in the folders that the runtime prepares as root. With its own files there, a task could keep the runtime
/// from masking the dangerous parts of `/proc`.
pub fn check_targets(setup: &TaskSetup) -> Result<(), RunError> {
    let mounts = setup.spec.container.mounts.iter().map(|mount| &mount.target);
    let mut targets =
        mounts.chain(setup.files.iter().map(|file| &file.target)).filter(|_| setup.sandbox.is_some());
    match targets.find(|target| is_system_path(target)) {
        Some(target) => {
            Err(RunError::Fatal(format!("a task in the sandbox cannot have a mount at {target}").into()))
        }
        None => Ok(()),
    }
}

fn is_system_path(target: &str) -> bool {
    let parts: Vec<&str> = target.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    parts.contains(&"..")
        || (matches!(parts[..], ["dev" | "proc" | "sys", ..]) && !matches!(parts[..], ["dev", "shm", ..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_paths_are_recognized_in_any_spelling() {
        assert!(
            ["/dev", "//./dev/", "/dev/shm/..", "/proc/sys", "../../sys"].into_iter().all(is_system_path)
        );
        assert!(!["/dev/shm", "/data/dev", "/develop"].into_iter().any(is_system_path));
    }
}
