//! Reports to the supervisor of an upgrade whether this program works.

use std::time::Duration;

use api::ClusterControl;
use install::upgrade::{Installation, StartReport};
use model::object::NodeRole;
use tracing::warn;

use super::{NodeHost, NodePhase};

const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Number of consecutive checks in which the node must work. A program can crash when it applies its first assignments.
const GOOD_CHECKS_MIN: u32 = 6;

impl NodeHost {
    pub async fn report_to_supervisor(self, installation: Installation) {
        let mut good_checks = 0;
        while install::upgrade::is_supervised() {
            good_checks = if self.takes_part().await { good_checks + 1 } else { 0 };
            let report = match self.phase() {
                NodePhase::Locked(_) => StartReport::Locked,
                _ if good_checks >= GOOD_CHECKS_MIN => StartReport::Ready,
                _ => StartReport::Starting,
            };
            if let Err(error) = installation.report(report) {
                warn!(error = format!("{error:#}"), "could not report to the supervisor of the upgrade");
            }
            tokio::time::sleep(CHECK_PERIOD).await;
        }
    }

    /// Returns `true` if the node has a session with the leader. A manager must also have applied all committed changes.
    async fn takes_part(&self) -> bool {
        let Some(running) = self.running() else { return false };
        if running.session.borrow().leader.is_none() {
            return false;
        }
        match running.manager() {
            Some(manager) => manager.read().await.is_ok(),
            None => running.identity().role == NodeRole::Worker,
        }
    }
}
