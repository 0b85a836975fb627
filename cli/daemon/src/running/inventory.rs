//! Keeps the list of this node's volumes in its description up to date. Users can delete volumes at any time.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::RunningNode;

const INVENTORY_PERIOD: Duration = Duration::from_secs(10);
/// How long the start of the node waits for the first list.
const FIRST_INVENTORY_WAIT: Duration = Duration::from_secs(2);

impl RunningNode {
    /// Lists the volumes once, because managers decide with the first description where data is newest. Then continues in
    /// the background.
    pub(super) async fn start_inventory(self: &Arc<Self>) {
        let Some(volumes) = self.volumes.clone() else { return };
        if self.setup.describer.engine_problem().is_none()
            && let Ok(Some(inventory)) = timeout(FIRST_INVENTORY_WAIT, volumes.inventory()).await
        {
            self.inventory.send_replace(inventory);
        }
        let running = Arc::downgrade(self);
        self.tasks.spawn_until_stopped(async move {
            loop {
                // Wake up early if a volume changes, because the managers place new tasks according to
                // this node's list of volumes.
                let _ = timeout(INVENTORY_PERIOD, volumes.inventory_changes.notified()).await;
                let Some(inventory) = volumes.inventory().await else { continue };
                let Some(running) = running.upgrade() else { return };
                running.storage.tick.notify_one();
                if running.inventory.send_replace(inventory.clone()) != inventory {
                    running.describe();
                }
            }
        });
    }
}
