//! Keeps the assignments of this node: applies updates from the managers and returns what has changed.
//!
//! Pure. An update that does not follow the previous one, or that leads to another digest than the managers', changes
//! nothing. The managers must then send a full update, which replaces all assignments. An update can have several
//! parts, which are applied together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{PayloadId, ServiceId, TaskId};
use model::wire::assignment::{
    AssignedPayload, AssignedSpec, AssignedTask, AssignmentUpdate, PayloadKey, digest, payload_digest,
    task_digest,
};
use traffic::table::{MeshChange, MeshTable as Mesh};

use crate::payloads::{Payloads, TaskPayloads, uses_any};

/// Maximum number of tasks that one node accepts.
const ASSIGNED_TASKS_MAX: usize = 65_536;
/// Maximum total size of the secrets and configs that one node keeps in memory. The node rejects an assignment update
/// that exceeds this size.
const ASSIGNED_PAYLOAD_BYTES_MAX: usize = 1 << 30;
/// Maximum number of services and endpoints in the routing mesh of a node. The node rejects an assignment update that
/// exceeds this number.
const MESH_KNOWN_MAX: usize = 1 << 20;

/// Identifies one version of a service's spec.
pub type AssignedSpecKey = (ServiceId, u64);

#[derive(Debug, Default)]
pub struct NodeAssignments {
    position: AssignmentPosition,
    tasks: BTreeMap<TaskId, AssignedTask>,
    specs: BTreeMap<AssignedSpecKey, Arc<AssignedSpec>>,
    payloads: Payloads,
    mesh: Mesh,
    /// Digest of the assigned tasks and payloads, to compare with the managers' digest.
    digest: u64,
    /// Received parts of an update whose last part has not arrived yet.
    staged: Option<StagedAssignments>,
}

/// Number of the last applied update, or the reason why the next update must be a full one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum AssignmentPosition {
    /// A session has begun. Its leader sends a full update without a request.
    #[default]
    ExpectsFullUpdate,
    /// An update could not be applied, so the node requested a full update. Other updates that arrive before the full
    /// one are outdated and ignored.
    RequestedFullUpdate,
    At(u64),
}

#[derive(Debug, Default)]
struct StagedAssignments {
    is_full: bool,
    number: u64,
    specs: BTreeMap<AssignedSpecKey, Arc<AssignedSpec>>,
    tasks: BTreeMap<TaskId, AssignedTask>,
    removed: BTreeSet<TaskId>,
    payloads: BTreeMap<PayloadKey, Arc<AssignedPayload>>,
    payloads_removed: BTreeSet<PayloadKey>,
    withheld: BTreeMap<PayloadKey, String>,
    mesh: MeshChange,
}

/// The changes that an update made to the assignments of this node.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AssignmentChanges {
    /// `true` if the update replaced all assignments. Tasks that a full update does not contain are no longer assigned
    /// to this node.
    pub is_full: bool,
    /// New tasks, and tasks whose desired state, spec, secrets or configs may have changed. A full update lists all its
    /// tasks.
    pub changed: Vec<TaskId>,
    pub removed: Vec<TaskId>,
    /// `true` if services or endpoints of the routing mesh may have changed.
    pub is_mesh_changed: bool,
}

/// Why an assignment update cannot be applied. The managers must send a full update.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AssignmentError {
    #[error("assignment update out of sequence: it follows number {found}, not {expected}")]
    Order { expected: u64, found: u64 },
    #[error("the first assignment update of the session is not a full update")]
    NotWhole,
    #[error("the assignment update has no number")]
    Number,
    #[error("the spec of task {0} was not sent")]
    Spec(TaskId),
    #[error("assignment digest mismatch")]
    Digest,
    #[error("more than {ASSIGNED_TASKS_MAX} tasks assigned")]
    TooMany,
    #[error("more than {MESH_KNOWN_MAX} services and endpoints in the routing mesh")]
    MeshTooLarge,
    #[error("secrets and configs exceed {ASSIGNED_PAYLOAD_BYTES_MAX} bytes")]
    TooLarge,
}

impl NodeAssignments {
    /// Prepares for a new session, whose first update must be a full one. The current assignments remain valid until
    /// this update arrives.
    pub fn expect_full_update(&mut self) {
        self.position = AssignmentPosition::ExpectsFullUpdate;
        self.staged = None;
    }

    /// Applies one update, or stores it if it is only a part of a larger one. Returns `None` if the assignments did not
    /// change, because more parts follow or the update is outdated.
    pub fn apply(&mut self, update: AssignmentUpdate) -> Result<Option<AssignmentChanges>, AssignmentError> {
        let applied = self.try_apply(update);
        if applied.is_err() {
            self.position = AssignmentPosition::RequestedFullUpdate;
            self.staged = None;
        }
        applied
    }

