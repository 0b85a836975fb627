//! Leaves the cluster: gives up the manager role, stops the tasks and deletes the node's files.

use std::sync::Arc;
use std::time::Duration;

use agent::runtime::docker::LeftoverScope;
use api::{ClusterControl, NodeFailure};
use model::limits::LEAVE_TASKS_WAIT;
use model::object::{NodeRole, NodeSpec};
use model::wire::session::GoodbyeReason;
use store::{ObjectWrite, ProposedChange};
use tracing::warn;

use super::super::leftovers;
use super::super::running::{RunningNode, remove_folder};
use super::super::state::NodeFile;
use super::{NodeHost, NodePhase};

/// How long a manager that leaves the cluster waits until the other managers have removed it from the Raft group.
const LEAVE_WAIT: Duration = Duration::from_secs(8);

impl NodeHost {
    /// Demotes this manager and waits until it has left the Raft group, so that the remaining managers do not count it
    /// for their quorum. Does nothing if there is no other manager.
    pub(super) async fn resign(&self, running: &Arc<RunningNode>) {
        let Some(manager) = running.manager() else { return };
        let resign = async {
            let tables = manager.read().await.map_err(|error| error.to_string())?;
            let others =
                tables.nodes.iter().filter(|node| node.manager.is_some() && node.id != running.node).count();
            let Some(node) = tables.nodes.get(running.node).filter(|_| others > 0) else { return Ok(()) };
            let mut node = node.as_ref().clone();
            node.set_spec(NodeSpec { role: NodeRole::Worker, ..node.spec.clone() });
            manager
                .propose(vec![ProposedChange::Node(ObjectWrite::update(node))])
                .await
                .map_err(|error| error.to_string())?;
            let mut demoted = running.watch_manager();
            let _ = demoted.wait_for(Option::is_none).await;
            Ok::<(), String>(())
        };
        match tokio::time::timeout(LEAVE_WAIT, resign).await {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => warn!(reason, "could not leave the Raft group"),
            Err(_) => warn!("timed out while leaving the Raft group"),
        }
    }

    pub(super) async fn stop_and_delete_files(&self) -> anyhow::Result<()> {
        match self.phase() {
            NodePhase::Running(running) => {
                self.set_phase(NodePhase::Pending(None));
                running.agent.leave().await;
                running.stop(GoodbyeReason::Leaves).await;
                agent::mesh::remove_process_rules(running.node).await;
            }
            // Tasks from before the start of this daemon may still be running. Removes their containers directly,
            // because a locked or broken node has no agent that could do this.
            NodePhase::Locked(_) | NodePhase::Broken(_) => self.remove_leftovers().await,
            NodePhase::Inactive | NodePhase::Pending(_) => {}
        }
        let cleared = self.clear_disk();
        self.set_phase(match &cleared {
            Ok(()) => NodePhase::Inactive,
            Err(error) => NodePhase::Broken(NodeFailure::Other(format!("{error:#}"))),
        });
        cleared
    }

    async fn remove_leftovers(&self) {
        let setup = &self.shared.setup;
        let Some(node) = setup.folder.node() else { return };
        let socket = setup.describer.engine.as_ref().map(|engine| engine.socket());
        let removed =
            tokio::time::timeout(LEAVE_TASKS_WAIT, leftovers::remove(node, socket, LeftoverScope::Tasks));
        match removed.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!(node.id = %node, %error, "could not remove containers of this node"),
            Err(_) => warn!(node.id = %node, "timed out while removing containers of this node"),
        }
    }

    /// Deletes the node's files after a failed `init`, `join` or `restore`, and returns the node to the phase
    /// `Inactive`.
    pub(super) fn delete_partial_state(&self) {
        self.set_phase(match self.clear_disk() {
            Ok(()) => NodePhase::Inactive,
            Err(error) => NodePhase::Broken(NodeFailure::Other(format!("{error:#}"))),
        });
    }

    /// Deletes the files of this node. Marks the node file first, so that the next start completes the deletion if the
    /// daemon is interrupted.
    pub(super) fn clear_disk(&self) -> anyhow::Result<()> {
        let folder = &self.shared.setup.folder;
        // A damaged node file cannot be marked. If the daemon is interrupted in this case, the next start fails until
        // the user runs `swarm leave` again.
        if let Ok(Some(mut file)) = NodeFile::load(folder) {
            file.delete_at_start = true;
            file.save(folder)?;
        }
        traffic::process::end(folder.path());
        remove_folder(folder.raft_folder())?;
        folder.blob_folder().remove_all()?;
        remove_folder(folder.tasks_folder())?;
        remove_folder(folder.processes_folder())?;
        self.shared.setup.files.close();
        system::disk::remove(&folder.identity_file())?;
        system::disk::remove(&folder.node_file())?;
        Ok(system::disk::sync_dir(folder.path())?)
    }
}
