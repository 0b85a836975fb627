//! Handlers of requests on `cluster.sock` that concern all nodes.

use std::time::Duration;

use model::limits::CLUSTER_VIEW_DOCUMENT_BYTES_MAX;
use model::object::NodeId;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};

use crate::cluster::system;
use crate::cluster_view::node_filter::NodeFilter;
use crate::cluster_view::{merge, networks, select};
use crate::container::descriptions;
use crate::container::forward::{forward_to_container, forward_to_engine};
use crate::container_id::split_exec_id;
use crate::context::{ApiCall, ApiContext};
use crate::events;
use crate::host::ClusterControl;
use crate::http::body::read_response_body;
use crate::http::error::ApiError;
use crate::http::request::RequestTarget;
use crate::http::response::{self, ApiResult};
use crate::node_engines::NodeEngines;
use crate::responder::all_nodes::ClusterViewRequest;
use crate::responder::mark::mark_cluster_view;
use crate::responder::task_container::TaskContainerRequest;

// Limits for requests on `cluster.sock`, and for API requests from workers.

/// How long a request on `cluster.sock` waits for each node, for example for a list of containers. Slower nodes are
/// missing in the response.
const CLUSTER_VIEW_WAIT: Duration = Duration::from_secs(3);
/// How long a request on `cluster.sock` waits for each node if the Docker Engines must measure the size of files.
const CLUSTER_VIEW_SIZE_WAIT: Duration = Duration::from_secs(30);

/// Responds to a request on `cluster.sock` that concerns all nodes. Fails if this node is not an active manager.
pub(crate) async fn respond(context: &ApiContext, wanted: ClusterViewRequest, call: ApiCall) -> ApiResult {
    if !matches!(wanted, ClusterViewRequest::Info | ClusterViewRequest::Events) {
        context.require_whole_cluster()?;
    }
    let engines = NodeEngines::of(context)?;
    match wanted {
        ClusterViewRequest::Containers => containers(context, &engines, &call.target).await,
        ClusterViewRequest::Images => {
            let (documents, missing) =
                engines.get_from_all(&uri(&call.target), CLUSTER_VIEW_WAIT).await.accepted()?;
            Ok(missing.mark(response::json(&merge::images(documents))?))
        }
        ClusterViewRequest::Volumes => {
            let mut uri = uri(&call.target);
            let filter = NodeFilter::take_from(&mut uri);
            let (mut documents, missing) = engines.get_from_all(&uri, CLUSTER_VIEW_WAIT).await.accepted()?;
            filter.apply(&mut documents);
            Ok(missing.mark(response::json(&merge::volumes(documents))?))
        }
        ClusterViewRequest::DiskUsage => {
            let responses = engines.get_from_all(&uri(&call.target), CLUSTER_VIEW_SIZE_WAIT).await;
            let (mut documents, missing) = responses.accepted()?;
            networks::replace_in_lists(&engines.control().local_tables(), &mut documents, Some("Containers"));
            Ok(missing.mark(response::json(&merge::disk_usage(documents))?))
        }
        ClusterViewRequest::Info => info(context, &engines, call).await,
        ClusterViewRequest::Events => events::stream(context, call).await,
        ClusterViewRequest::Container => container(context, &engines, call).await,
        ClusterViewRequest::ObjectOfAnyNode => object_of_any_node(&engines, &call.target).await,
    }
}

/// Returns the path and query of the request that this manager sends to the nodes. Each node lowers the API version if
/// its Docker Engine is older.
fn uri(target: &RequestTarget) -> String {
    let version = target.version.map(|version| format!("/v{version}")).unwrap_or_default();
    version + &target.raw
}

async fn containers(context: &ApiContext, engines: &NodeEngines, target: &RequestTarget) -> ApiResult {
    let wait: Duration = if target.query.flag("size") { CLUSTER_VIEW_SIZE_WAIT } else { CLUSTER_VIEW_WAIT };
    let mut uri = uri(target);
    let filter = NodeFilter::take_from(&mut uri);
    let (mut documents, missing) = engines.get_from_all(&uri, wait).await.accepted()?;
    context.container_locations.remember(select::listed(&documents));
    merge::remove_repeated_containers(&mut documents, None);
    filter.apply(&mut documents);
    networks::replace_in_lists(&engines.control().local_tables(), &mut documents, None);
    // Docker treats 0 and negative numbers as no limit. Other text cannot occur here, because the engines have already
    // rejected requests with an invalid limit.
    let limit = target.query.get("limit").parse().ok().filter(|limit| *limit > 0);
    Ok(missing.mark(response::json(&merge::containers(documents, limit))?))
}

