//! Access to the cluster from workers. An admin permits it for each node with the label `swarm.access`, which gives the
//! users of the node's local socket a role.
//!
//! The worker forwards their requests to a manager (`server::nodes`), on a stream for each request, with the IDs of the
//! user for the audit log. The manager reads the role from its own store, so a compromised worker cannot get more
//! access than the admin has permitted. A manager never forwards such a request to another manager, so requests cannot
//! circulate.
//!
//! The requests of tasks take the same way. The manager checks that a task of the worker has the role.

use std::sync::Arc;
use std::time::Duration;

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, StatusCode};
use model::error_chain::Report;
use model::object::NodeRole;
use model::object::task_socket::TaskGrant;
use tokio::time::timeout;

use crate::access::caller::{ApiCaller, CallerIdentity, ReportedUser};
use crate::context::{ApiCall, ApiContext};
use crate::engine::exchange::{exchange, start_http};
use crate::http::body::HttpBody;
use crate::http::connection::{ApiClientConnection, SocketScope};
use crate::http::error::ApiError;
use crate::http::response::ApiResult;
use crate::responder::mark::{mark_cluster_view, unmark_cluster_view};

/// How long a worker tries to open a stream to a manager for an API request of a local user.
const NODE_API_OPEN_WAIT: Duration = Duration::from_secs(5);

/// Header with the IDs of the local user, group and process: `1000,1000,4711`. An unknown ID is empty.
const USER_HEADER: HeaderName = HeaderName::from_static("swarm-user");
/// Header with the task and the role of the socket on which a task has sent the request.
const TASK_HEADER: HeaderName = HeaderName::from_static("swarm-task-grant");

/// Returns `true` if this node is a worker, and the caller is one of its tasks, or one of its users while they have access
/// to the cluster.
pub(crate) fn has_access(context: &ApiContext, caller: &ApiCaller) -> bool {
    context.host.manager().is_none()
        && !caller.is_on_other_node()
        && (caller.is_task() || caller.is_local_user() && context.host.cluster_access().is_some())
        && context.host.status().role == Some(NodeRole::Worker)
}

/// Forwards a request to a manager, and returns its response. An upgraded connection (`docker exec -it`) becomes a
/// tunnel.
pub(crate) async fn forward_to_manager(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let failed = |reason: String| {
        ApiError::new(StatusCode::BAD_GATEWAY, format!("cannot forward the request to a manager: {reason}"))
    };
    let opened = timeout(NODE_API_OPEN_WAIT, context.host.open_api()).await;
    let opened = opened.map_err(|_| failed("no manager responded in time".into()))?;
    let stream = opened.map_err(|error| failed(error.to_string()))?;
    let headers = call.request.headers_mut();
    headers.insert(USER_HEADER, user_header(&call.caller.who));
    if let CallerIdentity::Task { grant, .. } = call.caller.who {
        headers.insert(TASK_HEADER, HeaderValue::from_str(&grant.to_string()).expect("an ID and a role"));
    }
    if call.connection.scope == SocketScope::Cluster {
        mark_cluster_view(headers);
    }
    let failed = |error: hyper::Error| failed(Report(&error).to_string());
    let sender =
        start_http(tokio::io::join(stream.recv, stream.send), &context.tasks).await.map_err(failed)?;
    exchange(sender, call.request, call.connection, &context.tasks).await.map_err(failed)
}

/// Removes the headers that describe the user and the socket of a forwarded request. If another node has sent the
/// request, applies the headers to the caller and the connection. Otherwise, ignores them, so that clients cannot use
/// them to get more access.
pub(crate) fn apply_headers(
    request: &mut Request<HttpBody>,
    connection: &mut ApiClientConnection,
    caller: Arc<ApiCaller>,
) -> Arc<ApiCaller> {
    let is_cluster_view = unmark_cluster_view(request.headers_mut());
    let user = take_user(request.headers_mut());
    let grant = request.headers_mut().remove(TASK_HEADER);
    let grant = grant.and_then(|grant| TaskGrant::parse(grant.to_str().ok()?));
    let CallerIdentity::NodeUser { node, role, .. } = caller.who else { return caller };
    if is_cluster_view {
        connection.scope = SocketScope::Cluster;
    }
    let who = match grant {
        Some(grant) => CallerIdentity::Task { grant, node: Some(node) },
        None => CallerIdentity::NodeUser { node, role, user },
    };
    Arc::new(ApiCaller { from: caller.from.clone(), who })
}

fn user_header(who: &CallerIdentity) -> HeaderValue {
    let CallerIdentity::User { uid, gid, pid } = who else { return HeaderValue::from_static("") };
    let text = |id: Option<String>| id.unwrap_or_default();
    let ids = [uid.map(|id| id.to_string()), gid.map(|id| id.to_string()), pid.map(|id| id.to_string())];
    HeaderValue::from_str(&ids.map(text).join(",")).expect("digits and commas")
}

fn take_user(headers: &mut HeaderMap) -> ReportedUser {
    let header = headers.remove(USER_HEADER);
    let mut ids = header.as_ref().and_then(|ids| ids.to_str().ok()).unwrap_or_default().split(',');
    ReportedUser {
        uid: ids.next().and_then(|id| id.parse().ok()),
        gid: ids.next().and_then(|id| id.parse().ok()),
        pid: ids.next().and_then(|id| id.parse().ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_the_user_are_transferred() {
        let user = |uid, gid, pid| CallerIdentity::User { uid, gid, pid };
        #[rustfmt::skip]
        let cases = [ // caller, header
            (user(Some(1000), Some(100), Some(4711)), "1000,100,4711"),
            (user(Some(0), None, Some(1)),            "0,,1"),
            (user(None, None, None),                  ",,"),
        ];
        for (who, text) in cases {
            let header = user_header(&who);
            assert_eq!(header, text);
            let mut headers = HeaderMap::from_iter([(USER_HEADER, header)]);
            let ReportedUser { uid, gid, pid } = take_user(&mut headers);
            assert_eq!(CallerIdentity::User { uid, gid, pid }, who);
            assert!(headers.is_empty());
        }
        for invalid in ["", "root", "-1,x", "99999999999,,,,"] {
            let mut headers = HeaderMap::from_iter([(USER_HEADER, HeaderValue::from_static(invalid))]);
            assert_eq!(take_user(&mut headers), ReportedUser::default(), "{invalid}");
        }
    }
}