    pub fn task(&self, task: TaskId) -> Option<(&AssignedTask, &Arc<AssignedSpec>)> {
        let task = self.tasks.get(&task)?;
        Some((task, self.specs.get(&(task.service, task.spec))?))
    }

    /// Returns the secrets, configs and registry credentials that a task with this spec uses, as far as this node has
    /// received them.
    pub fn payloads_of(&self, task: TaskId, spec: &AssignedSpec) -> TaskPayloads {
        self.payloads.with_credentials(task, spec)
    }

    /// Returns the keys of the secrets, configs and registry credentials that this node has in memory.
    pub fn payloads(&self) -> impl Iterator<Item = PayloadKey> {
        self.payloads.held.keys().copied()
    }

    /// Returns the services and endpoints of the routing mesh that the managers have sent to this node.
    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    pub fn contains(&self, task: TaskId) -> bool {
        self.tasks.contains_key(&task)
    }

    fn try_apply(&mut self, update: AssignmentUpdate) -> Result<Option<AssignmentChanges>, AssignmentError> {
        if update.results_in == 0 {
            return Err(AssignmentError::Number);
        }
        let mut staged = match (update.applies_to, self.staged.take(), self.position) {
            (0, ..) => StagedAssignments { is_full: true, ..StagedAssignments::default() },
            (_, _, AssignmentPosition::RequestedFullUpdate) => return Ok(None),
            (found, Some(staged), _) if found == staged.number => staged,
            (found, Some(staged), _) => {
                return Err(AssignmentError::Order { expected: staged.number, found });
            }
            (_, None, AssignmentPosition::ExpectsFullUpdate) => return Err(AssignmentError::NotWhole),
            (found, None, AssignmentPosition::At(number)) if found == number => StagedAssignments::default(),
            (found, None, AssignmentPosition::At(expected)) => {
                return Err(AssignmentError::Order { expected, found });
            }
        };
        let more = update.more;
        let digest = update.digest;
        staged.add(update);
        if staged.tasks.len() > ASSIGNED_TASKS_MAX {
            return Err(AssignmentError::TooMany);
        }
        let bytes: usize = staged.payloads.values().map(|payload| payload.data.length()).sum();
        if bytes > ASSIGNED_PAYLOAD_BYTES_MAX {
            return Err(AssignmentError::TooLarge);
        }
        if staged.mesh.items() > MESH_KNOWN_MAX {
            return Err(AssignmentError::MeshTooLarge);
        }
        if more {
            // More parts of this update follow. If it is a full update, its first part also ends the state
            // `RequestedFullUpdate`, because the other parts would be ignored in this state.
            self.position =
                if staged.is_full { AssignmentPosition::ExpectsFullUpdate } else { self.position };
            self.staged = Some(staged);
            return Ok(None);
        }
        self.finish(staged, digest).map(Some)
    }

    fn finish(
        &mut self,
        mut staged: StagedAssignments,
        expected: u64,
    ) -> Result<AssignmentChanges, AssignmentError> {
        let known = |task: &AssignedTask| {
            let key = (task.service, task.spec);
            staged.specs.contains_key(&key) || self.specs.contains_key(&key)
        };
        if let Some(task) = staged.tasks.values().find(|task| !known(task)) {
            return Err(AssignmentError::Spec(task.id));
        }
        let added = staged.tasks.keys().filter(|task| !self.tasks.contains_key(task)).count();
        if !staged.is_full && self.tasks.len() + added > ASSIGNED_TASKS_MAX {
            return Err(AssignmentError::TooMany);
        }
        let payloads = std::mem::take(&mut staged.payloads);
        let digest = if staged.is_full {
            digest(staged.tasks.values(), payloads.keys().copied())
        } else {
            self.digest_with(&staged, payloads.keys().copied())
        };
        let is_mesh_changed = staged.is_full || !staged.mesh.is_empty();
        let mesh =
            if is_mesh_changed { self.mesh.with(&staged.mesh, staged.is_full) } else { self.mesh.clone() };
        if digest.wrapping_add(mesh.digest()) != expected {
            return Err(AssignmentError::Digest);
        }
        if mesh.items() > MESH_KNOWN_MAX {
            return Err(AssignmentError::MeshTooLarge);
        }
        let came: usize = payloads.values().map(|payload| payload.data.length()).sum();
        if !staged.is_full && self.payloads.bytes() + came > ASSIGNED_PAYLOAD_BYTES_MAX {
            return Err(AssignmentError::TooLarge);
        }
        let mut delta =
            AssignmentChanges { is_full: staged.is_full, is_mesh_changed, ..AssignmentChanges::default() };
        self.mesh = mesh;
        let renewed: BTreeSet<AssignedSpecKey> = staged
            .specs
            .iter()
            .filter(|(key, spec)| self.specs.get(key).is_some_and(|known| known != *spec))
            .map(|(key, _)| *key)
            .collect();
        let removed: Vec<TaskId> = if staged.is_full {
            self.tasks.keys().filter(|task| !staged.tasks.contains_key(task)).copied().collect()
        } else {
            staged.removed.iter().copied().collect()
        };
        delta.removed = removed.into_iter().filter(|task| self.tasks.remove(task).is_some()).collect();
        delta.changed.extend(staged.tasks.keys());
        let mut given_anew = self.take_payloads(&staged, payloads);
        given_anew.extend(self.take_withheld(std::mem::take(&mut staged.withheld)));
        if !renewed.is_empty() || !given_anew.is_empty() {
            let is_user = |task: &&AssignedTask| {
                let key = (task.service, task.spec);
                let spec = self.specs.get(&key);
                renewed.contains(&key) || spec.is_some_and(|spec| uses_any(task.id, spec, &given_anew))
            };
            let users = self.tasks.values().filter(is_user);
            delta.changed.extend(users.map(|task| task.id).filter(|task| !staged.tasks.contains_key(task)));
        }
        self.tasks.extend(staged.tasks);
        self.specs.extend(staged.specs);
        let used: BTreeSet<AssignedSpecKey> =
            self.tasks.values().map(|task| (task.service, task.spec)).collect();
        self.specs.retain(|key, _| used.contains(key));
        self.digest = digest;
        self.position = AssignmentPosition::At(staged.number);
        Ok(delta)
    }

