//! Decides which services and containers may use the same network. Pure.
//!
//! A service with privileged settings, such as a proxy for the Docker Engine, can give root access to every program that
//! connects to it. By default, such a service therefore never shares a network with programs that operators control. An
//! admin can change this for each network with the label `swarm.operators`.
//!
//! `apply` checks each write, so that concurrent requests cannot bypass the rule. Managers with different versions must
//! get the same result. The objects therefore store which specs are privileged and what operators control.
//!
//! Not here: which settings are privileged, and who is an operator (`access::privileges` of the API).

use std::fmt::{self, Display};

use model::object::service::ServiceSpecVersion;
use model::object::{Attachment, Network, NetworkId, Service, ServiceId, TaskSpec};
use model::policy::access::{OPERATORS_LABEL, OperatorAccess};

use super::Tables;
use super::change::Rejection;

/// Checks the write of a service. When operators gain control of it, they also control the tasks of its earlier specs.
pub(super) fn check_service(
    tables: &Tables,
    before: Option<&Service>,
    service: &Service,
) -> Result<(), Rejection> {
    let is_taken_over =
        service.controlled_by_operators && before.is_some_and(|before| !before.controlled_by_operators);
    let earlier =
        service.earlier.values().filter(|version| is_taken_over && is_in_use(tables, service, version));
    earlier.chain([&service.current]).try_for_each(|version| check_spec(tables, before, service, version))
}

/// Checks whether `service` may use the networks of one of its specs. `before` is the stored service. Networks that it
/// already uses in the same way are not checked, so that existing conflicts do not prevent other updates.
pub fn check_spec(
    tables: &Tables,
    before: Option<&Service>,
    service: &Service,
    version: &ServiceSpecVersion,
) -> Result<(), Rejection> {
    let (privileged, by_operators) =
        (is_privileged(tables, service, version), has_operators(tables, service));
    if service.removed || !(privileged || by_operators) {
        return Ok(());
    }
    let known = before.filter(|before| {
        before.current.privileged >= version.privileged
            && before.controlled_by_operators >= service.controlled_by_operators
    });
    let is_new = |id: &NetworkId| known.is_none_or(|known| !uses(&known.current, *id));
    let networks = version.spec.task.cluster_networks().filter(is_new);
    networks.filter_map(|id| tables.networks.get(id)).try_for_each(|network| {
        if by_operators {
            check_operators(tables, network, &NetworkUser::Service(service))?;
        }
        if privileged { check_privileged(tables, network, service) } else { Ok(()) }
    })
}

/// Checks whether `service` may use the networks of another service in its group.
pub(super) fn check_networks_of_group(
    tables: &Tables,
    service: &Service,
    other: &Service,
) -> Result<(), Rejection> {
    let is_used = |network: &Network| has_version(tables, other, |version| uses(version, network.id));
    tables.networks.iter().filter(|network| is_used(network)).try_for_each(|network| {
        if service.controlled_by_operators {
            check_operators(tables, network, &NetworkUser::Service(service))?;
        }
        if service.is_privileged() { check_privileged(tables, network, service) } else { Ok(()) }
    })
}

/// Checks whether a service with privileged settings may use a network.
fn check_privileged(tables: &Tables, network: &Network, service: &Service) -> Result<(), Rejection> {
    if permits_operators(tables, network) {
        return Ok(());
    }
    let other = users_of_operators(tables, network.id).find(|user| !user.is_service(service.id));
    other.map_or(Ok(()), |other| Err(conflict(network, service, &other)))?;
    check_creator(network, service)
}

/// Returns `true` if the spec or another service of the same group has privileged settings.
fn is_privileged(tables: &Tables, service: &Service, version: &ServiceSpecVersion) -> bool {
    version.privileged || tables.others_in_group(service).any(|other| other.is_privileged())
}

/// Returns `true` if operators control the service or another service of the same group.
fn has_operators(tables: &Tables, service: &Service) -> bool {
    service.controlled_by_operators
        || tables.others_in_group(service).any(|other| other.controlled_by_operators)
}

fn has_privileges_on(tables: &Tables, service: &Service, network: NetworkId) -> bool {
    has_version(tables, service, |version| uses(version, network) && is_privileged(tables, service, version))
}

/// Checks whether a new container may use its networks.
pub(super) fn check_attachment(tables: &Tables, attachment: &Attachment) -> Result<(), Rejection> {
    if !attachment.controlled_by_operators {
        return Ok(());
    }
    let mut networks = attachment.networks.iter().filter_map(|there| tables.networks.get(there.network));
    networks.try_for_each(|network| check_operators(tables, network, &NetworkUser::Container(attachment)))
}

/// Checks whether the services and containers on a network may stay there after a change of the network's labels.
pub(super) fn check_labels(tables: &Tables, before: &Network, after: &Network) -> Result<(), Rejection> {
    if before.spec.labels.policy().operators == after.spec.labels.policy().operators {
        return Ok(());
    }
    users_of_operators(tables, after.id).try_for_each(|user| check_operators(tables, after, &user))
}

