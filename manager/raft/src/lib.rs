//! Consensus between managers: wraps openraft in an API with plain types.
//!
//! - `handle`: starts, stops and reconfigures a member. `instance`: runs openraft from its start to its stop or
//!   restart.
//! - `beat`: switches the timers of openraft on and off.
//! - `propose`: writes and linearizable reads. `write_queue`: combines concurrent writes.
//! - `membership`: adds and removes members. `status`: reports the state.
//! - `folder`: the files on disk and their owner. `force`: starts a new group from one surviving manager. `restore`:
//!   starts a new group from a backup. `reserve`: disk space for the time when the disk is full.
//! - `log`, `log_writer`, `log_file`, `log_disk`: the Raft log.
//! - `snapshot`, `snapshot_file`, `compact`: snapshots, which replace the start of the log.
//! - `state_machine`: applies committed entries to the store. `seal`: encrypts everything on disk.
//! - `network`, `serve`, `message`: communication with other managers. `acknowledged`: detects members that lost data.
//!
//! No other crate uses openraft and redb. This crate contains no policy: the control loop decides which managers are
//! members, and when to transfer the leadership.

mod acknowledged;
mod beat;
mod compact;
mod failure;
mod folder;
mod force;
pub mod fuzz;
mod handle;
mod instance;
mod log;
mod log_disk;
mod log_file;
mod log_writer;
mod membership;
pub mod message;
pub mod metrics;
mod network;
mod propose;
mod reserve;
mod restore;
mod seal;
mod serve;
mod snapshot;
mod snapshot_file;
mod state_machine;
mod status;
#[cfg(test)]
mod tests;
mod timing;
mod types;
mod write_queue;

pub use compact::SnapshotPolicy;
pub use failure::StopReason;
pub use folder::{has_state, wipe};
pub use force::{ForceError, NewRaftGroup, force_new_cluster};
pub use handle::{RaftHandle, RaftSettings, RaftStartError, ResealError};
pub use log_file::LogMetadata;
pub use membership::MembershipError;
pub use network::AddressResolver;
pub use propose::{ProposeError, ReadIndexError};
pub use reserve::{free_disk_bytes, release_disk_space, reserve_disk_space};
pub use restore::{FirstManager, fresh_raft_id, restore};
pub use status::{Leadership, RaftGroupStatus, RaftRole};
pub use timing::RaftTiming;
pub use types::LogEntry;
