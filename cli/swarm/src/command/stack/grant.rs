//! Replaces the socket of the Docker Engine in the services of a stack with a socket of the cluster.

use model::engine_api::stack::StackService;
use model::object::AccessRole;
use model::object::task_socket::{DOCKER_SOCKETS, socket_source};
use model::policy::Labels;
use model::policy::stack::{DOCKER_SOCKET_LABEL, DockerSocket};

use crate::exit::{CommandFailure, ExitReason};

/// Gives `role` to the services that mount the socket. Returns an error if there is such a service, but no role.
pub fn apply(services: &mut [StackService], role: Option<AccessRole>) -> Result<(), CommandFailure> {
    for StackService { spec, .. } in services {
        if Labels::from(spec.labels.clone()).policy().stack.docker_socket == Some(DockerSocket::Engine) {
            continue;
        }
        let mounts = spec.task_template.container_spec.iter_mut().flat_map(|container| &mut container.mounts);
        for mount in
            mounts.filter(|mount| mount.kind == "bind" && DOCKER_SOCKETS.contains(&mount.source.as_str()))
        {
            let Some(role) = role else {
                let text = format!(
                    "service {} mounts {}, which gives its tasks access to the cluster. Select their role with --grant \
                     viewer, operator or admin. Reverse proxies and monitoring usually need viewer. An agent that manages \
                     its own node needs {DOCKER_SOCKET_LABEL}=engine in `deploy.labels` instead",
                    spec.name, mount.source
                );
                return Err(CommandFailure::new(ExitReason::Usage, text));
            };
            mount.source = socket_source(role);
            mount.bind_options = None;
        }
    }
    Ok(())
}
