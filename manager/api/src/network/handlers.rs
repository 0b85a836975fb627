//! Endpoints below `/networks`, for networks of the cluster and of this node's Docker Engine.
//!
//! If a name or ID matches a network of the cluster, the request applies to this network. Otherwise, it is forwarded to
//! the engine, if the caller may use the engine. The default networks of every node, such as `host`, are not objects of
//! the cluster. Services refer to them by name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use control::services::start::allocate::AddressSpace;
use hyper::StatusCode;
use model::engine_api::convert::{network_container_to_api, network_spec_from_api, network_to_api};
use model::engine_api::network::{
    CreateRequest, Network as ApiNetwork, NetworkAddresses, NetworkContainer, NetworkCreated, NetworkService,
    NetworkTask, UpdateRequest,
};
use model::object::network::NETWORK_DRIVER;
use model::object::{
    AccessRole, Attachment, Network, NetworkId, NodeId, Service, Task, TaskId, TaskState, TaskStatus,
};
use model::random::SystemRandom;
use serde_json::Value;
use store::Tables;

use super::listing::{FILTER_KEYS, engine_networks};
use crate::access::caller::require_role;
use crate::container::forward::forward_to_engine;
use crate::container_id::is_container_id;
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::body::{from_json, full_body, read_whole_body};
use crate::http::error::{ApiError, ApiErrorKind};
use crate::http::filter::Filters;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};
use crate::lookup;
use crate::network::rules::{self, PREDEFINED_LABEL};
use crate::service::rules::NODE_NETWORKS;
use crate::worker_access::{forward_to_manager, has_access};

/// Maximum number of reasons that `docker network inspect` shows for tasks that wait for an IP address on the network.
const NETWORK_REASONS_MAX: usize = 16;

/// Forwards the request to the Docker Engine, if the caller may use the engine.
async fn forward(context: &ApiContext, call: ApiCall) -> ApiResult {
    check_engine_access(&call)?;
    forward_to_engine(context, call).await
}

async fn respond_without_manager(context: &ApiContext, call: ApiCall) -> ApiResult {
    match check_engine_access(&call) {
        Ok(()) => super::worker::respond(context, call).await,
        // A task that may not use the engine of its worker can still use the networks of the cluster.
        Err(_) if has_access(context, &call.caller) => forward_to_manager(context, call).await,
        Err(refusal) => Err(refusal),
    }
}

/// Only admins use the networks of the engine, whose descriptions list the containers of all stacks.
fn check_engine_access(call: &ApiCall) -> Result<(), ApiError> {
    call.caller.check_engine_access(&call.target)?;
    require_role(
        &call.caller,
        AccessRole::Admin,
        &format!("{} /{}", call.method(), shortened(&call.target.segments.join("/"))),
    )
}

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    if context.host.manager().is_none() {
        return respond_without_manager(context, call).await;
    }
    let with_engine = context.engine.is_configured() && check_engine_access(&call).is_ok();
    let target = call.target;
    let filters = Filters::parse(target.query.get("filters"), &FILTER_KEYS)?;
    if let Some(word) = filters.values("type").find(|word| !matches!(*word, "custom" | "builtin")) {
        return Err(ApiError::invalid(format!("invalid filter: 'type'='{}'", shortened(word))));
    }
    let dangling = dangling(&filters)?;
    let view = ClusterView::of(context, &target.query).await?;
    let tables = &view.tables;
    let unused =
        |network: &Network| !network.spec.ingress && rules::network_user(tables, network.id).is_none();
    let ours = tables.networks.iter().filter(|network| matches(&filters, network));
    let ours = ours.filter(|network| dangling.is_none_or(|dangling| unused(network) == dangling));
    let ours = ours.map(|network| serde_json::to_value(network_to_api(network)));
    let mut all =
        ours.collect::<Result<Vec<Value>, _>>().map_err(|error| ApiError::internal(error.to_string()))?;
    // Only callers that may use the engine see its networks.
    if with_engine {
        all.extend(engine_networks(context, &target, &filters).await);
    }
    Ok(view.add_consistency_headers(response::json(&all)?))
}

pub(crate) async fn inspect(context: &ApiContext, call: ApiCall) -> ApiResult {
    let query = call.query().clone();
    let name = call.name.clone();
    let scope = query.get("scope");
    let name = name.as_str();
    if context.host.manager().is_none() {
        return respond_without_manager(context, call).await;
    }
    if matches!(scope, "local" | "global") {
        return forward(context, call).await;
    }
    let view = ClusterView::of(context, &query).await?;
    let shown = |network: &Network| {
        let verbose = query.flag("verbose");
        let containers = context.host.node().map(|node| containers(&view.tables, network, node));
        let shown = ApiNetwork {
            containers: containers.unwrap_or_default(),
            ..with_usage(&view.tables, network, verbose)
        };
        Ok(view.add_consistency_headers(response::json(&shown)?))
    };
    if let Some(network) = view.tables.network_by_id_or_name(name) {
        return shown(network);
    }
    if scope == "swarm" || call.role() == AccessRole::Operator {
        return if NODE_NETWORKS.contains(&name) {
            response::json(&default_network(name))
        } else {
            shown(&*lookup::network(&view.tables, name)?)
        };
    }
    // The name can be the start of a cluster network's ID and also the name of an engine's network. The engine's
    // network then takes precedence, so query the engine first.
    let found = lookup::network(&view.tables, name);
    match check_engine_access(&call) {
        Err(refused) => return shown(&*found.map_err(|_| refused)?),
        Ok(()) if !context.engine.is_configured() && !NODE_NETWORKS.contains(&name) => {
            return shown(&*found?);
        }
        Ok(()) => {}
    }
    match forward(context, call).await {
        Ok(response) if response.status() == StatusCode::NOT_FOUND => shown(&*found?),
        answer => answer,
    }
}

