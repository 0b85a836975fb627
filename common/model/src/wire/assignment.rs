//! Assignments of a node: the tasks that it must run, with everything that they need. The leader sends all assignments
//! at the start of a session, and only differences after that.
//!
//! A task refers to its spec by service and version number. Each spec is sent once per node, before or with the first
//! task that uses it. The node deletes the spec with the last task that uses it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::codec::{self, is_default};
use super::mesh::MeshUpdate;
use crate::object::data_stamp::AssignedData;
use crate::object::group::GroupRole;
use crate::object::ports::PortConfig;
use crate::object::resources::GenericGrant;
use crate::object::sandbox::TaskSandbox;
use crate::object::sensitive::SensitiveBytes;
use crate::object::{
    Cidr, NetworkId, PayloadId, PayloadKind, ServiceId, TaskId, TaskSlot, TaskSpec, TaskState, TaskStatus,
};
use crate::policy::Labels;

/// A change to the assignments of a node, or one part of a change that is too large for one message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentUpdate {
    /// Number of the preceding update. 0 marks the first part of a complete set of assignments, which replaces all
    /// earlier assignments.
    pub applies_to: u64,
    /// Number of this update. The next update contains it in `applies_to`.
    pub results_in: u64,
    /// Set if another part of the change follows. The node applies the change after the last part.
    pub more: bool,
    /// Specs that `tasks` use for the first time on this node.
    pub specs: Vec<AssignedSpec>,
    /// New tasks, and tasks whose assignment has changed.
    pub tasks: Vec<AssignedTask>,
    /// Tasks that are no longer assigned to the node.
    pub removed: Vec<TaskId>,
    /// Secrets and configs for the tasks. They are sent before or with the first task that uses them, except for values
    /// from secret providers, which follow later. If a task always uses the newest version, each new version is sent,
    /// too.
    pub payloads: Vec<AssignedPayload>,
    /// Versions of secrets and configs that no task of the node uses anymore. The node deletes them from its memory.
    pub payloads_removed: Vec<(PayloadId, u64)>,
    /// Reasons why the values of secrets and configs are missing. The node shows them in the status of the tasks that
    /// need these values. The list in the last part of a change replaces the node's earlier list.
    pub withheld: BTreeMap<PayloadKey, String>,
    /// Changes to the services and endpoints that the node's routing mesh can connect to.
    pub mesh: MeshUpdate,
    /// Expected `digest` of all tasks and payloads of the node after this update, plus the digests of its mesh services
    /// and endpoints. If the node calculates another value, it requests all assignments again. Ignored if `more` is
    /// set.
    pub digest: u64,
}

/// One version of a service's spec, which all tasks of this version share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedSpec {
    pub service: ServiceId,
    /// Number of the spec version.
    pub number: u64,
    pub service_name: String,
    pub service_labels: Labels,
    pub task: Arc<TaskSpec>,
    /// All published ports of the service, including those with automatically assigned numbers.
    pub ports: Vec<PortConfig>,
    /// Cluster networks of the tasks.
    pub networks: Vec<AssignedNetwork>,
}

/// The properties of a cluster network that its tasks are isolated with. They never change. A node stores them together
/// with its tasks, so that the tasks stay isolated while no manager is available.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedNetwork {
    pub network: NetworkId,
    /// Subnets of the network. The node redirects all connections from its tasks to these subnets to its routing mesh.
    pub subnets: Vec<Cidr>,
    /// Set for internal networks. A task that is only on internal networks cannot connect to addresses outside the
    /// cluster.
    pub internal: bool,
}

/// One version of a secret or config. Registry credentials are sent in the same form. Nodes keep the value in memory.
/// They never write it to a place that outlives the tasks that use it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedPayload {
    pub id: PayloadId,
    pub version: u64,
    pub kind: PayloadKind,
    /// Set if `data` is a template that the node expands for each task.
    pub templated: bool,
    /// Value of the secret or config. It is encrypted in messages (see `identity::sealed`), and in plain text in the
    /// memory of the leader and the node.
    pub data: SensitiveBytes,
}

