//! Secrets and configs: data that tasks receive as files.
//!
//! The code calls both of them payloads, because they work in the same way. The only difference is that the value of a
//! secret is available only to tasks that use it.
//!
//! A payload has one name and one or more versions. The spec of a service refers to a specific version. A new version
//! therefore reaches the tasks through an update of the service, and a rollback restores the earlier version, unless a
//! rotation of the secret has replaced it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::container::DriverConfig;
use super::project_blobs::sha256;
use super::sensitive::SensitiveBytes;
use super::stack_access::stack_in_labels;
use super::words::words;
use super::{ObjectMeta, PayloadId, ServiceId, TaskId};
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// Maximum number of replaced values that a secret or config remembers. The oldest ones are dropped.
const RETIRED_VALUES_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload {
    pub id: PayloadId,
    pub meta: ObjectMeta,
    pub kind: PayloadKind,
    pub spec: PayloadSpec,
    /// Versions of the data, oldest first. The list is never empty. New references use the last version.
    pub versions: Vec<PayloadVersion>,
    /// Digests of the values that rotations have replaced, oldest first. They outlive their versions, because the file of
    /// a stack can still contain such a value.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retired_values: Vec<u64>,
    /// The stack that owns the secret or config, or `None` for the cluster. The owner never changes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PayloadKind {
    #[default]
    Secret,
    Config,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PayloadSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// Driver that provides the value of a secret, so that the store does not contain it. Configs have no driver.
    pub driver: Option<DriverConfig>,
    /// Template language of the data, which is then expanded for each task. Only `golang` is supported.
    pub templating: Option<DriverConfig>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PayloadVersion {
    /// Number of this version of the secret or config, starting at 1. A number is never reused.
    pub number: u64,
    pub created_at: Timestamp,
    /// Content of this version of the secret or config. Empty if a secret provider supplies the value.
    pub data: SensitiveBytes,
}

impl Payload {
    pub fn new(
        id: PayloadId,
        kind: PayloadKind,
        spec: PayloadSpec,
        data: SensitiveBytes,
        now: Timestamp,
    ) -> Self {
        let first = PayloadVersion { number: 1, created_at: now, data };
        Self {
            id,
            meta: ObjectMeta::default(),
            kind,
            owner: stack_in_labels(&spec.labels).map(Into::into),
            spec,
            versions: vec![first],
            retired_values: Vec::new(),
        }
    }

    /// Returns the newest version, which new references use.
    pub fn newest(&self) -> &PayloadVersion {
        self.versions.last().expect("a payload has at least one version")
    }

    pub fn version(&self, number: u64) -> Option<&PayloadVersion> {
        self.versions.iter().find(|version| version.number == number)
    }

    /// Records that a rotation has replaced all values except the newest one.
    pub fn retire_old_values(&mut self) {
        let newest = self.digest(&self.newest().data);
        for digest in self.versions.iter().map(|version| self.digest(&version.data)).collect::<Vec<_>>() {
            if !self.retired_values.contains(&digest) {
                self.retired_values.push(digest);
            }
        }
        self.retired_values.retain(|digest| *digest != newest);
        self.retired_values.drain(..self.retired_values.len().saturating_sub(RETIRED_VALUES_MAX));
    }

    pub fn is_retired(&self, data: &SensitiveBytes) -> bool {
        !self.retired_values.is_empty() && self.retired_values.contains(&self.digest(data))
    }

    fn digest(&self, data: &SensitiveBytes) -> u64 {
        let digest = sha256(&[&sha256(data.reveal())[..], &self.id.0.to_le_bytes()].concat());
        u64::from_le_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
    }
}

impl PayloadId {
    /// Returns the ID under which a node stores the value that a driver provided for one task only. It combines the IDs
    /// of the payload and the task, and is as random as they are.
    pub fn for_task(self, task: TaskId) -> Self {
        Self(self.0.rotate_left(64) ^ task.0)
    }

    /// Returns the ID under which a node stores the registry credentials for one version of a service's spec. It is as
    /// random as the ID of the service.
    pub fn for_image_pull(service: ServiceId, spec: u64) -> Self {
        Self(service.0.rotate_left(32) ^ u128::from(spec))
    }
}

words!(PayloadKind, "payload type", "secret or config", Secret = "secret", Config = "config");
