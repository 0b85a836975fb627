//! `swarm init --force-new-cluster`: builds a cluster with one manager from the state of this manager.

use api::{ApiError, InitOptions};
use model::error_chain::Report;
use model::object::NodeId;
use model::wire::session::GoodbyeReason;
use system::disk::DiskError;

use super::{NodeHost, NodePhase, check_data_path, choose, new_cluster, phase_after_error};
use crate::state::NodeFile;

impl NodeHost {
    pub(super) async fn force_new_cluster(&self, init: InitOptions) -> Result<NodeId, ApiError> {
        let refused = |text: &str| ApiError::unavailable(text);
        let folder = &self.shared.setup.folder;
        let mut file = match NodeFile::load(folder) {
            Ok(Some(file)) if file.raft_id.is_none() => {
                return Err(refused(
                    "--force-new-cluster needs the state of a manager, and this node is a worker",
                ));
            }
            Ok(Some(file)) => file,
            // Creates a new node file if the previous one is lost or damaged but Raft data exists. The command's
            // options determine the addresses of the node, because the previous ones were in the lost file.
            Ok(None) | Err(DiskError::Damaged { .. }) if raft::has_state(&folder.raft_folder()) => {
                NodeFile::new(choose(&init.listen_addr, &init.advertise_addr)?, init.spec.liveness)
            }
            Ok(None) | Err(DiskError::Damaged { .. }) => {
                return Err(refused(
                    "--force-new-cluster needs the state of a manager, and this node is not part of a swarm",
                ));
            }
            Err(error) => return Err(ApiError::internal(Report(&error).to_string())),
        };
        // Keeps the previous addresses, unless the user has specified a new advertised address. An invalid address must
        // be rejected before the running manager stops.
        if !init.advertise_addr.is_empty() {
            file.set_addresses(choose(&init.listen_addr, &init.advertise_addr)?);
        }
        check_data_path(&init.data_path_addr, &file.addresses())?;
        let stored = match self.phase() {
            NodePhase::Running(running) => {
                running.stop(GoodbyeReason::Stops).await;
                running.stored_identity()
            }
            _ => self.stored_on_disk()?,
        };
        self.set_phase(NodePhase::Pending(None));
        let rebuilt = async {
            let running = new_cluster::rebuild(&self.shared.setup, file, stored).await?;
            self.spawn_supervisors(&running);
            anyhow::Ok(running)
        };
        match rebuilt.await {
            Ok(running) => {
                let node = running.node;
                self.set_phase(NodePhase::Running(running));
                Ok(node)
            }
            Err(error) => {
                self.set_phase(phase_after_error(&error));
                Err(ApiError::internal(format!("{error:#}")))
            }
        }
    }
}
