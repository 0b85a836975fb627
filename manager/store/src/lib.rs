//! The replicated state of the cluster on this manager: tables of objects, their versions, and a change feed.
//!
//! Only Raft writes to the store, through `apply` and `restore`. All other modules read snapshots, which are cheap to
//! create.

pub mod addresses;
pub mod apply;
pub mod change;
pub mod feed;
pub mod format;
mod groups;
pub mod indexes;
pub mod kinds;
pub mod levels;
mod member;
pub mod ports;
mod primary;
pub mod privileged;
pub mod table;
pub mod tables;
#[cfg(test)]
pub mod testing;
mod time;

use std::sync::{Arc, RwLock};

use model::object::{FeatureLevel, Version};
use model::time::{Clock, Timestamp};

use self::format::FormatError;
use self::time::ClusterTime;
pub use change::{ObjectWrite, Proposal, RaftLeaderTerm, Rejection};
pub use feed::{Feed, FeedError, FeedResult};
pub use kinds::{AppliedChange, ProposedChange};
pub use member::MemberStatus;
pub use table::{Object, ObjectTable};
pub use tables::Tables;

/// Result of applying a proposal: the version at which all its changes were written, or the reason why none was.
pub type ApplyResult = Result<Version, Rejection>;

/// Handle to the replicated state. Clones refer to the same state.
#[derive(Clone, Default)]
pub struct ClusterStore {
    shared: Arc<StoreState>,
}

#[derive(Default)]
struct StoreState {
    tables: RwLock<Tables>,
    feed: Feed,
    time: ClusterTime,
}

impl ClusterStore {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the current state. Later changes do not affect the snapshot. The cost is a few reference counts,
    /// regardless of the size of the state.
    pub fn snapshot(&self) -> Tables {
        self.shared.tables.read().expect("no holder panics").clone()
    }

    /// Returns the time for writes and decisions, which is never earlier than a time in the store. `clock` is the clock of
    /// this manager.
    pub fn now(&self, clock: &dyn Clock) -> Timestamp {
        let newest = self.shared.tables.read().expect("no holder panics").newest;
        self.shared.time.now(clock.now(), clock.monotonic(), newest)
    }

    /// Returns the change feed, which reports objects as they change.
    pub fn feed(&self) -> &Feed {
        &self.shared.feed
    }

    /// Waits until the state meets `condition`.
    pub async fn wait_until(&self, condition: impl Fn(&Tables) -> bool) {
        loop {
            let tables = self.snapshot();
            if condition(&tables) {
                return;
            }
            // Wait for the version after the checked one. If it was applied during the check, this returns at once.
            self.feed().wait_for(Version(tables.version.0 + 1)).await;
        }
    }

    /// Decodes and applies the log entry at `index`. Only Raft calls this, in log order. After an error, a program with
    /// `level_max` must not apply further entries.
    pub fn apply_entry(
        &self,
        index: u64,
        entry: &[u8],
        level_max: FeatureLevel,
    ) -> Result<ApplyResult, FormatError> {
        let outcome = self.apply(index, format::decode_proposal(entry, level_max)?);
        // Check the level of the state instead of the level in the entry. A rejected attempt to raise the level stays in
        // the log, and must not stop older programs.
        self.shared.tables.read().expect("no holder panics").level().check_supported(level_max)?;
        Ok(outcome)
    }

    /// Applies a proposal as the log entry at `index`.
    pub fn apply(&self, index: u64, proposal: Proposal) -> ApplyResult {
        let mut tables = self.shared.tables.write().expect("no holder panics");
        let (outcome, changed) = apply::apply(&mut tables, Version(index), proposal);
        let newest = tables.newest;
        drop(tables);
        self.shared.feed.publish(Version(index), newest, changed);
        outcome
    }

    /// Records that the log entry at `index` contains no proposal, so that callers who wait for this index can
    /// continue.
    pub fn skip_entry(&self, index: u64) {
        self.shared.tables.write().expect("no holder panics").version = Version(index);
        self.shared.feed.advance_to(Version(index));
    }

    /// Replaces the whole state with a snapshot. Readers of the change feed must then read everything again.
    pub fn restore(&self, tables: Tables) {
        let version = tables.version;
        *self.shared.tables.write().expect("no holder panics") = tables;
        self.shared.feed.reset(version);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn wait_notices_a_write_directly_after_its_check() {
        let store = ClusterStore::default();
        let waiting = pin!(store.wait_until(|tables| {
            store.skip_entry(1);
            tables.version == Version(1)
        }));
        assert!(waiting.poll(&mut Context::from_waker(Waker::noop())).is_ready());
    }
}
