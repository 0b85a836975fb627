//! The requests for containers that operators may send: `exec`, `cp`, `attach` and queries, for the tasks of their stacks.
//!
//! An engine has root access to its node, so only the listed requests reach it, and only for a container in the sandbox.

use hyper::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use model::engine_api::exec::ExecCreateRequest;
use model::object::AccessRole;

use super::forward::forward_to_container;
use crate::access::sandbox::check_entry;
use crate::container_id::{is_container_id, split_exec_id};
use crate::context::{ApiCall, ApiContext};
use crate::http::body::full_body;
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::ApiResult;
use crate::responder::task_container::TaskContainerRequest;
use crate::worker_access::{forward_to_manager, has_access};

/// Returns `true` if operators may send this request for their own containers.
pub(crate) fn is_permitted(method: &str, path: &[String]) -> bool {
    let [collection, name, action] = path else { return false };
    match (method, collection.as_str(), action.as_str()) {
        ("GET", "containers", "json" | "logs" | "stats")
        | ("GET" | "HEAD" | "PUT", "containers", "archive")
        | ("POST", "containers", "exec" | "attach" | "resize" | "wait") => true,
        // Validate the exec ID, because it becomes part of the URL path of the request to the engine.
        ("GET", "exec", "json") | ("POST", "exec", "start" | "resize") => {
            split_exec_id(name).is_some_and(|(exec, _)| is_container_id(exec))
        }
        _ => false,
    }
}

/// Returns `true` if a permitted request only describes a container, without access to its files or processes.
pub(crate) fn is_query(path: &[String]) -> bool {
    path.last().is_some_and(|action| ["json", "logs", "stats"].contains(&action.as_str()))
}

/// Forwards a permitted request to the node of its task.
pub(crate) async fn forward(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    if has_access(context, &call.caller) {
        return forward_to_manager(context, call).await;
    }
    let control = context.control()?;
    let tables = control.local_tables();
    let missing = || ApiError::no_such_container(shortened(&call.target.segments[1]));
    let found = TaskContainerRequest::find(&tables, &call.target)?.ok_or_else(missing)?;
    let task = found.task(&tables).ok_or_else(missing)?;
    // A viewer only inspects the container, and gets no values of variables.
    if call.role() > AccessRole::Viewer {
        check_entry(call.role(), &tables, task)?;
    }
    if call.target.segments[2] == "exec" {
        let request: ExecCreateRequest = call.json(context).await?;
        if request.privileged {
            return Err(ApiError::needs_role("a privileged command needs the role admin"));
        }
        // Forward the checked request instead of the original JSON, in which the engine could find unchecked fields,
        // for example with another spelling.
        let body = serde_json::to_vec(&request).map_err(|error| ApiError::internal(error.to_string()))?;
        call.request.headers_mut().remove(TRANSFER_ENCODING);
        call.request.headers_mut().insert(CONTENT_LENGTH, body.len().into());
        *call.request.body_mut() = full_body(body);
    }
    forward_to_container(context, &*control, found, call).await
}
