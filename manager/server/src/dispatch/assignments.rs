//! Computes the assignments of a node, as the difference to what the node already has.
//!
//! Pure. The assignments contain every stored task that was assigned to the node. This includes finished tasks, so that
//! the node keeps their containers until the task history is deleted. Orphaned tasks are not included: they have been
//! given up, so a node that returns with such a task stops it.
//!
//! Secrets and configs are sent with the first task that uses them, and removed with the last one (see `payloads`). If
//! a secret provider has the value, the task is sent first. The value, or the reason why it is missing, follows later.
//! Changes in the mesh are part of the same messages (see `mesh`).
//!
//! Not here: sending messages (`session`), querying secret providers (`secret_driver`), and applying the assignments on
//! the node (`worker::agent`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use control::boundary::sandbox_of;
use control::placement;
use model::limits::{ASSIGNMENT_TASKS_MAX, SESSION_CHANGED_TASKS_MAX};
use model::object::sensitive::SensitiveBytes;
use model::object::{NodeId, ServiceId, Task, TaskId, TaskSpec, TaskState};
use model::wire::assignment::{
    AssignedPayload, AssignedSpec, AssignedTask, AssignmentUpdate, PayloadKey, payload_digest, task_digest,
};
use model::wire::codec::encoded_bytes;
use model::wire::mesh::MeshUpdate;
use store::Tables;

use super::affected::AffectedPart;
use super::batches::batches;
use super::payloads::{self, ProviderQuery};
use super::{attached, mesh};
use crate::secret_driver::withheld_reason;

/// Maximum number of secrets for which a node receives the reason why their provider has not returned the value. The
/// node shows the reason in the status of the waiting tasks.
const WITHHELD_REASONS_MAX: usize = 256;

type SentSpecKey = (ServiceId, u64);

/// Pending queries to secret providers. The number in each key counts how often the node has requested its complete
/// assignments again. After each such request, the keys are new, so missing values are queried again.
pub type PendingProviderQueries = BTreeMap<(u64, PayloadKey), ProviderQuery>;

/// The assignments that were sent to a node in its current session.
#[derive(Debug, Default)]
pub struct SentAssignments {
    tasks: BTreeMap<TaskId, SentTask>,
    /// Specs that the node has. Each key is shared with the tasks that use the spec, so its reference count shows
    /// whether the node still has such a task.
    specs: BTreeSet<Arc<SentSpecKey>>,
    payloads: BTreeSet<PayloadKey>,
    mesh: mesh::SentMesh,
    /// Values from secret providers that the next update sends to the node. The manager keeps them only in memory,
    /// never in the store.
    provided: BTreeMap<PayloadKey, SensitiveBytes>,
    /// Secrets that a provider did not return, with the reason.
    provider_errors: BTreeMap<PayloadKey, String>,
    /// The secrets and reasons from `provider_errors` that were sent to the node with the last update.
    withheld: BTreeMap<PayloadKey, String>,
    /// Number of times that the node has requested its complete assignments again.
    round: u64,
    digest: u64,
    /// Number of the last assignment update that was sent to the node, or 0 before the first update.
    sequence: u64,
}

/// A task that was sent to a node. The leader stores this for each task in the cluster, so it is as small as possible.
#[derive(Debug)]
struct SentTask {
    /// Digest of all task fields that can change after the task was assigned.
    digest: u64,
    spec: Arc<SentSpecKey>,
}

/// The parts of a node's assignments that can differ from what the node has.
#[derive(Clone, Debug, Default)]
pub struct DirtyAssignments {
    /// `true` if the node's cluster membership can have changed.
    pub membership: bool,
    /// `true` if any task of the node, or any secret or config that it uses, can have changed.
    pub all_tasks: bool,
    /// Individual tasks that can have changed. None of them uses secrets, configs or networks (see `is_plain`).
    plain_tasks: BTreeSet<TaskId>,
    pub mesh: mesh::DirtyMesh,
}

impl DirtyAssignments {
    pub fn all() -> Self {
        Self { membership: true, all_tasks: true, plain_tasks: BTreeSet::new(), mesh: mesh::DirtyMesh::all() }
    }

