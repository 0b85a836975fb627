//! Creates and starts the containers of users, and connects them to networks. The Docker Engine does the work. Requests are
//! modified first if they contain networks of the cluster or `docker.sock`.

use hyper::{StatusCode, header};
use model::error_chain::Report;
use model::object::container_networks::{ATTACHMENT_LABEL, ENGINE_DNS, TASK_ID_LABEL};
use model::wire::attach::{AttachRequest, ExistingContainer};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::container::docker_socket::replace_docker_socket;
use crate::container::forward::forward_to_engine;
use crate::context::{ApiCall, ApiContext};
use crate::engine::proxy::EngineError;
use crate::http::body::{full_body, read_whole_body};
use crate::http::error::ApiError;
use crate::http::members::member_at;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};
use crate::network::container_spec::{attach, attached_network, for_engine, networks};

pub(crate) async fn create(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    if context.host.node().is_none() || !context.engine.is_configured() {
        return forward_to_engine(context, call).await;
    }
    let bytes = read_whole_body(call.take_body(), &context.large_bodies).await?;
    // Treat invalid JSON as a request without networks, so that the engine receives and rejects it.
    let mut wanted: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let has_socket =
        context.host.docker_socket().is_some_and(|socket| replace_docker_socket(&mut wanted, &socket));
    let mut ours = Vec::new();
    for name in networks(&wanted) {
        if is_cluster_network(context, &name).await {
            ours.push(name);
        }
    }
    let mut attached = None;
    if !ours.is_empty() {
        attached = context.host.attach(attach(&wanted, call.query().get("name"), &ours)?).await?;
    }
    call.request.headers_mut().remove(header::CONTENT_LENGTH);
    *call.request.body_mut() = match &attached {
        Some(attached) => full_body(for_engine(wanted, &ours, attached).to_string()),
        None if has_socket => full_body(wanted.to_string()),
        None => full_body(bytes.to_vec()),
    };
    let answer = forward_to_engine(context, call).await;
    if let Some(attached) = attached
        && !answer.as_ref().is_ok_and(|response| response.status().is_success())
    {
        context.host.detach(attached.task);
    }
    answer
}

pub(crate) async fn start(context: &ApiContext, call: ApiCall) -> ApiResult {
    let _watch = context.host.watch_start(&call.name).await;
    forward_to_engine(context, call).await
}

/// Handles `POST /networks/{name}/connect` and `disconnect`.
pub(crate) async fn change_networks(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    if context.host.node().is_none() || !is_cluster_network(context, &call.name).await {
        return forward_to_engine(context, call).await;
    }
    let bytes = read_whole_body(call.take_body(), &context.large_bodies).await?;
    let wanted: Value =
        serde_json::from_slice(&bytes).map_err(|error| ApiError::invalid(error.to_string()))?;
    let name = member_at(&wanted, &["Container"]).and_then(Value::as_str).unwrap_or_default();
    let path = format!("/containers/{}/json", utf8_percent_encode(name, NON_ALPHANUMERIC));
    let container: Value = context.engine.get_json(&path).await.map_err(|error| match error {
        EngineError::ErrorStatus { .. } => ApiError::no_such_container(shortened(name)),
        error => ApiError::unavailable(Report(&error).to_string()),
    })?;
    let mut request = change_request(&container)?;
    if call.target.segments[2] == "connect" {
        let endpoint = member_at(&wanted, &["EndpointConfig"]);
        request.networks.push(attached_network(
            &call.name,
            endpoint,
            &request.container,
            &container["Config"],
        )?);
    } else if let Some(existing) = &mut request.existing {
        existing.leaves = Some(call.name.clone());
    }
    match context.host.attach(request).await? {
        Some(_) => Ok(response::empty_ok()),
        None => Err(ApiError::not_found(format!("network {} not found", shortened(&call.name)))),
    }
}

/// Returns a request that changes no network yet. `container` is the engine's description.
fn change_request(container: &Value) -> Result<AttachRequest, ApiError> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let name = text(&container["Name"]).trim_start_matches('/').to_owned();
    let labels = &container["Config"]["Labels"];
    if !labels[TASK_ID_LABEL].is_null() {
        let service = text(&labels["com.docker.swarm.service.name"]);
        let message = format!(
            "container {name} belongs to a service: use `docker service update --network-add NETWORK {service}`, or --network-rm"
        );
        return Err(ApiError::new(StatusCode::FORBIDDEN, message));
    }
    let mode = text(&container["HostConfig"]["NetworkMode"]);
    if mode == "host" || mode == "none" || mode.starts_with("container:") {
        return Err(ApiError::invalid(format!(
            "container {name} cannot use other networks, because its network mode is {mode}"
        )));
    }
    let first_attachment = text(&labels[ATTACHMENT_LABEL]).parse().ok();
    Ok(AttachRequest {
        container: name,
        networks: Vec::new(),
        // If the container was created on a cluster network, the engine's DNS server forwards its queries to the node. They
        // would go in circles if the node passed them back.
        nameservers: first_attachment.is_none().then(|| ENGINE_DNS.to_string()).into_iter().collect(),
        existing: Some(ExistingContainer { id: text(&container["Id"]), first_attachment, leaves: None }),
    })
}

/// Returns `true` if this manager has a cluster network with this name, or if this node's engine has no network with
/// this name. The second check is for workers, which do not know the networks of the cluster. Networks of the engine
/// therefore also work without a reachable manager.
async fn is_cluster_network(context: &ApiContext, name: &str) -> bool {
    if context
        .host
        .manager()
        .is_some_and(|control| control.local_tables().network_by_id_or_name(name).is_some())
    {
        return true;
    }
    context.engine.has_network(name).await == Some(false)
}