/// A task that is assigned to a node. `desired` determines whether the node must run or stop it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedTask {
    pub id: TaskId,
    pub service: ServiceId,
    pub slot: TaskSlot,
    /// Number of the spec version that the task uses.
    pub spec: u64,
    pub desired: TaskState,
    /// Generic resources that are reserved for the task.
    pub granted: Option<Box<[GenericGrant]>>,
    /// Number of the job run to which the task belongs. `None` if the service is not a job.
    pub job_iteration: Option<u64>,
    /// The data that the node must check before it starts the task.
    #[serde(default, skip_serializing_if = "is_default")]
    pub data: Vec<AssignedData>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub group: Option<Box<GroupRole>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub sandbox: Option<Box<TaskSandbox>>,
}

/// State of a task, as observed by its node. The node does not set `status.applied_at`, because managers do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    pub task: TaskId,
    pub status: TaskStatus,
}

/// Identifies one version of a secret or config. If a secret provider has returned the value for a single task, the ID
/// is `PayloadId::for_task`.
pub type PayloadKey = (PayloadId, u64);

/// Returns a digest of assigned tasks and payloads. The leader and the node compare their digests to verify that they
/// have the same tasks, desired states and payloads.
pub fn digest<'a>(
    tasks: impl Iterator<Item = &'a AssignedTask>,
    payloads: impl Iterator<Item = PayloadKey>,
) -> u64 {
    // The digest is the sum of one hash per object, so the order does not matter, and a change of one object only
    // requires one new hash.
    let tasks = tasks.fold(0, |sum: u64, task| sum.wrapping_add(task_digest(task)));
    payloads.fold(tasks, |sum, payload| sum.wrapping_add(payload_digest(payload)))
}

/// Returns the hash that one task contributes to `digest`.
pub fn task_digest(task: &AssignedTask) -> u64 {
    let words = [task.id.0 as u64, (task.id.0 >> 64) as u64, task.spec, task.desired as u64];
    let data = if task.data.is_empty() { Vec::new() } else { codec::encode(&task.data) };
    let members = task.group.as_ref().map(|group| group.members().len() as u64);
    hash_words(0, words.into_iter().chain(members).chain(data.into_iter().map(u64::from)))
}

/// Returns the hash that one payload contributes to `digest`. The content of a version never changes, so the version
/// number is sufficient.
pub fn payload_digest((payload, version): PayloadKey) -> u64 {
    hash_words(1, [payload.0 as u64, (payload.0 >> 64) as u64, version, 0])
}

/// Hashes a sequence of 64-bit words. `kind` ensures that different kinds of objects have different hashes, even if
/// their words are the same.
pub fn hash_words(kind: u64, words: impl IntoIterator<Item = u64>) -> u64 {
    words.into_iter().fold(0xcbf2_9ce4_8422_2325 ^ kind, |hash: u64, word| {
        // The mixing function of splitmix64: each input bit affects all output bits.
        let mut mixed = hash ^ word;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)).wrapping_add(0x9e37_79b9_7f4a_7c15)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(id: u128, desired: TaskState) -> AssignedTask {
        AssignedTask {
            id: TaskId(id),
            service: ServiceId(1),
            slot: TaskSlot::Number(1),
            spec: 1,
            desired,
            granted: None,
            job_iteration: None,
            group: None,
            sandbox: None,
            data: Vec::new(),
        }
    }

    #[test]
    fn digest_depends_on_content_but_not_on_order() {
        let (a, b) = (task(1, TaskState::Running), task(2, TaskState::Running));
        let of = |tasks: &[&AssignedTask], payloads: &[u128]| {
            let payloads = payloads.iter().map(|id| (PayloadId(*id), 1));
            digest(tasks.iter().copied(), payloads)
        };
        assert_eq!(of(&[&a, &b], &[]), of(&[&b, &a], &[]));
        assert_ne!(of(&[&a, &b], &[]), of(&[&a], &[]));
        assert_ne!(of(&[&a], &[]), of(&[&task(1, TaskState::Shutdown)], &[]));
        assert_ne!(of(&[&a], &[]), of(&[&b], &[]));
        assert_eq!(of(&[&a], &[1, 2]), of(&[&a], &[2, 1]));
        assert_ne!(of(&[&a], &[1]), of(&[&a], &[2]));
        assert_ne!(of(&[&a], &[1]), of(&[&a], &[]));
        let payload = |version| digest([].into_iter(), [(PayloadId(1), version)].into_iter());
        assert_ne!(payload(1), payload(2));
        assert_eq!(of(&[&a], &[1]), 99_531_124_894_485_253, "nodes of all versions compare this digest");
    }
}
