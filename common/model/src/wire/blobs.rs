//! Messages with which nodes read the blobs of large project files, and managers replicate them.
//!
//! Each stream contains one request and its response. A blob follows its message as a frame of its own.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::object::project_blobs::BlobDigest;

/// Maximum size of each message in this module. Larger messages end their stream.
pub const BLOB_MESSAGE_BYTES_MAX: usize = 128 << 10;
/// Maximum number of digests in one message. Senders split longer lists.
pub const BLOB_DIGESTS_MAX: usize = 1_000;
/// Maximum time for a request and its response. Both nodes then close the stream.
pub const BLOB_REQUEST_TIME_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobRequest {
    /// Requests a blob. Workers only receive the blobs of their tasks.
    Read { digest: BlobDigest },
    /// Orders the receiver to store the blob that follows. Only for managers.
    Store,
    /// Queries which of these blobs the receiver has, and restarts their grace period. Only for managers.
    Keep { digests: BTreeSet<BlobDigest> },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobResponse {
    /// The requested blob follows.
    Found,
    /// These blobs of a `Store` or `Keep` request are synced to the disk of the manager.
    Stored {
        digests: BTreeSet<BlobDigest>,
    },
    Failed {
        reason: String,
    },
}
