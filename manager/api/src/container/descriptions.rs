//! Completes the engine's lists and descriptions of containers, so that they look as in Docker's Swarm mode.

use hyper::header::CONTENT_LENGTH;
use hyper::{Response, StatusCode};
use model::limits::CLUSTER_VIEW_DOCUMENT_BYTES_MAX;
use model::object::AccessRole;
use model::object::task_socket::DOCKER_SOCKETS;
use serde_json::Value;

use super::docker_socket::replace_source;
use super::shown_networks;
use crate::access::redact;
use crate::context::ApiContext;
use crate::http::body::{HttpBody, full_body, read_response_body};
use crate::http::error::ApiError;
use crate::http::response::ApiResult;

/// Returns `true` for the request of `docker container inspect`.
pub(crate) fn is_inspection(method: &str, path: &[String]) -> bool {
    method == "GET" && matches!(path, [collection, _, what] if collection == "containers" && what == "json")
}

/// Returns `true` if the response to the request describes containers.
pub(crate) fn is_description(method: &str, path: &[String]) -> bool {
    is_inspection(method, path) || method == "GET" && path == ["containers", "json"]
}

/// Shows the cluster networks and the original mounts of this node's containers, and hides what `role` must not see.
pub(crate) async fn complete(
    context: &ApiContext,
    role: AccessRole,
    response: Response<HttpBody>,
) -> ApiResult {
    let known = context.host.networked_containers();
    let socket = context.host.docker_socket();
    if known.is_empty() && socket.is_none() && role > AccessRole::Viewer {
        return Ok(response);
    }
    let complete = |container: &mut Value| {
        shown_networks::replace(&known, container);
        shown_networks::restore_nameservers(container);
        socket.as_ref().inspect(|socket| _ = replace_source(container, socket, DOCKER_SOCKETS[0]));
        redact::container(role, container);
    };
    edit(response, |document| match document {
        Value::Array(containers) => containers.iter_mut().for_each(complete),
        container => complete(container),
    })
    .await
}

/// Changes the JSON document in a successful response.
pub(crate) async fn edit(response: Response<HttpBody>, change: impl FnOnce(&mut Value)) -> ApiResult {
    if response.status() != StatusCode::OK {
        return Ok(response);
    }
    let unreadable = |reason: String| {
        ApiError::new(
            StatusCode::BAD_GATEWAY,
            format!("cannot read the response of the Docker Engine: {reason}"),
        )
    };
    let (mut head, body) = response.into_parts();
    let body = read_response_body(body, CLUSTER_VIEW_DOCUMENT_BYTES_MAX).await;
    let body = body.map_err(|error| unreadable(format!("{error:#}")))?;
    let mut document: Value = serde_json::from_slice(&body).map_err(|error| unreadable(error.to_string()))?;
    change(&mut document);
    head.headers.remove(CONTENT_LENGTH);
    Ok(Response::from_parts(head, full_body(document.to_string())))
}