    /// Stores the received payloads, and drops those that the update removes. A full update removes all payloads that
    /// it does not contain. Returns the IDs of payloads with added or removed versions.
    fn take_payloads(
        &mut self,
        staged: &StagedAssignments,
        came: BTreeMap<PayloadKey, Arc<AssignedPayload>>,
    ) -> BTreeSet<PayloadId> {
        let mut changed = BTreeSet::new();
        self.payloads.held.retain(|key, _| {
            let goes = staged.payloads_removed.contains(key) || (staged.is_full && !came.contains_key(key));
            if goes {
                changed.insert(key.0);
            }
            !goes
        });
        for (key, payload) in came {
            // Keep the existing copy of a payload that was sent again. A version never changes.
            self.payloads.held.entry(key).or_insert_with(|| {
                changed.insert(key.0);
                payload
            });
        }
        changed
    }

    /// Stores the reasons why managers withhold payloads. Returns the IDs of payloads whose reason has changed.
    fn take_withheld(&mut self, now: BTreeMap<PayloadKey, String>) -> BTreeSet<PayloadId> {
        let before = std::mem::replace(&mut self.payloads.withheld, now);
        let now = &self.payloads.withheld;
        let all = before.keys().chain(now.keys());
        all.filter(|key| before.get(key) != now.get(key)).map(|key| key.0).collect()
    }

    /// Returns the digest after the update. The digest is a sum over all tasks and payloads, so it is sufficient to
    /// subtract the old values and add the new ones of those that change.
    fn digest_with(&self, staged: &StagedAssignments, came: impl Iterator<Item = PayloadKey>) -> u64 {
        let is_here = |key: &PayloadKey| self.payloads.held.contains_key(key);
        let goes = staged.payloads_removed.iter().filter(|key| is_here(key));
        let here = goes.fold(self.digest, |sum, key| sum.wrapping_sub(payload_digest(*key)));
        let is_new = |key: &PayloadKey| !is_here(key) || staged.payloads_removed.contains(key);
        let here = came.filter(is_new).fold(here, |sum, key| sum.wrapping_add(payload_digest(key)));
        let old = |task: &TaskId| self.tasks.get(task).map(task_digest).unwrap_or_default();
        let without = staged.removed.iter().chain(staged.tasks.keys()).map(old);
        let with = staged.tasks.values().map(task_digest);
        let less = without.fold(here, u64::wrapping_sub);
        with.fold(less, u64::wrapping_add)
    }
}

impl StagedAssignments {
    fn add(&mut self, update: AssignmentUpdate) {
        let AssignmentUpdate {
            results_in,
            specs,
            tasks,
            removed,
            payloads,
            payloads_removed,
            withheld,
            mesh,
            ..
        } = update;
        self.withheld = withheld;
        self.number = results_in;
        self.mesh.add(mesh);
        for key in payloads_removed {
            self.payloads.remove(&key);
            self.payloads_removed.insert(key);
        }
        for payload in payloads {
            self.payloads.insert((payload.id, payload.version), Arc::new(payload));
        }
        self.specs.extend(specs.into_iter().map(|spec| ((spec.service, spec.number), Arc::new(spec))));
        for task in removed {
            self.tasks.remove(&task);
            self.removed.insert(task);
        }
        for task in tasks {
            self.removed.remove(&task.id);
            self.tasks.insert(task.id, task);
        }
    }
}

#[cfg(test)]
mod tests;
