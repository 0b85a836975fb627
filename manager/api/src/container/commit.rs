//! Endpoint `POST /commit` (`docker commit`): creates an image from a container.
//!
//! The Docker Engine stores the image on the node of the container. For a container on another node, the command would
//! succeed, but `docker images` would not list the image. The request is therefore rejected, and the error names the
//! node.

use model::object::NodeId;
use store::Tables;

use crate::container::forward::forward_to_engine;
use crate::context::{ApiCall, ApiContext};
use crate::http::error::ApiError;
use crate::http::request::{Query, RequestTarget, shortened};
use crate::http::response::ApiResult;
use crate::responder::task_container::TaskContainerRequest;

pub(crate) async fn commit(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let name = call.query().get("container").to_owned();
    let Some(control) = context.host.manager() else { return forward_to_engine(context, call).await };
    let tables = control.local_tables();
    let Some((node, container)) = find(context, &tables, &name)? else {
        return forward_to_engine(context, call).await;
    };
    if context.host.node() != Some(node) {
        let node = tables.nodes.get(node).map_or_else(|| node.to_string(), |node| node.hostname_or_id());
        return Err(ApiError::conflict(format!(
            "container {} is on node {node}, and only the engine there can create an image from it. Run `docker commit {} IMAGE` on {node}",
            shortened(&name),
            container.get(..12).unwrap_or(&container)
        )));
    }
    // Prepend the container ID to the query, because the engine does not know task names such as `web.1`. The engine
    // uses the first value of a repeated parameter.
    let (_, query) = call.target.raw.split_once('?').unwrap_or_default();
    call.target.raw = format!("/commit?container={container}&{query}");
    forward_to_engine(context, call).await
}

/// Returns the node and the complete ID of a container that belongs to a task, or that `cluster.sock` has listed.
fn find(context: &ApiContext, tables: &Tables, name: &str) -> Result<Option<(NodeId, String)>, ApiError> {
    let segments = ["containers", name].map(str::to_owned).into();
    let target = RequestTarget { version: None, segments, query: Query::default(), raw: String::new() };
    match TaskContainerRequest::find(tables, &target)? {
        Some(found) if found.process.is_some() => Err(ApiError::not_implemented(format!(
            "{} runs as a process, so no image can be created from it",
            shortened(name)
        ))),
        Some(found) => Ok(Some((found.node.id, found.container))),
        None => Ok(context.container_locations.find(name)),
    }
}
