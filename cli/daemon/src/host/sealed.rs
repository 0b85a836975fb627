//! Operations on encrypted data: unlocks this manager, and restores a backup of a cluster.

use api::{ApiError, RestoreOptions};
use model::error_chain::Report;
use model::identity::UnlockKey;
use model::object::NodeId;
use tracing::info;
use transport::identity_file::{self, IdentityFile, IdentityFileError, StoredIdentity};

use super::{LockedState, NodeHost, NodePhase, check_data_path, choose, port};
use crate::restore::restore;

impl NodeHost {
    pub(super) async fn unlock_with(&self, locked: &LockedState, key: &UnlockKey) -> Result<(), ApiError> {
        let stored = locked.identity.unlock(key).map_err(|error| {
            if error.is_wrong_key() {
                ApiError::wrong_unlock_key()
            } else {
                ApiError::internal(Report(&error).to_string())
            }
        })?;
        *self.shared.unlocked_by.lock().expect("no holder panics") = Some(key.clone());
        let phase = self.resume_membership(locked.file.clone(), stored).await;
        self.set_phase(phase.clone());
        match phase {
            NodePhase::Broken(reason) => Err(ApiError::internal(reason.to_string())),
            _ => {
                info!("this manager was unlocked");
                Ok(())
            }
        }
    }

    /// Returns the content of the identity file. If the file is encrypted, decrypts it with the unlock key that a user
    /// has entered since the daemon started.
    pub(super) fn stored_on_disk(&self) -> Result<StoredIdentity, ApiError> {
        let internal = |error: IdentityFileError| ApiError::internal(Report(&error).to_string());
        let path = self.shared.setup.folder.identity_file();
        match identity_file::load(&path).map_err(internal)? {
            None => Err(ApiError::internal(format!("{} is missing", path.display()))),
            Some(IdentityFile::Open(stored)) => Ok(stored),
            Some(IdentityFile::Locked(locked)) => {
                let key = self.shared.unlocked_by.lock().expect("no holder panics").clone();
                let key = key.ok_or_else(ApiError::locked)?;
                locked.unlock(&key).map_err(internal)
            }
        }
    }

    pub(super) async fn restore_backup(&self, backup: RestoreOptions) -> Result<NodeId, ApiError> {
        let addresses = choose(&backup.listen_addr, &backup.advertise_addr)?;
        check_data_path(&backup.data_path_addr, &addresses)?;
        port::check_free(addresses.listen).await?;
        self.set_phase(NodePhase::Pending(None));
        match restore(&self.shared.setup, backup, addresses).await {
            Ok(running) => {
                self.spawn_supervisors(&running);
                let node = running.node;
                self.set_phase(NodePhase::Running(running));
                Ok(node)
            }
            Err(error) => {
                self.delete_partial_state();
                Err(ApiError::internal(format!("{error:#}")))
            }
        }
    }
}
