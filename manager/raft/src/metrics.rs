//! Counters of this Raft member, which the manager exports.

use model::metrics::{Counter, DurationHistogram};

/// Time until a proposal was committed and applied. Only the leader measures it.
pub static PROPOSALS: DurationHistogram = DurationHistogram::new();
pub static PROPOSALS_FAILED: Counter = Counter::new();
pub static SNAPSHOTS: Counter = Counter::new();
pub static LOG_WRITTEN_BYTES: Counter = Counter::new();
