//! Places for the backups of volumes and of the cluster. Only admins define them, and labels refer to them by name.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::NodeId;
use super::sensitive::Sensitive;
use super::volume_job::JobFailure;
use crate::time::Timestamp;
use crate::wire::codec::is_default;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTarget {
    /// Key with which nodes encrypt backups, such as `age1…`. The cluster never has the private key.
    pub public_key: String,
    pub location: BackupLocation,
    /// Number of days for which each backup is kept regardless of the labels, which operators can change.
    pub keep_days: u32,
    /// `None` if the target was created with only a public key, which cannot authenticate a backup.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cluster: Option<ClusterBackups>,
}

/// The backups of the cluster's state in one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterBackups {
    /// Encrypts and authenticates these backups. It is derived from the private key, and cannot decrypt backups of volumes.
    pub key: Sensitive,
    /// Text of a `CronSchedule`.
    pub schedule: String,
    /// Time of the state in the last backup.
    pub last_at: Option<Timestamp>,
    /// Number of services in the last backup, without one-off jobs. A removed service leaves no other trace.
    pub services: u64,
    /// Set if the last backup has failed, or lacks something.
    pub failure: Option<JobFailure>,
    /// The images in the target that no service uses any more, each with the time of the first backup without it.
    pub unused_images: BTreeMap<String, Timestamp>,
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
