//! Keeps an operator from taking what other stacks need: objects in use, ports and addresses. Pure.

use model::object::{Network, Service};
use model::policy::fixed_address::fixed_address_on;
use store::ports::{is_conflict, requested};
use store::{ObjectWrite, ProposedChange, Tables};

use crate::http::error::ApiError;

/// Limits for the networks of one stack and of all operators, in subnets of the default size. The default pool has 65,536.
const STACK_SUBNETS_MAX: u128 = 1 << 10;
const OPERATOR_SUBNETS_MAX: u128 = 1 << 15;
/// Limit for the published ports of one stack whose numbers the cluster chooses. The cluster has 2,768 such numbers.
const STACK_DYNAMIC_PORTS_MAX: usize = 100;

/// Checks a change of an operator. `after` contains all changes of the proposal.
pub(super) fn check_change(before: &Tables, after: &Tables, change: &ProposedChange) -> Result<(), ApiError> {
    match change {
        ProposedChange::Network(ObjectWrite::Create(network)) => check_address_space(after, network)?,
        ProposedChange::Service(write) => {
            if let Some(next) = write.value() {
                check_fixed_addresses(before, next)?;
                check_dynamic_ports(before, after, next)?;
            }
        }
        _ => {}
    }
    check_hidden_users(after, change)
}

fn check_address_space(tables: &Tables, new: &Network) -> Result<(), ApiError> {
    let mut of_stack = 0;
    let mut of_operators = 0;
    for network in
        tables.networks.iter().filter(|network| tables.stack_access().is_sandboxed(network.owner.as_deref()))
    {
        for subnet in network.subnets.iter().map(|own| own.subnet) {
            let default_length: u8 = if subnet.is_ipv4() { 24 } else { 64 };
            let size = 1_u128 << default_length.saturating_sub(subnet.length());
            of_operators += size;
            of_stack += if network.owner == new.owner { size } else { 0 };
        }
    }
    if of_stack <= STACK_SUBNETS_MAX && of_operators <= OPERATOR_SUBNETS_MAX {
        return Ok(());
    }
    Err(ApiError::needs_role(format!(
        "network {} needs the role admin: too few addresses would remain for other stacks. Choose a smaller subnet, or \
         remove networks",
        new.spec.name
    )))
}

fn check_dynamic_ports(before: &Tables, after: &Tables, next: &Service) -> Result<(), ApiError> {
    let count = |tables: &Tables| {
        let services =
            tables.services.iter().filter(|service| service.owner == next.owner && !service.removed);
        let ports =
            services.flat_map(|service| &service.spec().endpoint).flat_map(|endpoint| &endpoint.ports);
        ports.filter(|port| port.published == 0).count()
    };
    if count(after) <= count(before).max(STACK_DYNAMIC_PORTS_MAX) {
        return Ok(());
    }
    Err(ApiError::needs_role(format!(
        "service {} needs the role admin: a stack can publish {STACK_DYNAMIC_PORTS_MAX} ports without a number",
        next.name()
    )))
}

fn check_fixed_addresses(tables: &Tables, next: &Service) -> Result<(), ApiError> {
    let stored = tables.services.get(next.id).map(|stored| stored.spec());
    let networks = next.spec().task.cluster_networks().filter_map(|id| tables.networks.get(id));
    for network in networks.filter(|network| network.owner != next.owner) {
        let address = fixed_address_on(&next.spec().labels, network);
        if address.is_some() && address != stored.and_then(|spec| fixed_address_on(&spec.labels, network)) {
            return Err(ApiError::needs_role(format!(
                "a fixed address on network {} needs the role admin: other stacks use the network",
                network.spec.name
            )));
        }
    }
    Ok(())
}

/// Repeats the checks for conflicts with other services, because the handlers of an operator only see its stacks.
fn check_hidden_users(after: &Tables, change: &ProposedChange) -> Result<(), ApiError> {
    let mut tasks =
        after.services.iter().filter(|service| !service.removed).map(|service| &service.spec().task);
    let used = match change {
        ProposedChange::Network(ObjectWrite::Remove { id, .. }) => {
            let is_used = tasks.any(|task| task.cluster_networks().any(|network| network == *id))
                || after.attachments.iter().any(|container| container.is_on(*id));
            is_used.then(|| format!("network {id}"))
        }
        ProposedChange::Payload(ObjectWrite::Remove { id, .. }) => {
            let mut files = tasks.flat_map(|task| task.container.references());
            files
                .find(|(_, file)| file.payload() == Some(*id))
                .map(|(kind, file)| format!("{kind} {}", file.name))
        }
        ProposedChange::Service(write) => write.value().filter(|next| !next.removed).and_then(|next| {
            let taken = requested(next).find(|port| {
                let others = after
                    .services_publishing(port.protocol, port.published)
                    .filter(|other| other.id != next.id);
                others.flat_map(|other| requested(other)).any(|other| is_conflict(port, other))
            });
            taken.map(|port| format!("port {}", port.published))
        }),
        _ => None,
    };
    used.map_or(Ok(()), |used| Err(ApiError::conflict(format!("{used} is in use outside of your stacks"))))
}