/// Returns a network of the spec that programs of operators must not use, if there is one.
pub fn network_of_admins<'a>(tables: &'a Tables, spec: &TaskSpec) -> Option<&'a Network> {
    let networks = spec.cluster_networks().filter_map(|id| tables.networks.get(id));
    networks.map(|network| &**network).find(|network| {
        let is_denied = network.spec.labels.policy().operators == Some(OperatorAccess::Deny);
        !permits_operators(tables, network)
            && (is_denied
                || tables.services.iter().any(|service| has_privileges_on(tables, service, network.id)))
    })
}

/// Checks whether a service or container that operators control may use a network.
fn check_operators(tables: &Tables, network: &Network, user: &NetworkUser<'_>) -> Result<(), Rejection> {
    if permits_operators(tables, network) {
        return Ok(());
    }
    let name = &network.spec.name;
    if network.spec.labels.policy().operators == Some(OperatorAccess::Deny) {
        return Err(Rejection::Forbidden {
            reason: format!(
                "{user} cannot use network {name}: its label {OPERATORS_LABEL}=deny only permits services and containers of admins. Use another network"
            ),
        });
    }
    let privileged = tables
        .services
        .iter()
        .find(|service| !user.is_service(service.id) && has_privileges_on(tables, service, network.id));
    privileged.map_or(Ok(()), |service| Err(conflict(network, service, user)))
}

/// Rejects a network of an operator for a privileged service. The operator could have taken the name that the service
/// expects.
fn check_creator(network: &Network, privileged: &Service) -> Result<(), Rejection> {
    if !network.is_from_operator {
        return Ok(());
    }
    let (name, privileged) = (&network.spec.name, privileged.name());
    Err(Rejection::Forbidden {
        reason: format!(
            "service {privileged} has privileged settings, and an operator has created network {name}. Use another network, or check its settings and accept it with `swarm network update --label-add {OPERATORS_LABEL}=allow {name}`"
        ),
    })
}

fn permits_operators(tables: &Tables, network: &Network) -> bool {
    network.spec.labels.policy().operators == Some(OperatorAccess::Allow)
        || tables.cluster().is_some_and(|cluster| cluster.spec.privileged_operators)
}

fn conflict(network: &Network, privileged: &Service, user: &NetworkUser<'_>) -> Rejection {
    let (name, privileged) = (&network.spec.name, privileged.name());
    Rejection::Forbidden {
        reason: format!(
            "network {name} cannot connect {user} to service {privileged}, whose privileged settings can give root access to a node. Use another network, or let an admin permit it with `swarm network update --label-add {OPERATORS_LABEL}=allow {name}`"
        ),
    }
}

/// A service or container that operators control, and that uses a network.
enum NetworkUser<'a> {
    Service(&'a Service),
    Container(&'a Attachment),
}

impl NetworkUser<'_> {
    fn is_service(&self, id: ServiceId) -> bool {
        matches!(self, Self::Service(service) if service.id == id)
    }
}

impl Display for NetworkUser<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(service) => {
                write!(out, "service {}, which an operator has created or changed,", service.name())
            }
            Self::Container(attachment) => {
                let name = attachment.container_name();
                let separator = if name.is_empty() { "" } else { " " };
                write!(out, "container{separator}{name} on a node whose users are not admins")
            }
        }
    }
}

fn users_of_operators(tables: &Tables, network: NetworkId) -> impl Iterator<Item = NetworkUser<'_>> {
    let services = tables.services.iter().filter(move |service| {
        has_operators(tables, service) && has_version(tables, service, |version| uses(version, network))
    });
    let attachments = tables.attachments.iter();
    let attachments =
        attachments.filter(move |attachment| attachment.controlled_by_operators && attachment.is_on(network));
    services
        .map(|service| NetworkUser::Service(service))
        .chain(attachments.map(|attachment| NetworkUser::Container(attachment)))
}

fn uses(version: &ServiceSpecVersion, network: NetworkId) -> bool {
    version.spec.task.cluster_networks().any(|other| other == network)
}

/// Returns `true` if `condition` applies to the current spec, or to an earlier one that a task still uses.
fn has_version(tables: &Tables, service: &Service, condition: impl Fn(&ServiceSpecVersion) -> bool) -> bool {
    (!service.removed && condition(&service.current))
        || service.versions().any(|version| condition(version) && is_in_use(tables, service, version))
}

fn is_in_use(tables: &Tables, service: &Service, version: &ServiceSpecVersion) -> bool {
    // While an update is paused, a task that has ended is replaced with the same spec.
    let is_updating = service.update.as_ref().is_some_and(|update| update.state.is_unfinished());
    let mut tasks = tables.tasks_of_service(service.id).filter(|task| task.spec == version.number);
    tasks.any(|task| !task.status.state.is_final() || (is_updating && task.should_run()))
}

#[cfg(test)]
#[path = "network_sharing_test.rs"]
mod tests;
