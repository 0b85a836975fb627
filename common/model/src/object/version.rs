//! Versions of objects: the position in the Raft log at which an object was last written.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// Index of the Raft log entry that last wrote an object. All objects share one log, so a later write always has a
/// higher version, whichever object it changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(pub u64);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Metadata that the store keeps for each object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectMeta {
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// ID of the proposal that wrote this version. If the same proposal arrives again, the store recognizes it by this
    /// ID, and returns the first result instead of applying the proposal twice.
    pub written_by: u64,
}