    pub fn mark(&mut self, part: AffectedPart) {
        match part {
            AffectedPart::Membership => self.membership = true,
            AffectedPart::MembershipAndTasks => (self.membership, self.all_tasks) = (true, true),
            AffectedPart::AllTasks => self.all_tasks = true,
            AffectedPart::PlainTask(task) => drop(self.plain_tasks.insert(task)),
        }
        // Above this number of tasks, it is cheaper to check all tasks of the node.
        self.all_tasks |= self.plain_tasks.len() > SESSION_CHANGED_TASKS_MAX;
        if self.all_tasks {
            self.plain_tasks.clear();
        }
    }
}

/// Returns `true` if the task uses no secrets, configs, networks or registry credentials. A change of such a task
/// affects nothing else in the assignments.
pub fn is_plain(tables: &Tables, task: &Task) -> bool {
    !mesh::is_attached(tables, task)
        && payloads::has_references(tables, task) == Some(false)
        && payloads::registry_credentials(tables, (task.service, task.spec)).is_none()
}

/// The changes of a node's tasks, secrets and configs since the last update.
#[derive(Default)]
struct Difference {
    removed: Vec<TaskId>,
    changed: Vec<AssignedTask>,
    added: Vec<AssignedPayload>,
    payloads_removed: Vec<PayloadKey>,
    withheld: BTreeMap<PayloadKey, String>,
}

impl SentAssignments {
    /// Returns the updates after which the node has the assignments in `tables`, or nothing if the node is already up
    /// to date. The first update of a session is always sent, even if it is empty, because the node then removes tasks
    /// that it should not have.
    pub fn update(&mut self, tables: &Tables, node: NodeId) -> Vec<AssignmentUpdate> {
        self.update_of(tables, node, &DirtyAssignments::all())
    }

    /// Returns the updates that the node needs, but only checks the parts in `look`. All other parts must be unchanged.
    pub fn update_of(
        &mut self,
        tables: &Tables,
        node: NodeId,
        look: &DirtyAssignments,
    ) -> Vec<AssignmentUpdate> {
        let own = if look.all_tasks {
            self.difference(tables, node)
        } else {
            self.difference_of(tables, node, &look.plain_tasks)
        };
        let mesh = self.mesh.update(tables, look.all_tasks.then_some(node), &look.mesh);
        let Difference { removed, changed, added, payloads_removed, withheld } = own;
        let is_same =
            removed.is_empty() && changed.is_empty() && withheld == self.withheld && mesh.is_empty();
        if is_same && added.is_empty() && payloads_removed.is_empty() && self.sequence > 0 {
            return Vec::new();
        }
        removed.iter().for_each(|task| self.forget(*task));
        payloads_removed.iter().for_each(|payload| {
            self.payloads.remove(payload);
            self.digest = self.digest.wrapping_sub(payload_digest(*payload));
        });
        let mut updates = self.in_parts(tables, added, changed, mesh::in_parts(mesh));
        if let Some(first) = updates.first_mut() {
            first.removed = removed;
            first.payloads_removed = payloads_removed;
        }
        if let Some(last) = updates.last_mut() {
            last.more = false;
            last.withheld = withheld.clone();
            last.digest = self.digest.wrapping_add(self.mesh.digest());
        }
        self.withheld = withheld;
        updates
    }

    /// Returns the changes of the given tasks only, so that the cost does not depend on the number of tasks on the
    /// node.
    fn difference_of(&self, tables: &Tables, node: NodeId, tasks: &BTreeSet<TaskId>) -> Difference {
        let mut found = Difference { withheld: self.withheld.clone(), ..Difference::default() };
        for id in tasks {
            let there = tables.tasks.get(*id).filter(|task| task.node == Some(node));
            match (there.and_then(|task| assigned(tables, task)), self.tasks.get(id)) {
                (None, Some(_)) => found.removed.push(*id),
                (Some((_, task)), sent) if is_changed(&task, sent) => found.changed.push(task),
                _ => {}
            }
        }
        found
    }