async fn info(context: &ApiContext, engines: &NodeEngines, call: ApiCall) -> ApiResult {
    let wanted = uri(&call.target);
    let (own, others) =
        tokio::join!(system::info(context, call), engines.get_from_all(&wanted, CLUSTER_VIEW_WAIT));
    let unreadable =
        |reason: String| ApiError::internal(format!("cannot read the description of this node: {reason}"));
    let body = read_response_body(own?.into_body(), CLUSTER_VIEW_DOCUMENT_BYTES_MAX).await;
    let body = body.map_err(|error| unreadable(format!("{error:#}")))?;
    let mut own: Map<String, Value> =
        serde_json::from_slice(&body).map_err(|error| unreadable(error.to_string()))?;
    let (documents, missing) = others.into_parts();
    let nodes = engines.ready_nodes();
    let resources = || nodes.iter().filter_map(|node| Some(&node.description.as_ref()?.resources));
    let processors = resources().map(|node| node.nano_cpus / 1_000_000_000).fold(0, i64::saturating_add);
    let memory_bytes = resources().map(|node| node.memory_bytes).fold(0, i64::saturating_add);
    merge::info(&mut own, &documents, processors, memory_bytes);
    if let Some(warning) = missing.warning() {
        match own.get_mut("Warnings") {
            Some(Value::Array(warnings)) => warnings.push(warning.into()),
            _ => drop(own.insert("Warnings".into(), vec![warning].into())),
        }
    }
    Ok(missing.mark(response::json(&own)?))
}

/// Forwards a request for a container to its node. Searches the containers of tasks first, then the recently listed
/// containers. If neither contains it, queries all nodes.
async fn container(context: &ApiContext, engines: &NodeEngines, mut call: ApiCall) -> ApiResult {
    mark_cluster_view(call.request.headers_mut());
    let control = engines.control();
    if let Some(found) = TaskContainerRequest::find(&control.local_tables(), &call.target)? {
        if call.caller.is_task() {
            found.check_unchanged(&control.local_tables(), call.method(), &call.target)?;
        }
        return forward_labelled(context, control, found, call).await;
    }
    let [collection, name, ..] = call.target.segments.as_slice() else {
        return forward_to_engine(context, call).await;
    };
    let (exec, name) = match split_exec_id(name) {
        Some((exec, container)) if collection == "exec" => (Some(exec), container),
        // `cluster.sock` adds the container ID to the ID of each new `docker exec` command. This ID contains none, so
        // the command was created through `swarm.sock`, and runs in a container of this node.
        None if collection == "exec" => return forward_to_engine(context, call).await,
        _ => (None, name.as_str()),
    };
    let (node, container) = match context.container_locations.find(name) {
        Some(found) => found,
        None => query_nodes(engines, context.host.node(), name).await?,
    };
    let Some(node) = control.local_tables().nodes.get(node).cloned() else {
        return Err(ApiError::no_such_container(format!("{container}. Its node was removed")));
    };
    let found = TaskContainerRequest::new(&call.target, node, container, exec);
    forward_labelled(context, control, found, call).await
}

/// Forwards a request to the node of a container. If the response describes the container (`docker inspect`), adds the
/// labels `swarm.node.id` and `swarm.node.hostname`, and replaces the network of the node by cluster networks.
async fn forward_labelled(
    context: &ApiContext,
    control: &dyn ClusterControl,
    found: TaskContainerRequest,
    call: ApiCall,
) -> ApiResult {
    let is_inspection = descriptions::is_inspection(call.method().as_str(), &call.target.segments);
    let node = found.node.clone();
    let response = forward_to_container(context, control, found, call).await?;
    if !is_inspection {
        return Ok(response);
    }
    descriptions::edit(response, |container| {
        if let Some(config) = container.get_mut("Config").and_then(Value::as_object_mut) {
            merge::add_node_labels(config, node.id, &node.hostname_or_id());
        }
        networks::replace_in_container(&control.local_tables(), node.id, container);
    })
    .await
}

/// Queries all nodes for a container, and returns its node and complete ID. `me` is this node.
async fn query_nodes(
    engines: &NodeEngines,
    me: Option<NodeId>,
    name: &str,
) -> Result<(NodeId, String), ApiError> {
    let path = format!("/containers/{}/json", utf8_percent_encode(name, NON_ALPHANUMERIC));
    let responses = engines.get_from_all(&path, CLUSTER_VIEW_WAIT).await;
    select::select(name, me, &responses.documents).map_err(|error| match responses.missing.as_slice() {
        [] => error,
        missing => ApiError {
            message: format!("{}. These nodes did not respond: {}", error.message, missing.join(", ")),
            ..error
        },
    })
}

/// Returns the description of an image or volume from a node that has it, preferably from this node.
async fn object_of_any_node(engines: &NodeEngines, target: &RequestTarget) -> ApiResult {
    let (documents, missing) = engines.get_from_all(&uri(target), CLUSTER_VIEW_WAIT).await.accepted()?;
    match documents.into_iter().next() {
        Some(found) => response::json(&found.document),
        None => Err(ApiError::unavailable(match missing.warning() {
            Some(_) => "no node has responded in time",
            None => "no node has a Docker Engine",
        })),
    }
}
