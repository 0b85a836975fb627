//! Lets the members of a group use the namespaces of their main container.

use bollard::models::{ContainerCreateBody, ContainerInspectResponse};
use model::object::group::GroupRole;
use model::policy::group::SharedNamespace;

use super::containers::TaskContainers;
use super::{metadata, names};
use crate::runtime::{RunError, TaskSetup};

const CONTAINER_MODE: &str = "container:";

/// Adds the settings for shared namespaces to the description of a new container.
pub async fn share_namespaces(
    containers: &TaskContainers,
    setup: &TaskSetup,
    body: &mut ContainerCreateBody,
) -> Result<(), RunError> {
    let host = body.host_config.get_or_insert_default();
    let main = match setup.group.as_deref() {
        None => return Ok(()),
        Some(GroupRole::Main { .. }) => {
            host.ipc_mode = Some("shareable".into());
            return Ok(());
        }
        Some(GroupRole::Member { main }) => containers.find(*main).await?,
    };
    let main = main.ok_or_else(|| RunError::Fatal("the main container of the group was removed".into()))?;
    check_sandbox(setup, &main)?;
    let modes = [
        (SharedNamespace::Network, &mut host.network_mode),
        (SharedNamespace::Pid, &mut host.pid_mode),
        (SharedNamespace::Ipc, &mut host.ipc_mode),
    ];
    for (namespace, mode) in modes {
        if setup.service_labels.policy().group.shares(namespace) {
            *mode = Some(format!("{CONTAINER_MODE}{}", main.id.as_deref().unwrap_or_default()));
        }
    }
    Ok(())
}

/// Adds the network settings of the main container to the description of a member that uses its network.
pub async fn with_shared_network(
    containers: &TaskContainers,
    found: ContainerInspectResponse,
) -> Result<ContainerInspectResponse, RunError> {
    let Some(main) = network_mode(&found).strip_prefix(CONTAINER_MODE) else { return Ok(found) };
    let main = containers.inspect(main).await?.unwrap_or_default();
    Ok(ContainerInspectResponse {
        host_config: main.host_config,
        network_settings: main.network_settings,
        ..found
    })
}

/// Keeps containers of operators out of the engine's default network (see `sandbox::joins_node_network`), and out of
/// containers that reach the metadata service of a cloud.
fn check_sandbox(setup: &TaskSetup, main: &ContainerInspectResponse) -> Result<(), RunError> {
    let mode = network_mode(main);
    let labels = main.config.as_ref().and_then(|config| config.labels.as_ref());
    if metadata::is_blocked(setup)
        && mode == names::network_name(setup.node)
        && labels.is_none_or(names::may_reach_metadata)
    {
        return Err(RunError::Fatal(
            "a service in the sandbox cannot join a container that may reach the metadata service of the cloud. Replace the tasks of the main service with `swarm service update --force`".into(),
        ));
    }
    if setup.sandbox.is_none() || mode == "none" || mode == names::network_name(setup.node) {
        return Ok(());
    }
    Err(RunError::Fatal(
        "a service of an operator cannot join a container in the default network of the engine. Add a network to the main service".into(),
    ))
}

fn network_mode(found: &ContainerInspectResponse) -> &str {
    found.host_config.as_ref().and_then(|host| host.network_mode.as_deref()).unwrap_or_default()
}
