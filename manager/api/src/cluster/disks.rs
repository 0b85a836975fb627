//! `GET /swarm/x/disks`: asks all nodes what uses their disk space.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use hyper::Method;
use model::engine_api::disk::NodeDiskUsage;
use model::foreign_text;
use model::limits::IMAGE_CALLS_MAX;
use model::object::{Node, NodeState};

use crate::context::{ApiCall, ApiContext};
use crate::engine::remote;
use crate::engine::storage::{DISK_PATH, DISK_USAGE_TIME_MAX};
use crate::host::ClusterControl;
use crate::http::response::{self, ApiResult};

/// How long to wait for a node's disk usage. Exceeds the node's own timeout, so that a node with a slow engine can
/// still send its other values.
const RESPONSE_WAIT: Duration = DISK_USAGE_TIME_MAX.saturating_add(Duration::from_secs(5));
/// Length to which the error of a node is cut.
const ERROR_CHARS_MAX: usize = 500;

pub(crate) async fn list(context: &ApiContext, _: ApiCall) -> ApiResult {
    let control = context.control()?;
    let tables = control.local_tables();
    let requests = Vec::from_iter(tables.nodes.iter().map(|node| usage_of(context, &*control, node).boxed()));
    let mut nodes: Vec<NodeDiskUsage> = stream::iter(requests).buffered(IMAGE_CALLS_MAX).collect().await;
    nodes.sort_by(|one, other| one.hostname.cmp(&other.hostname));
    response::json(&nodes)
}

async fn usage_of(context: &ApiContext, control: &dyn ClusterControl, node: &Node) -> NodeDiskUsage {
    let failed = |error: String| NodeDiskUsage { error, ..NodeDiskUsage::default() };
    let usage = if node.status.state == NodeState::Down {
        failed("the node is down".into())
    } else {
        let opening = control.open_engine(node.id);
        let path = format!("/{}", DISK_PATH.join("/"));
        let response = remote::call_within(RESPONSE_WAIT, opening, Method::GET, &path, &context.tasks).await;
        response.unwrap_or_else(|error| failed(error.to_string()))
    };
    let error = foreign_text::clean(&usage.error, ERROR_CHARS_MAX);
    NodeDiskUsage { hostname: node.hostname_or_id(), error, ..usage }
}
