//! Resumes the membership of this node after a restart, and waits for its address if the machine does not have it yet.

use std::time::Duration;

use api::NodeFailure;
use model::limits::RECOVERY_GRACE;
use tracing::{info, warn};
use transport::identity_file::StoredIdentity;

use super::{NodeHost, NodePhase, phase_after_error};
use crate::address::{self, NodeAddresses};
use crate::state::NodeFile;

const ADDRESS_CHECK_PERIOD: Duration = Duration::from_secs(1);

impl NodeHost {
    /// Returns the next phase, which the caller must set before it releases `operation_lock`. The wait for an address
    /// continues in the background, so that it blocks neither the daemon nor other operations.
    pub(super) async fn resume_membership(&self, file: NodeFile, stored: StoredIdentity) -> NodePhase {
        match address::choose_for_restart(&file.addresses(), &address::machine_interfaces()) {
            Ok(addresses) => self.restart(addresses, file, stored).await,
            Err(missing) => {
                warn!(reason = %missing, "address of this node is missing");
                let reason = NodeFailure::Other(missing.to_string());
                let wait = self.clone().wait_for_address(reason.clone(), file, stored);
                self.shared.setup.tasks.spawn_until_stopped(wait);
                NodePhase::Broken(reason)
            }
        }
    }

    /// Starts the node when its addresses exist. Ends if another operation, such as `leave`, has changed the phase.
    async fn wait_for_address(self, mut reason: NodeFailure, file: NodeFile, stored: StoredIdentity) {
        loop {
            tokio::time::sleep(ADDRESS_CHECK_PERIOD).await;
            let _turn = self.shared.operation_lock.lock().await;
            if !matches!(self.phase(), NodePhase::Broken(current) if current == reason) {
                return;
            }
            match address::choose_for_restart(&file.addresses(), &address::machine_interfaces()) {
                Ok(addresses) => {
                    info!(addr = %addresses.advertise, "address of this node is available");
                    let phase = self.restart(addresses, file, stored).await;
                    self.set_phase(phase);
                    return;
                }
                Err(missing) => {
                    reason = NodeFailure::Other(missing.to_string());
                    self.set_phase(NodePhase::Broken(reason.clone()));
                }
            }
        }
    }

    async fn restart(
        &self,
        addresses: NodeAddresses,
        mut file: NodeFile,
        stored: StoredIdentity,
    ) -> NodePhase {
        self.set_phase(NodePhase::Pending(Some(stored.identity.role)));
        let now = self.shared.setup.clock.now();
        let until = stored.identity.not_after;
        if now > until.plus(RECOVERY_GRACE) {
            return phase_after_error(&NodeFailure::CertificatesExpired.into());
        }
        if stored.identity.is_expired(now) {
            warn!(%until, "certificate has expired, requesting a new one with the key of the expired one");
        }
        if addresses.advertise != file.advertise {
            info!(before = %file.advertise, now = %addresses.advertise, "address of this node changed");
        }
        file.set_addresses(addresses);
        match self.start(file, stored).await {
            Ok(running) => NodePhase::Running(running),
            Err(error) => phase_after_error(&error),
        }
    }
}
