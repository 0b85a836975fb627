//! Carries out the decisions of `responder` about requests for the Docker Engine: forwards them to the node of a task, to
//! the engine of this node, or to a manager.
//!
//! Docker's commands therefore work for every task on every manager: `docker exec -it web.1 sh`. A task that runs as a
//! process has no container. Its node answers the requests itself (`process`).

use http_body_util::BodyExt;
use hyper::header::CONTENT_LENGTH;
use hyper::{Method, Response, StatusCode};
use model::engine_api::ErrorBody;
use model::error_chain::Report;
use model::limits::{ENGINE_DOCUMENT_BYTES_MAX, ENGINE_STREAM_OPEN_WAIT};
use model::object::{NodeRole, NodeState};
use model::policy::access::ACCESS_LABEL;
use serde::de::IgnoredAny;
use serde_json::Value;
use tokio::time::timeout;
use transport::OpenStreamError;

use crate::container_id::join_exec_id;
use crate::context::{ApiCall, ApiContext};
use crate::engine::exchange::{exchange, start_http, with_uri};
use crate::engine::proxy::EngineError;
use crate::host::ClusterControl;
use crate::http::body::{HttpBody, full_body, read_response_body};
use crate::http::connection::SocketScope;
use crate::http::error::{ApiError, ApiErrorKind};
use crate::http::request::{RequestTarget, shortened};
use crate::http::response::ApiResult;
use crate::process::ProcessCall;
use crate::responder::task_container::TaskContainerRequest;
use crate::responder::{NodeFacts, Responder, for_engine};
use crate::worker_access::{forward_to_manager, has_access};

/// Responds to a request for the Docker Engine, which can concern a container on another node.
pub(crate) async fn forward_to_engine(context: &ApiContext, call: ApiCall) -> ApiResult {
    let responder = for_engine(&call.target, &node_facts(context, &call))?;
    forward(context, call, responder).await
}

/// Returns what this node knows about the object of a request.
pub(crate) fn node_facts(context: &ApiContext, call: &ApiCall) -> NodeFacts {
    let path = &call.target.segments;
    match context.host.manager() {
        Some(control) => NodeFacts::Manager(Box::new(control.local_tables())),
        None => NodeFacts::Worker {
            has_access: has_access(context, &call.caller),
            has_process: context.host.process_tasks().is_some_and(|tasks| tasks.find(path).is_some()),
            container: path.get(1).and_then(|name| context.host.task_container(name)),
        },
    }
}

/// Forwards a request to its responder.
pub(crate) async fn forward(context: &ApiContext, mut call: ApiCall, responder: Responder) -> ApiResult {
    if !matches!(responder, Responder::NodeOfTask(_) | Responder::Manager) {
        call.caller.check_engine_access(&call.target)?;
    }
    match responder {
        Responder::Handler | Responder::AllNodes(_) => unreachable!("the router handles these requests"),
        Responder::Manager => forward_to_manager(context, call).await,
        Responder::NodeOfTask(found) => {
            forward_to_container(context, &*context.control()?, found, call).await
        }
        // The body of a request can only be sent once, so the engine must first report whether it has the object.
        Responder::EngineOrManager { object, .. } if !is_known_to_engine(context, &object).await => {
            forward_to_manager(context, call).await
        }
        Responder::Engine { uri } | Responder::EngineOrManager { uri, .. } => {
            call.target.raw = uri;
            respond_on_this_node(context, call).await
        }
        Responder::EngineWithoutAccess { name } => {
            let response = respond_on_this_node(context, call).await?;
            explain_missing_container(context, response, &name).await
        }
    }
}

/// Returns `false` if this node has no Docker Engine, or if its engine does not have the object at `path`. If the engine
/// does not respond, returns `true`, so that the client receives the engine's error.
async fn is_known_to_engine(context: &ApiContext, path: &str) -> bool {
    match context.engine.get_json::<IgnoredAny>(path).await {
        Err(EngineError::NotConfigured) => false,
        Err(EngineError::ErrorStatus { status, .. }) => status != StatusCode::NOT_FOUND,
        _ => true,
    }
}

