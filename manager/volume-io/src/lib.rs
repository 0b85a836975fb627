//! The access of a manager to volumes and their backups, which the API and the effects of the leader share.
//!
//! - `order`: sends orders about volumes to nodes.
//! - `storage`: reads and writes the backups of a target. `s3`, `s3_request`: do this for buckets.
//!
//! This crate cannot see the store. Not here: the rules of volume jobs (`control::volumes`).

mod order;
mod s3;
mod s3_request;
mod storage;

pub use order::{NodeOrder, NodeOrderError, VolumeNodes, inspect_data};
pub use s3_request::S3Error;
pub use storage::{BACKUP_PART_BYTES, BackupStorage, BackupStorageError};
