//! Receives API requests of users of other nodes. Each stream contains one request, which the other node has forwarded:
//! see `worker_access`.
//!
//! The certificate identifies the node. The node's label `swarm.access` in the store determines the role of its users.
//! If an admin changes the label, open streams are closed immediately.

use std::sync::{Arc, Weak};

use model::limits::NODE_API_REQUESTS_MAX;
use store::AppliedChange;
use system::permits::PermitPool;
use system::shutdown::BackgroundTasks;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use transport::IncomingStream;

use crate::access::caller::{ApiCaller, CallerIdentity, ReportedUser, access_of_node};
use crate::http::connection::ApiClientConnection;
use crate::router::Router;
use crate::server::access_changes::watch_access;
use crate::server::connection;

/// Maximum number of API requests from the users of one other node that a manager handles at the same time.
const NODE_API_REQUESTS_PER_NODE_MAX: usize = 64;

/// Serves API requests that other nodes forward, one per stream, until the API stops.
pub(super) async fn serve(
    router: Arc<Router>,
    tasks: BackgroundTasks,
    mut streams: mpsc::Receiver<IncomingStream>,
) {
    let permits = PermitPool::new(NODE_API_REQUESTS_MAX, NODE_API_REQUESTS_PER_NODE_MAX);
    let changes = watch::Sender::new(0);
    tasks.spawn_until_stopped(watch_access(router.clone(), changes.clone(), |change| {
        matches!(change, AppliedChange::Node { .. })
    }));
    loop {
        let incoming = tokio::select! {
            () = tasks.stopping() => return,
            incoming = streams.recv() => incoming,
        };
        let Some(IncomingStream { from, addr, stream, .. }) = incoming else { return };
        let Some(node) = from.map(|from| from.node) else { continue };
        let Some(permit) = permits.try_acquire(&node) else {
            warn!(node.id = %node, "rejected API request of another node, too many are in progress");
            continue;
        };
        let control = router.context.host.manager();
        let role = control.and_then(|control| access_of_node(&control.local_tables(), node));
        let who = CallerIdentity::NodeUser { node, role, user: ReportedUser::default() };
        let caller = Arc::new(ApiCaller { from: addr.to_string(), who });
        let admitted = ApiClientConnection::new(Arc::new(permit));
        tasks.spawn_until_stopped(close_on_revocation(
            router.clone(),
            caller.clone(),
            Arc::downgrade(&admitted.permit),
            admitted.cut.clone(),
            changes.subscribe(),
        ));
        let stream = tokio::io::join(stream.recv, stream.send);
        tasks.spawn(connection(stream, router.clone(), admitted, caller, tasks.clone()));
    }
}

/// Closes the stream of a forwarded request if an admin revokes the API access of the sending node's users. Returns
/// after the stream has ended, which releases `permit`.
async fn close_on_revocation(
    router: Arc<Router>,
    caller: Arc<ApiCaller>,
    permit: Weak<dyn Send + Sync>,
    cut: CancellationToken,
    mut changes: watch::Receiver<u64>,
) {
    // If the caller has no access from the beginning, keep the stream open. The caller then receives an error response
    // to its request.
    if router.check(&caller).is_err() {
        return;
    }
    while changes.changed().await.is_ok() && permit.strong_count() > 0 {
        if let Err(error) = router.check(&caller) {
            info!(from = caller.from, reason = error.message, "closed API stream, the node lost its access");
            return cut.cancel();
        }
    }
}