    fn difference(&mut self, tables: &Tables, node: NodeId) -> Difference {
        let attached = tables.attachments_on_node(node);
        let attached = attached.map(|attachment| (attachment.id, attached::assigned_task(attachment)));
        let tasks = tables.tasks_on_node(node).filter_map(|task| assigned(tables, task));
        let wanted: BTreeMap<TaskId, AssignedTask> = tasks.chain(attached).collect();
        let removed: Vec<TaskId> =
            self.tasks.keys().filter(|task| !wanted.contains_key(task)).copied().collect();
        let changed: Vec<AssignedTask> =
            wanted.into_values().filter(|task| is_changed(task, self.tasks.get(&task.id))).collect();
        let driven = payloads::provided_secrets(tables, node);
        let mut used = payloads::used(tables, node);
        let mut added: Vec<AssignedPayload> =
            used.difference(&self.payloads).filter_map(|key| payloads::assigned(tables, *key)).collect();
        used.extend(driven.keys().filter(|key| self.payloads.contains(key)));
        let credentials = payloads::pull_credentials(tables, node);
        let new = credentials.iter().filter(|(key, _)| !self.payloads.contains(key));
        added.extend(new.map(|(key, auth)| payloads::assigned_credentials(*key, auth)));
        used.extend(credentials.keys());
        let provided = std::mem::take(&mut self.provided).into_iter();
        added.extend(provided.filter_map(|(key, value)| {
            payloads::assigned_provided_secret(tables, key, driven.get(&key)?, value)
        }));
        self.provider_errors.retain(|key, _| driven.get(key).is_some_and(|driven| driven.is_required));
        let withheld: BTreeMap<PayloadKey, String> = self
            .provider_errors
            .iter()
            .take(WITHHELD_REASONS_MAX)
            .map(|(key, why)| (*key, why.clone()))
            .collect();
        let payloads_removed: Vec<PayloadKey> = self.payloads.difference(&used).copied().collect();
        Difference { removed, changed, added, payloads_removed, withheld }
    }

    /// Returns the complete assignments, for a node whose copy is inconsistent.
    pub fn resync(&mut self, tables: &Tables, node: NodeId) -> Vec<AssignmentUpdate> {
        let Self { provided, provider_errors: refused, round, .. } = std::mem::take(self);
        *self = Self { provided, provider_errors: refused, round: round + 1, ..Self::default() };
        self.update(tables, node)
    }

    /// Returns the queries to secret providers that are necessary now, for tasks that the node has already received.
    pub fn provider_queries(&self, tables: &Tables, node: NodeId) -> PendingProviderQueries {
        let driven = payloads::provided_secrets(tables, node).into_iter();
        let due = driven.filter(|(key, driven)| {
            driven.is_required && !self.payloads.contains(key) && !self.provided.contains_key(key)
        });
        due.filter_map(|(key, driven)| Some(((self.round, key), payloads::provider_query(tables, &driven)?)))
            .collect()
    }

    /// Stores the response of a secret provider. The next update sends it to the node.
    pub fn provider_responded(&mut self, key: PayloadKey, answer: anyhow::Result<SensitiveBytes>) {
        if self.payloads.contains(&key) {
            return;
        }
        match answer {
            Ok(value) => {
                self.provider_errors.remove(&key);
                self.provided.insert(key, value);
            }
            Err(why) => drop(self.provider_errors.insert(key, withheld_reason(&why))),
        }
    }