pub(crate) async fn create(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    if context.host.manager().is_none() {
        return respond_without_manager(context, call).await;
    }
    let bytes = read_whole_body(call.take_body(), &context.large_bodies).await?;
    let wanted: CreateRequest = from_json(&bytes)?;
    if wanted.driver != NETWORK_DRIVER && wanted.scope != "swarm" && !wanted.ingress {
        if context.control()?.local_tables().network_by_name(&wanted.name).is_some() {
            return Err(rules::name_taken_error(&wanted.name));
        }
        *call.request.body_mut() = full_body(bytes.to_vec());
        return forward(context, call).await;
    }
    if wanted.driver != NETWORK_DRIVER && !(wanted.driver.is_empty() && wanted.scope == "swarm") {
        return Err(ApiError::not_implemented(if wanted.ingress {
            "only overlay driver is currently supported for ingress network".into()
        } else {
            format!(
                "driver {:?} is not supported for a network of the cluster: use {NETWORK_DRIVER}",
                shortened(&wanted.driver)
            )
        }));
    }
    let spec = network_spec_from_api(wanted)?;
    let control = context.control()?;
    let id = NetworkId::generate(&mut SystemRandom);
    let written =
        change(&*control, &call.caller, |tables| Ok((vec![rules::create(tables, id, spec.clone())?], ())));
    written.await.map_err(|error| match error.kind {
        ApiErrorKind::NameConflict => rules::name_taken_error(&spec.name),
        _ => error,
    })?;
    response::created(&NetworkCreated { id: id.to_string(), warning: rules::warnings(&spec).join("\n") })
}

