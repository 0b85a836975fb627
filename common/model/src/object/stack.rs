//! Revisions of stacks: what each deployment of a stack contained.
//!
//! The label `STACK_LABEL` decides which objects a deployment manages, so that Docker's own clients can deploy and change
//! stacks, too. Revisions only exist for deployments by Swarm's client. They make it possible to restore a stack as a
//! unit.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::network::NetworkSpec;
use super::release::Release;
use super::{ObjectMeta, PayloadKind, ServiceId, ServiceSpec, StackRevisionId, TaskId};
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
    #[serde(default, skip_serializing_if = "is_default")]
    pub release: Release,
    /// Number of the earlier revision that was restored, if a rollback created this revision.
    pub restored: Option<u64>,
    pub networks: Vec<NetworkSpec>,
    pub payloads: Vec<StackPayload>,
    /// Specs of the services. They refer to networks by name.
    pub services: Vec<Arc<ServiceSpec>>,
    /// Services that the deployment has created or changed. They are rolled back together.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deployed: Vec<DeployedSpec>,
    /// Services that decide the result: those in `deployed`, and those of an earlier deployment that has not succeeded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub awaited: Vec<ServiceId>,
    /// `true` if a task that gets no node is no failure, because the user may be about to add or start a node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub waits_for_nodes: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub result: DeploymentResult,
    /// `true` if the stack had privileged settings in this revision or in an earlier one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub was_privileged: bool,
    /// `true` if an operator has written the revision, so that the names of its built images are only a claim.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_of_operator: bool,
}

/// The result of a deployment. Only the leader writes it, and only for the newest revision of a stack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentResult {
    #[default]
    InProgress,
    /// All services work, but canary or blue-green rollouts wait. `StackRevision::awaited` only contains their services.
    Waiting,
    Succeeded,
    /// A command has changed or removed a service before the end of the deployment.
    Overridden,
    Failed(DeploymentFailure),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentFailure {
    pub service: ServiceId,
    /// Why the deployment has failed, as a sentence that names the failed service.
    pub reason: String,
    /// The task whose output explains the failure.
    pub task: Option<TaskId>,
    /// Why nothing was rolled back, as the end of a sentence after "because". `None` after a rollback.
    pub rollback_obstacle: Option<String>,
}

impl DeploymentResult {
    /// Returns `true` if the result can still change.
    pub fn is_open(&self) -> bool {
        matches!(self, Self::InProgress | Self::Waiting)
    }

    pub fn failure(&self) -> Option<&DeploymentFailure> {
        if let Self::Failed(failure) = self { Some(failure) } else { None }
    }

    pub fn is_rolled_back(&self) -> bool {
        self.failure().is_some_and(|failure| failure.rollback_obstacle.is_none())
    }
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
