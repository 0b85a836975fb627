//! Revisions of stacks: what each deployment of a stack contained.
//!
//! The label `STACK_LABEL` decides which objects belong to a stack, so that Docker's own clients can deploy and change
//! stacks, too. Revisions only exist for deployments by Swarm's client. They make it possible to restore a stack as a
//! unit.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::network::NetworkSpec;
use super::{ObjectMeta, PayloadKind, ServiceId, ServiceSpec, StackRevisionId};
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// Label with the name of the stack, on each of its objects.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";
/// Service label with the image as it is written in the Compose file. The image in the spec of the service can also
/// contain a digest.
pub const STACK_IMAGE_LABEL: &str = "com.docker.stack.image";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackRevision {
    pub id: StackRevisionId,
    pub meta: ObjectMeta,
    /// Name of the stack.
    pub stack: String,
    /// Number of the revision, starting at 1. It increases with each deployment that changes the stack.
    pub number: u64,
    /// Name of the client that deployed the revision.
    pub author: String,
    /// Number of the earlier revision that was restored, if a rollback created this revision.
    pub restored: Option<u64>,
    pub networks: Vec<NetworkSpec>,
    pub payloads: Vec<StackPayload>,
    /// Specs of the services. They refer to networks by name.
    pub services: Vec<Arc<ServiceSpec>>,
    /// Services that the deployment has created or changed. They are rolled back together.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deployed: Vec<DeployedSpec>,
    /// `true` if the revision before this one has failed. A revision is never written
    /// again, so its successor records this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub follows_failure: bool,
    /// `true` if this revision has replaced the one before it while its services had not converged.
    #[serde(default, skip_serializing_if = "is_default")]
    pub follows_unfinished: bool,
    /// Names of the services that belonged to operators. They belong to operators again, whoever restores the revision.
    #[serde(default, skip_serializing_if = "is_default")]
    pub services_of_operators: Vec<String>,
}

/// The spec that a deployment has given to a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployedSpec {
    pub service: ServiceId,
    pub number: u64,
    /// `ServiceSpecVersion::at`, which changes if a user returns to the same spec later.
    pub at: Timestamp,
}

/// A secret or config of a revision, without its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackPayload {
    pub kind: PayloadKind,
    pub name: String,
    /// Newest version that the services of the revision use. If no service uses the secret or config, its newest
    /// version at the time of the deployment.
    pub version: u64,
}
