//! Places for the backups of volumes. Only admins define them, and labels refer to them by name.

use serde::{Deserialize, Serialize};

use super::NodeId;
use super::sensitive::Sensitive;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTarget {
    /// Key with which nodes encrypt backups, such as `age1…`. The cluster never has the private key.
    pub public_key: String,
    pub location: BackupLocation,
    /// Number of days for which each backup is kept regardless of the labels, which operators can change.
    pub keep_days: u32,
}

impl BackupTarget {
    /// Returns the node that stores the backups, or `None` if they are stored outside the cluster.
    pub fn node(&self) -> Option<NodeId> {
        match self.location {
            BackupLocation::Folder { node, .. } => Some(node),
            BackupLocation::S3(_) => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupLocation {
    Folder { node: NodeId, path: String },
    S3(S3Location),
}

/// A bucket with its credentials, which never leave the managers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Location {
    /// `https://HOST/BUCKET`, and optionally a folder in the bucket.
    pub url: String,
    pub region: String,
    pub access_key: String,
    pub secret_key: Sensitive,
}
