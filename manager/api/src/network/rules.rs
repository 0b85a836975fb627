//! Checks requests that create, update or remove networks of the cluster. Pure. Returns the change to write, or the reason for
//! a rejection.
//!
//! Error messages match those of Docker, if Docker has the same error.

use control::services::start::allocate::{SubnetError, subnets};
use hyper::StatusCode;
use model::engine_api::network::UpdateRequest;
use model::object::{Network, NetworkId, NetworkSpec, Service};
use model::policy::check;
use model::policy::table::LabelledObject;
use model::wire::codec::encoded_bytes;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::http::error::{ApiError, ApiErrorKind};
use crate::http::request::shortened;
use crate::lookup::{full_task_name, needed_specs};
use crate::service::rules::{NODE_NETWORKS, check_name};

/// Maximum number of networks in a cluster. Further networks are rejected.
const NETWORKS_MAX: usize = 16_384;
/// Maximum encoded size of the spec of a network.
const NETWORK_SPEC_BYTES_MAX: usize = 64 << 10;

/// Label with which Docker marks the default networks of every node, such as `host`.
pub const PREDEFINED_LABEL: &str = "com.docker.swarm.predefined";

/// Creates a network and assigns its subnets.
pub fn create(tables: &Tables, id: NetworkId, spec: NetworkSpec) -> Result<ProposedChange, ApiError> {
    check(tables, &spec)?;
    let subnets = subnets(tables, &spec).map_err(subnet_error)?;
    Ok(ProposedChange::Network(ObjectWrite::create(Network::new(id, spec, subnets))))
}

/// Returns warnings about settings without an effect. They are not refused, because many Compose files contain them.
pub fn warnings(spec: &NetworkSpec) -> Vec<String> {
    // The option `encrypted` is always fulfilled.
    let options = spec.driver_options.keys().filter(|option| *option != "encrypted");
    let mut warnings: Vec<String> = options
        .map(|option| format!("driver option {} has no effect: remove it", shortened(option)))
        .collect();
    if spec.ipv6 {
        warnings.push("IPv6 has no effect on connections: networks forward them over IPv4".into());
    }
    warnings
}

/// Changes the labels of a network. Tasks and containers on the network are not affected.
pub fn update(network: &Network, request: &UpdateRequest) -> Result<ProposedChange, ApiError> {
    let mut next = network.clone();
    let labels = &mut next.spec.labels;
    for label in &request.label_rm {
        if labels.remove(label).is_none() {
            return Err(ApiError::invalid(format!(
                "network {} has no label {}",
                network.spec.name,
                shortened(label)
            )));
        }
    }
    labels.extend(request.label_add.clone());
    check_labels(&next.spec)?;
    Ok(ProposedChange::Network(ObjectWrite::update(next)))
}

/// Checks the labels of a network, and the size of its spec.
pub fn check_labels(spec: &NetworkSpec) -> Result<(), ApiError> {
    if spec.labels.contains_key(PREDEFINED_LABEL) {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            format!(
                "label {PREDEFINED_LABEL} is for internally created predefined networks and cannot be applied by users"
            ),
        )
        .with_code());
    }
    check::check_labels(LabelledObject::Network, &spec.labels)
        .map_err(|error| ApiError::invalid(error.to_string()))?;
    let bytes = encoded_bytes(spec);
    if bytes > NETWORK_SPEC_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "the network spec is too large: {bytes} bytes, at most {NETWORK_SPEC_BYTES_MAX} are allowed"
        )));
    }
    Ok(())
}

fn check(tables: &Tables, spec: &NetworkSpec) -> Result<(), ApiError> {
    if NODE_NETWORKS.contains(&spec.name.as_str()) {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            format!("operation is not permitted on predefined {} network", spec.name),
        ));
    }
    check_name(&spec.name).map_err(ApiError::with_code)?;
    check_labels(spec)?;
    if spec.ingress && spec.attachable {
        return Err(ApiError::invalid("ingress network cannot be attachable").with_code());
    }
    if tables.network_by_name(&spec.name).is_some() {
        return Err(name_taken_error(&spec.name));
    }
    if let Some(other) = tables.networks.iter().find(|other| spec.ingress && other.spec.ingress) {
        let present = format!("ingress network ({}) is already present", other.id);
        return Err(ApiError::conflict(present).with_code());
    }
    if tables.networks.len() >= NETWORKS_MAX {
        return Err(ApiError::invalid(format!(
            "too many networks: at most {NETWORKS_MAX} are allowed. Remove unused networks first"
        )));
    }
    Ok(())
}

/// Returns the error for a name that another network already has.
pub fn name_taken_error(name: &str) -> ApiError {
    ApiError::conflict(format!("network with name {name} already exists"))
        .with_kind(ApiErrorKind::NameConflict)
}

fn subnet_error(error: SubnetError) -> ApiError {
    let status = match error {
        SubnetError::Overlap { .. } => StatusCode::FORBIDDEN,
        SubnetError::NoFamily
        | SubnetError::Family(_)
        | SubnetError::TooMany(_)
        | SubnetError::Outside { .. }
        | SubnetError::TooSmall(_)
        | SubnetError::Reserved { .. }
        | SubnetError::Exhausted { .. } => StatusCode::BAD_REQUEST,
    };
    ApiError::new(status, error.to_string())
}

/// Removes a network, if no service or container uses it.
pub fn remove(tables: &Tables, network: &Network) -> Result<ProposedChange, ApiError> {
    let name = &network.spec.name;
    if network.spec.ingress
        && let Some(service) = services(tables).find(|service| service.spec().publishes_in_ingress())
    {
        return Err(ApiError::precondition(format!(
            "ingress network cannot be removed because service {} depends on it",
            service.name()
        )));
    }
    match network_user(tables, network.id) {
        Some(network_user) => {
            let network = format!("network {name}");
            Err(ApiError::precondition(format!("{network} is in use by {network_user}"))
                .with_subject(network))
        }
        None => {
            Ok(ProposedChange::Network(ObjectWrite::Remove { id: network.id, read_at: network.meta.version }))
        }
    }
}

/// Returns a user of the network, such as `service web` or `container web`. Returns `task web.1.…` if only tasks with
/// an earlier spec of their service use the network.
pub fn network_user(tables: &Tables, network: NetworkId) -> Option<String> {
    let uses = |service: &Service, number: u64| {
        let spec = service.spec_at(number);
        spec.is_some_and(|spec| spec.task.cluster_networks().any(|other| other == network))
    };
    if let Some(service) = services(tables).find(|service| uses(service, service.current.number)) {
        return Some(format!("service {}", service.name()));
    }
    if let Some(attachment) = tables.attachments.iter().find(|attachment| attachment.is_on(network)) {
        return Some(format!("container {}", attachment.container_name()));
    }
    services(tables).find_map(|service| {
        let number = needed_specs(tables, service).into_iter().find(|number| uses(service, *number))?;
        let mut tasks = tables.tasks_of_service(service.id);
        let task = tasks.find(|task| task.spec == number && task.should_run());
        match task.and_then(|task| full_task_name(tables, task)) {
            Some(task) => Some(format!("task {task}")),
            None => Some(format!("service {}", service.name())),
        }
    })
}

/// Returns all services that were not removed.
fn services(tables: &Tables) -> impl Iterator<Item = &Service> {
    tables.services.iter().map(|service| &**service).filter(|service| !service.removed)
}

#[cfg(test)]
mod tests;
