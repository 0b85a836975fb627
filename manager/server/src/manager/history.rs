//! Records the week's history on the leader, copies it between the managers, and keeps it in an encrypted file.
//!
//! No failure here stops the manager. Not here: the content of the history (`control::history`).

use std::collections::BTreeMap;
use std::time::Duration;

use api::ClusterControl;
use control::history::{HistoryCursor, HistorySample};
use futures_util::future::join_all;
use model::object::NodeId;
use model::time::Timestamp;
use model::wire::codec;
use serde_bytes::ByteBuf;
use system::disk;
use tokio::task::spawn_blocking;
use tokio::time::MissedTickBehavior;
use tracing::warn;

use super::ManagerHandle;

/// Interval between two samples of the leader, and between two requests to each other manager.
const SAMPLE_PERIOD: Duration = Duration::from_secs(20);
/// If all managers crash at once, they lose at most this much of the history.
const SAVE_PERIOD: Duration = Duration::from_secs(600);
/// Each request repeats this period, because the clocks of the managers differ.
const OVERLAP: Duration = Duration::from_secs(120);
/// Interval between two requests for the whole history, which close the gaps that wrong clocks can cause.
const FULL_COPY_PERIOD: Duration = Duration::from_secs(6 * 3_600);
const FILE_KIND: &str = "history";
const FILE_FORMAT: u32 = 1;
/// Sufficient for the maximum number of services and nodes in the history.
const FILE_BYTES_MAX: usize = 128 << 20;

impl ManagerHandle {
    pub(super) async fn keep_history(self) {
        tokio::select! {
            () = self.update_history() => {}
            () = self.tasks.stopping() => {}
        }
        self.save_history().await;
    }

    async fn update_history(&self) {
        let clock = &self.forward.clock;
        let mut timer = tokio::time::interval(SAMPLE_PERIOD);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        timer.tick().await;
        let mut copied_until = BTreeMap::new();
        let mut since = self.now();
        let mut saved_at = clock.monotonic();
        let mut fully_copied_at = saved_at;
        loop {
            timer.tick().await;
            let now = self.now();
            if self.leader() == Some(self.forward.me) {
                let manager = self.clone();
                let _ = spawn_blocking(move || manager.record_history(since, now)).await;
            }
            since = now;
            if clock.monotonic().since(fully_copied_at) >= FULL_COPY_PERIOD {
                fully_copied_at = clock.monotonic();
                copied_until.clear();
            }
            self.copy_histories(&mut copied_until).await;
            // The local tables of a manager that has just started can lack objects that exist.
            let has_removed_objects = self.forward.history().has_removed_objects(&self.local_tables());
            if has_removed_objects && let Ok(tables) = self.read().await {
                self.forward.history().forget_removed_objects(&tables);
            }
            if clock.monotonic().since(saved_at) >= SAVE_PERIOD {
                saved_at = clock.monotonic();
                self.save_history().await;
            }
        }
    }

    fn record_history(&self, since: Timestamp, now: Timestamp) {
        let load = self.forward.load.take_unrecorded(self.forward.clock.monotonic());
        let tables = &self.local_tables();
        let problems = &self.problems();
        let seconds = SAMPLE_PERIOD.as_secs();
        self.forward.history().record(HistorySample { tables, load, problems, since, now, seconds });
    }

    /// Merges the new values of all other managers. The leader also does this, because it may have been down.
    async fn copy_histories(&self, copied_until: &mut BTreeMap<NodeId, Timestamp>) {
        let until = Timestamp(self.now().0.saturating_sub(OVERLAP.as_nanos() as u64));
        let mut others: Vec<NodeId> = self.local_tables().managers().map(|node| node.id).collect();
        others.retain(|node| *node != self.forward.me && self.reachable(*node));
        let copies = others
            .into_iter()
            .map(|node| self.copy_history(node, copied_until.get(&node).copied().unwrap_or_default()));
        let copied = join_all(copies).await;
        copied_until.extend(copied.into_iter().flatten().map(|node| (node, until)));
    }

    /// Returns `node` if all its pages have arrived.
    async fn copy_history(&self, node: NodeId, since: Timestamp) -> Option<NodeId> {
        let peer = self.gossip.member(node)?.id.peer();
        let mut next = Some(HistoryCursor { since, after: None });
        while let Some(cursor) = next {
            let page = self.forward.history_of(peer, cursor).await?;
            next = page.next;
            self.forward.history().merge(page);
        }
        Some(node)
    }

    pub(super) async fn load_history(&self) {
        let manager = self.clone();
        if let Ok(Err(error)) = spawn_blocking(move || manager.read_history_file()).await {
            warn!(error = format!("{error:#}"), "ignored the stored history of the load");
        }
    }

    pub(super) async fn save_history(&self) {
        let manager = self.clone();
        if let Ok(Err(error)) = spawn_blocking(move || manager.write_history_file()).await {
            warn!(error = format!("{error:#}"), "cannot store the history of the load");
        }
    }

    fn read_history_file(&self) -> anyhow::Result<()> {
        let file = self.history_file.lock().expect("no holder panics");
        let Some((FILE_FORMAT, bytes)) = disk::load_up_to(&file, FILE_KIND, FILE_BYTES_MAX)? else {
            return Ok(());
        };
        for page in codec::decode::<Vec<ByteBuf>>(&bytes)? {
            let page = codec::decode(&self.forward.raft.decrypt_history(&page)?)?;
            self.forward.history().merge(page);
        }
        Ok(())
    }

    fn write_history_file(&self) -> anyhow::Result<()> {
        let file = self.history_file.lock().expect("no holder panics");
        let encrypt = |page| ByteBuf::from(self.forward.raft.encrypt_history(&codec::encode(&page)));
        let pages: Vec<ByteBuf> = self.forward.history().pages().map(encrypt).collect();
        if !pages.is_empty() {
            let bytes = codec::encode(&pages);
            drop(pages);
            disk::save(&file, FILE_KIND, FILE_FORMAT, &bytes)?;
        }
        Ok(())
    }
}
