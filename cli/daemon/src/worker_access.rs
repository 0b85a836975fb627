//! Opens streams on which managers handle API requests of this node's users. An admin permits this with the node label
//! `swarm.access`.

use std::sync::Arc;

use model::object::AccessRole;
use transport::{OpenStreamError, StreamKind, TransportStream};

use super::running::RunningNode;

/// Returns the role that an admin has given the users of this node's local socket, as last reported by the leader.
/// Returns `None` if these users have no access to the cluster.
pub fn role(running: &RunningNode) -> Option<AccessRole> {
    running.session.borrow().membership.as_ref()?.access
}

/// Opens a stream for API requests to the leader, which has the newest state, or to another manager if the leader
/// cannot be reached. Returns the reason if no manager can be reached.
pub async fn open_api(running: &Arc<RunningNode>) -> Result<TransportStream, OpenStreamError> {
    let open = running.opener();
    let leader = running.session.borrow().leader;
    let mut managers = running.managers();
    managers.sort_by_key(|manager| Some(manager.node) != leader);
    let mut reason = OpenStreamError::NoManager;
    for manager in managers {
        match open(manager, StreamKind::Api).await {
            Ok(stream) => return Ok(stream),
            Err(error) => reason = error.into(),
        }
    }
    Err(reason)
}
