//! `swarm init` ends when clients of the API see the new node as ready.

use api::ApiError;
use model::limits::JOIN_WAIT;
use model::object::{Node, NodeState};

use super::NodeHost;

impl NodeHost {
    /// Waits until the store of the manager on this node shows the node as ready and with its host name.
    ///
    /// The node reports both in its first session, shortly after the cluster was created.
    pub(super) async fn wait_until_ready(&self) -> Result<(), ApiError> {
        let Some(running) = self.running() else { return Ok(()) };
        let Some(manager) = running.manager() else { return Ok(()) };
        let is_ready = |node: &Node| node.status.state == NodeState::Ready && node.description.is_some();
        let ready = manager
            .store()
            .wait_until(|tables| tables.nodes.get(running.node).is_some_and(|node| is_ready(node)));
        tokio::time::timeout(JOIN_WAIT, ready).await.map_err(|_| ApiError::join_timeout())
    }
}
