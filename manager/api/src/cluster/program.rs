//! Endpoint `/swarm/x/nodes/{id}/program`: shows, uploads and switches the program of a node (`swarm upgrade`).
//!
//! A POST request uploads a release file. With `?switch=VERSION`, it restarts the node with this version instead. The node
//! decides which programs it accepts (`engine::program`). The manager only protects the quorum.

use control::maintenance::safety::{MaintenanceView, NodeObstacle};
use hyper::Method;
use model::error_chain::Report;
use model::limits::ENGINE_STREAM_OPEN_WAIT;
use model::object::{Node, NodeId};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use store::Tables;
use tokio::time::timeout;
use transport::OpenStreamError;

use crate::context::{ApiCall, ApiContext};
use crate::engine::exchange::{exchange, start_http, with_uri};
use crate::engine::program::{PROGRAM_PATH, UPLOAD_TIME_MAX};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::response::ApiResult;
use crate::lookup;

pub(crate) async fn forward(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    let node = lookup::node(&control.local_tables(), &call.name)?;
    let version = utf8_percent_encode(call.query().get("switch"), NON_ALPHANUMERIC).to_string();
    if call.method() == Method::POST && !version.is_empty() {
        check_restart(&*control, &control.read().await?, &node)?;
    }
    let failed = |reason: String| {
        ApiError::unavailable(format!("cannot reach node {}: {reason}", node.hostname_or_id()))
    };
    let opened = timeout(ENGINE_STREAM_OPEN_WAIT, control.open_engine(node.id)).await;
    let stream =
        opened.unwrap_or(Err(OpenStreamError::Timeout)).map_err(|error| failed(error.to_string()))?;
    let request = with_uri(call.request, &format!("/{}?switch={version}", PROGRAM_PATH.join("/")))?;
    let sending = async {
        let sender = start_http(tokio::io::join(stream.recv, stream.send), &context.tasks).await?;
        exchange(sender, request, call.connection, &context.tasks).await
    };
    let response = timeout(UPLOAD_TIME_MAX, sending).await.map_err(|_| failed("timed out".into()))?;
    response.map_err(|error| failed(Report(&error).to_string()))
}

fn check_restart(control: &dyn ClusterControl, tables: &Tables, node: &Node) -> Result<(), ApiError> {
    let raft = control.raft_status();
    let is_voting = |manager: NodeId| control.reachable(manager) && raft.has_voter(&manager.to_string());
    let view = MaintenanceView { tables, now: control.now(), is_voting: &is_voting };
    view.check_daemon_restart(node).map_err(|obstacle| {
        let advice = if obstacle == NodeObstacle::Maintenance {
            "Try again afterwards"
        } else {
            "Start that manager, or demote it"
        };
        ApiError::conflict(format!(
            "cannot restart {} {} while {obstacle}. {advice}",
            node.role,
            node.hostname_or_id()
        ))
    })
}