/// Replaces the engine's error "No such container" by an error that explains how the users of a worker get access to
/// tasks on other nodes. Other responses stay unchanged, such as the error for a missing file in a container.
async fn explain_missing_container(
    context: &ApiContext,
    response: Response<HttpBody>,
    name: &str,
) -> ApiResult {
    let status = context.host.status();
    if response.status() != StatusCode::NOT_FOUND || status.role != Some(NodeRole::Worker) {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let body = read_response_body(body, ENGINE_DOCUMENT_BYTES_MAX).await.map_err(|reason| {
        ApiError::new(
            StatusCode::BAD_GATEWAY,
            format!("cannot read the error of the Docker Engine: {reason:#}"),
        )
    })?;
    if !ErrorBody::parse(&body).is_ok_and(|error| error.kind == ApiErrorKind::NoSuchContainer) {
        return Ok(Response::from_parts(head, full_body(body)));
    }
    let error = ApiError::no_such_container(format!(
        "{}. This node is a worker, whose users have no access to tasks on other nodes. An admin can permit it on a manager: `swarm node update --label-add {ACCESS_LABEL}=admin {}`",
        shortened(name),
        status.hostname
    ));
    Err(error.with_kind(ApiErrorKind::NeedsRole))
}

/// Forwards a request to the node that has the container or runs the process task. This can be this node or another
/// one.
pub(crate) async fn forward_to_container(
    context: &ApiContext,
    control: &dyn ClusterControl,
    found: TaskContainerRequest,
    mut call: ApiCall,
) -> ApiResult {
    if context.host.node() != Some(found.node.id) {
        return forward_to_node(context, control, found, call).await;
    }
    if let Some(task) = found.process {
        let path = ["containers".to_owned(), task.to_string()];
        if context.host.process_tasks().and_then(|server| server.find(&path)).is_none() {
            return Err(ApiError::no_such_container(format!("{task}. The task was removed from its node")));
        }
    }
    // Later requests for a new `docker exec` command can arrive on another manager, which finds this node by the
    // container ID in the command's ID. The ID of a command in a process task already contains the task ID instead.
    let needs_container = found.process.is_none()
        && (call.connection.scope == SocketScope::Cluster || !call.caller.is_local_user());
    let creates_exec = creates_exec(&call);
    call.target.raw = found.uri;
    let response = respond_on_this_node(context, call).await?;
    if needs_container && creates_exec && response.status() == StatusCode::CREATED {
        return add_container_to_id(response, &found.container).await;
    }
    Ok(response)
}

/// Responds to a request for a container or a process task of this node. The path in `call.target.raw` must already
/// contain the ID that this node uses.
async fn respond_on_this_node(context: &ApiContext, call: ApiCall) -> ApiResult {
    if let Some(server) = context.host.process_tasks() {
        let uri = call.target.raw.parse().map_err(|_| ApiError::invalid("invalid path"))?;
        let target = RequestTarget::parse(&uri)?;
        if let Some(task) = server.find(&target.segments) {
            let request = with_uri(call.request, &target.raw)?;
            return server.answer(ProcessCall { task, target, request, connection: call.connection }).await;
        }
    }
    context.engine.forward(&call.target, call.request, call.connection).await
}

/// Returns `true` if the request creates a command that runs in a container (`docker exec`).
fn creates_exec(call: &ApiCall) -> bool {
    call.method() == Method::POST
        && matches!(call.target.segments.as_slice(), [_, _, action] if action == "exec")
}

async fn forward_to_node(
    context: &ApiContext,
    control: &dyn ClusterControl,
    found: TaskContainerRequest,
    call: ApiCall,
) -> ApiResult {
    let creates_exec = creates_exec(&call);
    let name = found.node.hostname_or_id();
    if found.node.status.state == NodeState::Down {
        return Err(ApiError::unavailable(format!(
            "node {name} is down, so its containers are not available. `docker service ps` shows where tasks run now"
        )));
    }
    // Send the client's API version. The other node lowers it if its Docker Engine is older.
    let version = call.target.version.map(|version| format!("/v{version}")).unwrap_or_default();
    let request = with_uri(call.request, &(version + &found.uri))?;
    let opened = timeout(ENGINE_STREAM_OPEN_WAIT, control.open_engine(found.node.id)).await;
    let stream = opened.unwrap_or(Err(OpenStreamError::Timeout)).map_err(|reason| {
        ApiError::unavailable(format!("cannot connect to node {name}, which runs the container: {reason}"))
    })?;
    let failed = |error: hyper::Error| {
        let reason = format!("connection to node {name} failed: {}", Report(&error));
        ApiError::new(StatusCode::BAD_GATEWAY, reason)
    };
    let sender =
        start_http(tokio::io::join(stream.recv, stream.send), &context.tasks).await.map_err(failed)?;
    let response = exchange(sender, request, call.connection, &context.tasks).await.map_err(failed)?;
    // The ID of a command in a process task already contains the task ID, so only the ID of a command in a container
    // must be extended.
    if creates_exec && found.process.is_none() && response.status() == StatusCode::CREATED {
        return add_container_to_id(response, &found.container).await;
    }
    Ok(response)
}

/// Adds the ID of the container to the ID of a new command in the response, so that later requests for the command can
/// be forwarded to the same node.
async fn add_container_to_id(response: Response<HttpBody>, container: &str) -> ApiResult {
    let (mut head, mut body) = response.into_parts();
    let unreadable = |reason: String| {
        ApiError::new(StatusCode::BAD_GATEWAY, format!("cannot read the ID of the new command: {reason}"))
    };
    let mut document = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| unreadable(error.to_string()))?;
        document.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        if document.len() > ENGINE_DOCUMENT_BYTES_MAX {
            return Err(unreadable("the response is too large".into()));
        }
    }
    let mut created: Value =
        serde_json::from_slice(&document).map_err(|error| unreadable(error.to_string()))?;
    if let Some(Value::String(id)) = created.get_mut("Id") {
        *id = join_exec_id(id, container);
    }
    head.headers.remove(CONTENT_LENGTH);
    Ok(Response::from_parts(head, full_body(created.to_string())))
}
