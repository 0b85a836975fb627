//! Wakes the sessions of all nodes that a change affects. This runs in parallel to the control loop, so that a decision
//! reaches its node while the next decision is still being written.

use store::{ClusterStore, FeedError};

use super::{Sessions, affected, mesh};

/// For each change in the store, wakes the sessions of the nodes that the change affects. Runs while this manager is
/// the leader.
pub async fn wake_sessions(store: ClusterStore, sessions: Sessions) {
    let mut version = store.feed().applied_version();
    // The loop below only reads changes after `version`. Earlier changes can affect any node, so every session must
    // check everything once.
    sessions.recheck_everything();
    loop {
        match store.feed().wait_for_changes_after(version).await {
            Ok((changes, next)) => {
                version = next;
                let tables = store.snapshot();
                if changes.iter().any(|change| control::domains::is_affected(&tables, change)) {
                    sessions.recheck_routes();
                }
                let mut look = mesh::DirtyMesh::default();
                for change in &changes {
                    affected::for_each_affected_node(&tables, change, |node, part| {
                        sessions.mark_affected(node, part)
                    });
                    affected::mark_mesh_change(&mut look, &tables, change);
                }
                sessions.recheck_mesh(&look);
            }
            Err(FeedError::Behind { resume_at }) => {
                version = resume_at;
                sessions.recheck_everything();
            }
        }
    }
}