pub(crate) async fn remove(context: &ApiContext, call: ApiCall) -> ApiResult {
    if context.host.manager().is_none() {
        return respond_without_manager(context, call).await;
    }
    let name = &call.name;
    let control = context.control()?;
    let tables = control.read().await?;
    let ours = match tables.network_by_id_or_name(name) {
        Some(network) => Some(network.id),
        // A network of the engine with this name takes precedence over a cluster network whose ID starts with the name.
        None if context.engine.is_configured() && check_engine_access(&call).is_ok() => {
            let known = context.engine.get_json::<Value>(&call.target.raw).await.is_ok();
            if known { None } else { lookup::network(&tables, name).ok().map(|network| network.id) }
        }
        None => Some(lookup::network(&tables, name)?.id),
    };
    let Some(id) = ours else { return forward(context, call).await };
    change(&*control, &call.caller, |tables| {
        let network = lookup::network(tables, &id.to_string())?;
        Ok((vec![rules::remove(tables, &network)?], ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Handles `POST /swarm/x/networks/{name}/update`, which changes the labels of a cluster network.
pub(crate) async fn update(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: UpdateRequest = call.json(context).await?;
    let control = context.control()?;
    change(&*control, &call.caller, |tables| {
        Ok((vec![rules::update(&*lookup::network(tables, &call.name)?, &request)?], ()))
    })
    .await?;
    Ok(response::empty_ok())
}

/// Describes a default network of every node, such as `host`, as a network of the cluster. Docker does the same, so
/// that services can use these networks.
fn default_network(name: &str) -> ApiNetwork {
    ApiNetwork {
        name: name.into(),
        // A default network such as `host` has no generated ID. With its name as the ID, the networks in a service's
        // spec stay readable.
        id: name.into(),
        // The network was never created, but clients require a time.
        created: "0001-01-01T00:00:00Z".into(),
        scope: "swarm".into(),
        driver: if name == "none" { "null" } else { name }.into(),
        labels: [(PREDEFINED_LABEL.into(), "true".into())].into(),
        ..ApiNetwork::default()
    }
}

/// Converts a network to the API's format, with its address usage and, if `verbose` is set, the services that use it.
fn with_usage(tables: &Tables, network: &Network, verbose: bool) -> ApiNetwork {
    let on_it = |service: &&Arc<Service>| {
        let mut specs = service.versions();
        specs.any(|version| version.spec.address_networks(tables.ingress()).any(|id| id == network.id))
    };
    let services: Vec<&Arc<Service>> = tables.services.iter().filter(on_it).collect();
    let total = u64::try_from(AddressSpace::of(&network.subnets).capacity()).unwrap_or(u64::MAX);
    let tasks = services.iter().flat_map(|service| tables.tasks_of_service(service.id));
    let waiting = tasks.filter(|task| task.status.state == TaskState::New && !task.status.error.is_empty());
    let reasons: BTreeSet<String> = waiting.map(|task| task.status.error.to_string()).collect();
    let mut services_shown = BTreeMap::new();
    if verbose {
        let there = services.iter().filter(|service| !service.removed);
        let there =
            there.map(|service| (service.name().to_owned(), service_details(tables, service, network.id)));
        let attached = tables.attachments.iter();
        services_shown
            .extend(there.chain(attached.filter_map(|one| container_details(tables, one, network.id))));
    }
    ApiNetwork {
        services: services_shown,
        addresses: Some(NetworkAddresses {
            total,
            used: tables.addresses().count(network.id),
            waiting: reasons.into_iter().take(NETWORK_REASONS_MAX).collect(),
        }),
        ..network_to_api(network)
    }
}

/// Returns the containers on `network` that run on `node`, by their IDs. Like Docker, the API only lists the containers of
/// the node that responds.
fn containers(tables: &Tables, network: &Network, node: NodeId) -> BTreeMap<String, NetworkContainer> {
    let tasks = tables.tasks_on_node(node).filter(|task| task.is_on_node()).filter_map(|task| {
        let addresses = task.addresses.as_deref()?;
        Some((task.id, lookup::full_task_name(tables, task)?, &task.status, addresses.to_vec()))
    });
    let attached = tables.attachments_on_node(node).filter(|one| !one.status.state.is_final());
    let attached = attached.map(|one| (one.id, one.container_name(), &one.status, one.addresses()));
    let container = |(task, name, status, addresses): (TaskId, String, &TaskStatus, Vec<_>)| {
        // The status of a process task contains a process ID instead of a container ID.
        let container = status.container.as_ref().filter(|container| is_container_id(&container.id))?;
        let (_, address) = addresses.into_iter().find(|(id, _)| *id == network.id)?;
        Some((container.id.clone(), network_container_to_api(network, name, task, address)))
    };
    tasks.chain(attached).filter_map(container).collect()
}

/// Describes a service that uses `network`, with its virtual IP and the addresses of its tasks.
fn service_details(tables: &Tables, service: &Service, network: NetworkId) -> NetworkService {
    let vip = service.virtual_ips.iter().find(|(id, _)| *id == network);
    let port = |port: &model::object::ports::PortConfig| {
        format!("Target: {}, Publish: {}", port.target, port.published)
    };
    let task = |task: &Arc<Task>| {
        let addresses = task.addresses.as_deref().unwrap_or_default();
        let (_, address) = addresses.iter().find(|(id, _)| *id == network)?;
        Some(NetworkTask {
            name: lookup::full_task_name(tables, task).unwrap_or_default(),
            endpoint_id: task.id.to_string(),
            endpoint_ip: address.to_string(),
            info: task.node.map(|node| host_info(tables, node)).unwrap_or_default(),
        })
    };
    let alive = tables.tasks_of_service(service.id).filter(|task| !task.status.state.is_final());
    NetworkService {
        vip: vip.map(|(_, address)| address.to_string()).unwrap_or_default(),
        ports: service.ports.iter().map(port).collect(),
        local_lb_index: 0,
        tasks: alive.filter_map(task).collect(),
    }
}

/// Describes a container that a user has attached to `network`, like a service with one task. Also returns the name under
/// which it is listed. Returns `None` if the container is not on the network.
fn container_details(
    tables: &Tables,
    attachment: &Attachment,
    network: NetworkId,
) -> Option<(String, NetworkService)> {
    let there = attachment.networks.iter().find(|there| there.network == network)?;
    let task = NetworkTask {
        name: attachment.container_name(),
        endpoint_id: attachment.id.to_string(),
        endpoint_ip: there.address.to_string(),
        info: host_info(tables, attachment.node),
    };
    let label = format!("container {}", task.name);
    Some((label, NetworkService { tasks: vec![task], ..NetworkService::default() }))
}

fn host_info(tables: &Tables, node: NodeId) -> BTreeMap<String, String> {
    tables.nodes.get(node).map(|node| ("Host IP".into(), node.status.addr.clone())).into_iter().collect()
}

pub(super) fn matches(filters: &Filters, network: &Network) -> bool {
    filters.prefix("id", &network.id)
        && filters.any("name", |part| network.spec.name.contains(part))
        && filters.any("driver", |driver| driver == NETWORK_DRIVER)
        && filters.any("scope", |scope| scope == "swarm")
        && filters.any("type", |kind| kind == "custom")
        && filters.labels("label", &network.spec.labels)
        && filters.selects(&network.spec.labels)
}

fn dangling(filters: &Filters) -> Result<Option<bool>, ApiError> {
    let mut wanted = None;
    for word in filters.values("dangling") {
        wanted = Some(match word {
            "1" | "true" => true,
            "0" | "false" => false,
            _ => return Err(ApiError::invalid(format!("invalid filter 'dangling={}'", shortened(word)))),
        });
    }
    Ok(wanted)
}