    /// Splits the changes into updates of limited size. Payloads are sent before or together with the tasks that use
    /// them, and each spec is sent together with its first task.
    fn in_parts(
        &mut self,
        tables: &Tables,
        added: Vec<AssignedPayload>,
        changed: Vec<AssignedTask>,
        mesh: Vec<MeshUpdate>,
    ) -> Vec<AssignmentUpdate> {
        for payload in &added {
            let key = (payload.id, payload.version);
            self.payloads.insert(key);
            self.digest = self.digest.wrapping_add(payload_digest(key));
        }
        let mut parts: Vec<_> = batches(added, usize::MAX, |payload| payload.data.length())
            .into_iter()
            .map(|payloads| (payloads, Vec::new()))
            .collect();
        let mut counted = BTreeSet::new();
        let bytes_of = |task: &AssignedTask| {
            let key = (task.service, task.spec);
            let is_new = !self.specs.contains(&key) && counted.insert(key);
            encoded_bytes(task) + if is_new { encoded_bytes(&spec(tables, key)) } else { 0 }
        };
        let mut tasks = batches(changed, ASSIGNMENT_TASKS_MAX, bytes_of).into_iter();
        match parts.last_mut() {
            Some((_, last)) => *last = tasks.next().unwrap_or_default(),
            None => parts.push((Vec::new(), tasks.next().unwrap_or_default())),
        }
        parts.extend(tasks.map(|tasks| (Vec::new(), tasks)));
        parts.resize_with(parts.len().max(mesh.len()), Default::default);
        let mut mesh = mesh.into_iter();
        let part = |(payloads, tasks): (Vec<AssignedPayload>, Vec<AssignedTask>)| {
            let needed: BTreeSet<SentSpecKey> = tasks.iter().map(|task| (task.service, task.spec)).collect();
            let new = needed.into_iter().filter(|key| !self.specs.contains(key));
            let specs = new.filter_map(|key| spec(tables, key)).collect();
            tasks.iter().for_each(|task| self.learn(task));
            let applies_to = self.sequence;
            self.sequence += 1;
            AssignmentUpdate {
                applies_to,
                results_in: self.sequence,
                more: true,
                specs,
                tasks,
                payloads,
                mesh: mesh.next().unwrap_or_default(),
                ..Default::default()
            }
        };
        parts.into_iter().map(part).collect()
    }

    fn learn(&mut self, task: &AssignedTask) {
        let key = (task.service, task.spec);
        let digest = task_digest(task);
        let spec = self.specs.get(&key).cloned().unwrap_or_else(|| Arc::new(key));
        self.specs.insert(spec.clone());
        self.forget(task.id);
        self.digest = self.digest.wrapping_add(digest);
        self.tasks.insert(task.id, SentTask { digest, spec });
    }

    fn forget(&mut self, task: TaskId) {
        let Some(SentTask { digest, spec }) = self.tasks.remove(&task) else { return };
        self.digest = self.digest.wrapping_sub(digest);
        // Remove the spec if no other task uses it. Only two references then remain: `spec` in this function, and the
        // key in `specs`.
        if Arc::strong_count(&spec) == 2 {
            self.specs.remove(&spec);
        }
    }
}

fn is_changed(task: &AssignedTask, sent: Option<&SentTask>) -> bool {
    sent.is_none_or(|sent| sent.digest != task_digest(task))
}

/// Returns a task as its node receives it, or `None` if the task is not part of the assignments.
fn assigned(tables: &Tables, task: &Arc<Task>) -> Option<(TaskId, AssignedTask)> {
    let placed = task.status.state >= TaskState::Assigned && task.status.state != TaskState::Orphaned;
    let service = tables.services.get(task.service)?;
    let described = service.version_at(task.spec).is_some();
    let assigned = AssignedTask {
        id: task.id,
        service: task.service,
        slot: task.slot,
        spec: task.spec,
        desired: task.desired_on_node(),
        granted: task.granted.clone(),
        job_iteration: task.job_iteration,
        group: task.group.clone(),
        sandbox: sandbox_of(tables, service).map(Box::new),
        data: if task.should_run() || task.is_suspected {
            placement::assigned_data(tables, task)
        } else {
            Vec::new()
        },
    };
    (placed && described).then_some((task.id, assigned))
}

/// Returns a spec as its node receives it. It contains no registry credentials, because they are only sent while a task
/// needs them (see `payloads::pull_credentials`).
fn spec(tables: &Tables, (service, number): SentSpecKey) -> Option<AssignedSpec> {
    if let Some(attachment) = attached::find(tables, service) {
        return Some(attached::assigned_spec(tables, attachment));
    }
    let service = tables.services.get(service)?;
    let version = service.version_at(number)?;
    let spec = &version.spec;
    let task = TaskSpec { registry_auth: None, ..spec.task.clone() };
    Some(AssignedSpec {
        service: service.id,
        number,
        service_name: spec.name.clone(),
        service_labels: spec.labels.clone(),
        networks: mesh::assigned_networks(tables, &task),
        task: Arc::new(task),
        ports: service.ports.clone(),
    })
}

#[cfg(test)]
mod tests;
