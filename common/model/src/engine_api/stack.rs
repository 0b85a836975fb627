//! Extension to Docker's API: `/swarm/x/stacks/`, which deploys, compares and restores a stack as a unit.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::document::document;
use super::network::CreateRequest;
use super::payload::PayloadSpec;
use super::service::ServiceSpec;
use crate::object::release::Release;
use crate::object::sensitive::Sensitive;

document! {
    /// Body of `POST /swarm/x/stacks/{name}`: all objects of the stack, with their full names. The objects refer to each
    /// other by name. References to secrets and configs need no ID.
    pub struct StackDeployRequest {
        when_set:
        pub networks: Vec<CreateRequest>,
        pub secrets: Vec<PayloadSpec>,
        pub configs: Vec<PayloadSpec>,
        pub services: Vec<StackService>,
        /// Newest revision of the stack that the client has read. If the stack has another revision by now, the request
        /// fails. `None` skips this check.
        pub base_revision: Option<u64>,
        /// Only returns the changes, and writes nothing.
        pub dry_run: bool,
        /// Writes nothing if the response has `questions`.
        pub ask: bool,
        /// Removes the services of the stack that the request does not contain.
        pub prune: bool,
        /// Lets tasks wait for a suitable node without a limit. Otherwise, the deployment fails.
        pub wait_for_nodes: bool,
        /// Omits the values of variables from the changes in the response.
        pub hide_values: bool,
        pub release: Release,
    }

    /// Body and response of `POST /swarm/x/blobs/missing`.
    pub struct BlobList {
        always:
        /// Digests of blobs, each with the prefix `sha256:`.
        pub digests: Vec<String>,
    }

    pub struct StackService {
        always:
        pub spec: ServiceSpec,

        when_set:
        /// Credentials for the registry of the image, as in the header `X-Registry-Auth`. If they are missing, an
        /// existing service keeps its credentials, unless the new image is in another registry.
        pub registry_auth: Option<Sensitive>,
    }

    /// Body of `POST /swarm/x/stacks/{name}/rollback`.
    pub struct StackRollbackRequest {
        when_set:
        /// Revision to restore. By default, the last one before the current revision that has worked.
        pub revision: Option<u64>,
        /// See `Release::person`.
        pub person: String,
        pub dry_run: bool,
        /// Writes nothing if the response has `questions`.
        pub ask: bool,
    }

    /// Response to a deployment, a rollback or a removal of a stack.
    pub struct StackResult {
        always:
        /// Number of the current revision. 0 if the stack has none, for example because Docker's client deployed it.
        pub revision: u64,
        /// Objects that the request creates, updates or removes. Empty if the stack is already up to date.
        pub changes: Vec<StackChange>,

        when_set:
        pub warnings: Vec<String>,
        /// Effects of the request that the user may not expect, and should confirm.
        pub questions: Vec<String>,
        /// Decisions of the cluster that users should know, such as the nodes that have a mounted path.
        pub notes: Vec<String>,
        /// Services of the stack that the request does not contain, and that keep running.
        pub leftover_services: Vec<String>,
        /// Services that do not change, but have not converged: an update is in progress or has failed, or tasks are not
        /// running.
        pub unsettled_services: Vec<UnsettledService>,
    }

    pub struct UnsettledService {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub name: String,
        /// `true` if the result of the revision depends on the service.
        pub awaited: bool,
    }

    pub struct StackChange {
        always:
        /// Type of the object: `network`, `secret`, `config` or `service`.
        pub kind: String,
        pub name: String,
        #[serde(rename = "ID")]
        pub id: String,
        /// `create`, `update` or `remove`.
        pub action: String,

        when_set:
        /// What the request changes in the object, one text per field, from the old to the new value:
        /// `Image nginx:1 -> nginx:2`.
        pub fields: Vec<String>,
        /// `true` if the update replaces tasks of the service, or runs a job again.
        pub replaces_tasks: bool,
    }

    /// A revision in the response of `GET /swarm/x/stacks/{name}/history`, which lists the newest first.
    pub struct StackRevision {
        always:
        pub number: u64,
        pub created_at: String,
        /// `true` for the newest revision that was not rolled back automatically. A user's rollback creates a new revision.
        pub current: bool,
        pub state: RevisionState,
        /// Name of the client that created this revision of the stack.
        pub author: String,
        pub release: Release,
        /// The exact image of each service.
        pub images: BTreeMap<String, String>,
        /// Number of services in this revision.
        pub services: u64,
        /// Differences from the revision before: objects that were created or removed, and members that were changed.
        pub changes: Vec<String>,

        when_set:
        /// Number of the earlier revision that was restored, if a rollback created this revision.
        pub restored: Option<u64>,
        pub failure: Option<StackFailure>,
    }

    /// Why a deployment has failed, and in which state it has left the stack.
    pub struct StackFailure {
        always:
        #[serde(rename = "ServiceID")]
        pub service_id: String,
        pub reason: String,
        when_set:
        #[serde(rename = "TaskID")]
        pub task_id: String,
        /// Why nothing was rolled back. Empty after a rollback.
        pub rollback_obstacle: String,
        /// The last earlier revision that has worked.
        pub working_revision: Option<u64>,
        /// What each service runs now, such as `shop_web: revision 4 (2/2 running)`. Omits services that were rolled back.
        pub versions: Vec<String>,
    }
}

/// The result of the deployment of a revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RevisionState {
    Deploying,
    /// All services work, but a canary or blue-green rollout waits.
    Waiting,
    #[default]
    Succeeded,
    /// The next deployment or a command has changed services before the end.
    Unfinished,
    Failed,
}

impl StackRevision {
    /// Describes the state for lists. The text is empty for an earlier revision that has worked.
    pub fn state_text(&self) -> &'static str {
        match self.state {
            RevisionState::Deploying => "deploying",
            RevisionState::Unfinished => "unfinished",
            RevisionState::Failed => "failed",
            RevisionState::Waiting if self.current => "waiting",
            RevisionState::Succeeded if self.current => "current",
            RevisionState::Waiting | RevisionState::Succeeded => "",
        }
    }
}
