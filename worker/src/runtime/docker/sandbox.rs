//! The sandbox of operators: what their containers lack, in addition to the settings that managers refuse.
//!
//! Only the node knows its engine's volumes, and the other containers on its networks.

use model::object::container::MountKind;
use model::object::sandbox::{DROPPED_CAPABILITIES, adds_capability};
use model::object::volume::REPLACED_INFIX;
use model::policy::access::OPERATORS_LABEL;
use model::policy::group::SharedNamespace;

use super::named_volumes::NamedVolumes;
use super::volumes::is_anonymous;
use crate::runtime::{RunError, TaskSetup};

/// Returns the capabilities that the container loses.
pub fn dropped_capabilities(setup: &TaskSetup) -> Vec<String> {
    let spec = &setup.spec.container;
    let sandbox =
        DROPPED_CAPABILITIES.into_iter().filter(|name| setup.is_sandboxed && !adds_capability(spec, name));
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
        || (setup.is_sandboxed && setup.spec.networks.iter().all(|network| is_default(&network.target)))
}

/// Rejects the volumes whose owner the managers cannot know.
pub async fn check_volumes(volumes: &NamedVolumes, setup: &TaskSetup) -> Result<(), RunError> {
    let mounts = setup.spec.container.mounts.iter().filter(|_| setup.is_sandboxed);
    for mount in mounts.filter(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty()) {
        let name = &mount.source;
        let reason = if is_anonymous(name) || name.contains(REPLACED_INFIX) {
            "the name belongs to the data of another container, or to data that a restore has replaced".into()
        } else if volumes.find(name).await?.is_some_and(|volume| volume.is_reserved_for_admins) {
            format!(
                "it is a path or disk of the node, or an admin has protected it. An admin can create it with the label {OPERATORS_LABEL}=allow"
            )
        } else {
            continue;
        };
        return Err(RunError::Fatal(
            format!("services of operators cannot mount volume {name}: {reason}").into(),
        ));
    }
    Ok(())
}
