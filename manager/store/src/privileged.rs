//! Keeps services with privileged settings out of sandboxed stacks, and away from the containers of workers. Pure.
//!
//! `apply` checks each write, so that two concurrent requests cannot bypass these rules.
//!
//! Not here: which settings are privileged (`access::privileges` of the API), and references between stacks (`boundary`).

use model::object::service::ServiceSpecVersion;
use model::object::stack_access::SharedKind;
use model::object::{Attachment, Cluster, Service};

use super::{Rejection, Tables};

/// Rejects the sandbox for a stack that has got privileged settings after the proposer read the state.
pub(crate) fn check_cluster(tables: &Tables, before: &Cluster, after: &Cluster) -> Result<(), Rejection> {
    if before.stack_access.sandboxed == after.stack_access.sandboxed {
        return Ok(());
    }
    let mut privileged = tables.services.iter().filter(|service| service.is_privileged());
    if privileged.any(|service| after.stack_access.is_sandboxed(service.owner.as_deref())) {
        Err(sandboxed_stack())
    } else {
        Ok(())
    }
}

/// Checks a spec that becomes the current spec of `service`.
pub fn check_spec(tables: &Tables, service: &Service, version: &ServiceSpecVersion) -> Result<(), Rejection> {
    if version.privileged && tables.stack_access().is_sandboxed(service.owner.as_deref()) {
        return Err(sandboxed_stack());
    }
    tables.attachments.iter().try_for_each(|container| check_pair(tables, service, version, container))
}

pub(crate) fn check_attachment(tables: &Tables, container: &Attachment) -> Result<(), Rejection> {
    for service in tables.services.iter() {
        let has_tasks = |number| {
            tables
                .tasks_of_service(service.id)
                .any(|task| task.spec == number && (task.is_on_node() || task.should_run()))
        };
        let is_current = |number| number == service.current.number && !service.removed;
        for version in
            service.versions().filter(|version| is_current(version.number) || has_tasks(version.number))
        {
            check_pair(tables, service, version, container)?;
        }
    }
    Ok(())
}

/// A privileged service, such as a proxy for the Docker Engine, can give root access to each program on its networks. The
/// containers of a group count as one. An admin who shares a network has accepted this.
fn check_pair(
    tables: &Tables,
    service: &Service,
    version: &ServiceSpecVersion,
    container: &Attachment,
) -> Result<(), Rejection> {
    let group = || tables.others_in_group(service).map(|other| &other.current).chain([version]);
    if !container.is_untrusted || !group().any(|version| version.privileged) {
        return Ok(());
    }
    let common =
        group().flat_map(|version| version.spec.task.cluster_networks()).filter(|id| container.is_on(*id));
    let mut names = common.filter_map(|id| tables.networks.get(id)).map(|network| &network.spec.name);
    match names.find(|name| tables.stack_access().shares_of(SharedKind::Network, name).next().is_none()) {
        None => Ok(()),
        Some(name) => Err(Rejection::Forbidden {
            reason: format!(
                "network {name} cannot connect a container on a node whose users are not admins to service {}, whose \
                 privileged settings can give root access to a node. Use another network, or let an admin share it with \
                 `swarm stack share STACK network={name}`",
                service.name()
            ),
        }),
    }
}

fn sandboxed_stack() -> Rejection {
    Rejection::Forbidden {
        reason: "a stack cannot have both privileged settings and changes of an operator".into(),
    }
}

#[cfg(test)]
mod tests;
