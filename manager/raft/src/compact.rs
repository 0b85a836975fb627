//! Decides when to create a snapshot, and how many log entries to keep after it.
//!
//! This replaces the snapshot policy of openraft, which cannot change at run time.

use std::sync::Mutex;

use tokio::sync::Notify;
use tracing::warn;

use super::types::OpenRaft;

/// When the Raft log has grown by this size since the last snapshot, a new snapshot is due, even if the log has few new
/// entries. If the last snapshot is large, `SNAPSHOT_SMALL_BYTES` can delay the new one.
const LOG_BYTES_BETWEEN_SNAPSHOTS_MAX: u64 = 16 << 20;
/// Snapshots up to this size are replaced as soon as a new one is due. Writing a larger snapshot takes long, so it is
/// only replaced when the new entries in the Raft log have reached its size.
const SNAPSHOT_SMALL_BYTES: u64 = 1 << 20;

/// How often snapshots are created, and how many log entries are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPolicy {
    /// Number of log entries after which a new snapshot is due. Large entries cause an earlier snapshot, and a large
    /// state causes a later one.
    pub interval: u64,
    /// Number of log entries to keep although the newest snapshot contains them. A follower that lags behind by fewer
    /// entries receives these entries instead of the snapshot.
    pub log_entries_kept: u64,
}

pub struct Compaction {
    state: Mutex<CompactionState>,
    /// Notified when a snapshot is due, and when the policy has changed. `run` then creates a snapshot.
    due: Notify,
}

struct CompactionState {
    policy: SnapshotPolicy,
    /// Index of the last log entry in the newest snapshot, including a snapshot that is being created.
    covered: u64,
    /// Size of the log entries that were applied after `covered`, in bytes.
    log_bytes: u64,
    /// Size of the newest snapshot in bytes.
    snapshot_bytes: u64,
}

impl Compaction {
    pub fn new(policy: SnapshotPolicy) -> Self {
        Self {
            state: Mutex::new(CompactionState { policy, covered: 0, log_bytes: 0, snapshot_bytes: 0 }),
            due: Notify::new(),
        }
    }

    pub fn set_policy(&self, policy: SnapshotPolicy) {
        let before = std::mem::replace(&mut self.state.lock().expect("no holder panics").policy, policy);
        if before != policy {
            self.due.notify_one();
        }
    }

    /// Records that the entries up to `applied` have been applied, and that the new ones have a size of `bytes`.
    /// Triggers a snapshot if one is due.
    pub fn applied(&self, applied: u64, bytes: u64) {
        let mut state = self.state.lock().expect("no holder panics");
        state.log_bytes += bytes;
        if state.is_due(applied) {
            state.covered = applied;
            state.log_bytes = 0;
            self.due.notify_one();
        }
    }

    /// Records the size of a snapshot that this manager has created. After a large snapshot, the next one is due later.
    pub fn snapshot_created(&self, bytes: u64) {
        self.state.lock().expect("no holder panics").snapshot_bytes = bytes;
    }

    /// Records the size of a snapshot from another manager, which contains all entries up to `index`.
    pub fn snapshot_installed(&self, index: u64, bytes: u64) {
        let mut state = self.state.lock().expect("no holder panics");
        state.covered = state.covered.max(index);
        state.log_bytes = 0;
        state.snapshot_bytes = bytes;
    }

    pub fn snapshot_bytes(&self) -> u64 {
        self.state.lock().expect("no holder panics").snapshot_bytes
    }

    fn log_entries_kept(&self) -> u64 {
        self.state.lock().expect("no holder panics").policy.log_entries_kept
    }

    /// Creates a snapshot whenever `due` is notified, and purges old log entries after each snapshot. Runs until it is
    /// cancelled or openraft stops.
    pub async fn run(&self, raft: OpenRaft) {
        let mut snapshots = raft.watch_snapshot_progress();
        loop {
            tokio::select! {
                () = self.due.notified() => {
                    if let Err(error) = raft.trigger().snapshot().await {
                        warn!(%error, "cannot create a snapshot");
                        return;
                    }
                }
                covered = snapshots.next() => {
                    let Ok(covered) = covered else { return };
                    let up_to = covered.and_then(|last| last.index().checked_sub(self.log_entries_kept()));
                    if let Some(up_to) = up_to
                        && raft.trigger().purge_log(up_to).await.is_err()
                    {
                        return;
                    }
                }
            }
        }
    }
}

impl CompactionState {
    /// Returns `true` if a new snapshot is due after applying the entry `applied`.
    ///
    /// The cost of a snapshot grows with the total state, not with the changes. A large state is therefore only written
    /// again after many changes: the new log entries must reach the size of the last snapshot.
    fn is_due(&self, applied: u64) -> bool {
        let is_long = applied >= self.covered.saturating_add(self.policy.interval);
        let is_heavy = self.log_bytes > LOG_BYTES_BETWEEN_SNAPSHOTS_MAX;
        let is_small = self.snapshot_bytes <= SNAPSHOT_SMALL_BYTES;
        (is_long || is_heavy) && (is_small || self.log_bytes >= self.snapshot_bytes)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_a_changed_policy_triggers_a_snapshot() {
        let policy = SnapshotPolicy { interval: 100, log_entries_kept: 10 };
        let compaction = Compaction::new(policy);
        compaction.set_policy(policy);
        assert!(compaction.due.notified().now_or_never().is_none());
        compaction.set_policy(SnapshotPolicy { interval: 50, ..policy });
        assert!(compaction.due.notified().now_or_never().is_some());
    }

    #[test]
    fn snapshot_is_due_after_many_entries_or_large_changes() {
        const MIB: u64 = 1 << 20;
        let policy = SnapshotPolicy { interval: 100, log_entries_kept: 10 };
        #[rustfmt::skip]
        let cases = [
            // size of the last snapshot, size of new entries, number of new entries, is due
            (0,         0,        99,  false),
            (0,         0,        100, true),
            (MIB,       1_000,    100, true),
            (0,         17 * MIB, 3,   true),
            (300 * MIB, 1_000,    100, false),
            (300 * MIB, 299 * MIB, 100, false),
            (300 * MIB, 300 * MIB, 100, true),
            (300 * MIB, 300 * MIB, 3,  true),
        ];
        for (snapshot_bytes, log_bytes, entries, due) in cases {
            let state = CompactionState { policy, covered: 7, log_bytes, snapshot_bytes };
            assert_eq!(state.is_due(7 + entries), due, "{snapshot_bytes} {log_bytes} {entries}");
        }
    }
}
