//! Determines which nodes a change affects, and which parts of their assignments must be checked again.
//!
//! Pure. Not here: waking the sessions (`follow`, `session`), and computing the new assignments (`assignments`).

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{Attachment, Cluster, Node, NodeId, Task, TaskId, VolumeCopy};
use store::{AppliedChange, Tables};

use super::assignments::is_plain;
use super::{attached, mesh, payloads};

/// The part of a node's session data that a change affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AffectedPart {
    /// The node's cluster membership: its role, the list of managers and the trusted root CAs.
    Membership,
    /// `Membership` and `AllTasks` together. The node's mesh data is not affected.
    MembershipAndTasks,
    /// All tasks of the node, and the secrets and configs that they use.
    AllTasks,
    /// One task without secrets, configs, networks or registry credentials, as defined by `is_plain`.
    PlainTask(TaskId),
}

/// Calls `mark` with each node that a change affects, and with the affected part. `None` stands for all nodes.
pub fn for_each_affected_node(
    tables: &Tables,
    change: &AppliedChange,
    mut mark: impl FnMut(Option<NodeId>, AffectedPart),
) {
    match change {
        AppliedChange::Task { before, after } => {
            let node = |task: &Arc<Task>| task.node;
            let nodes = BTreeSet::from([before.as_ref().and_then(node), after.as_ref().and_then(node)]);
            // Ignore the task states that the node has reported itself, because the node already knows them. They only
            // matter if the task then no longer needs its secrets, configs, registry credentials or networks.
            let uses =
                |task: &Task| payloads::is_user(task) && payloads::has_references(tables, task) == Some(true);
            let pulls = |task: &Task| {
                payloads::is_pulling(task)
                    && payloads::registry_credentials(tables, (task.service, task.spec)).is_some()
            };
            let wanted = |task: &Arc<Task>| {
                let uses = (uses(task), pulls(task), mesh::is_attached(tables, task));
                (task.node, task.desired_on_node(), task.spec, is_assigned(task), uses, task.members().len())
            };
            if before.as_ref().map(wanted) != after.as_ref().map(wanted) {
                let Some(task) = after.as_ref().or(before.as_ref()) else { return };
                let is_plain = before.iter().chain(after).all(|task| is_plain(tables, task));
                let part = if is_plain { AffectedPart::PlainTask(task.id) } else { AffectedPart::AllTasks };
                nodes.into_iter().flatten().for_each(|node| mark(Some(node), part));
            }
        }
        AppliedChange::Node { before, after } => {
            let manager = |node: &Option<Arc<Node>>| node.as_ref().and_then(|node| node.manager.clone());
            if manager(before) != manager(after) {
                // Every node has a list of all managers, so a changed manager affects all nodes.
                mark(None, AffectedPart::Membership);
            }
            let Some(node) = after.as_ref().or(before.as_ref()) else { return };
            mark(Some(node.id), AffectedPart::MembershipAndTasks);
        }
        AppliedChange::Cluster { before, after } => {
            let keeps_tasks = before.as_ref().zip(after.as_ref()).is_some_and(|(before, after)| {
                before.registry_logins == after.registry_logins && before.stack_access == after.stack_access
            });
            mark(None, if keeps_tasks { AffectedPart::Membership } else { AffectedPart::MembershipAndTasks });
        }
        AppliedChange::Maintenance { before, after } => {
            for node in before.iter().chain(after).filter_map(|maintenance| maintenance.current()) {
                mark(Some(node), AffectedPart::Membership);
            }
        }
        AppliedChange::Payload { before, after } => {
            // Only the change of an existing secret or config matters. No task uses a new one yet, and tasks that will
            // use it cause changes of their own.
            let is_changed = before.as_ref().zip(after.as_ref()).is_some_and(|(before, after)| {
                before.newest().number != after.newest().number
                    || before.versions.len() != after.versions.len()
            });
            if let Some(payload) = after.as_ref().filter(|_| is_changed) {
                payloads::users(tables, payload.id)
                    .into_iter()
                    .for_each(|node| mark(Some(node), AffectedPart::AllTasks));
            }
        }
        AppliedChange::Attachment { before: None, after: Some(attachment) }
        | AppliedChange::Attachment { before: Some(attachment), after: None } => {
            mark(Some(attachment.node), AffectedPart::AllTasks);
        }
        AppliedChange::VolumeCopy { before, after } => {
            let assigned = |copy: &Arc<VolumeCopy>| (copy.expected, copy.is_outdated, copy.anonymous.clone());
            if before.as_ref().map(assigned) != after.as_ref().map(assigned) {
                before.iter().chain(after).for_each(|copy| mark(Some(copy.node), AffectedPart::AllTasks));
            }
        }
        AppliedChange::Attachment { .. }
        | AppliedChange::Service { .. }
        | AppliedChange::Network { .. }
        | AppliedChange::StackRevision { .. }
        | AppliedChange::VolumeJob { .. }
        | AppliedChange::ManagedCertificate { .. }
        | AppliedChange::Doubt { .. }
        | AppliedChange::NotificationTarget { .. }
        | AppliedChange::TrialRecord { .. } => {}
    }
}

/// Adds the services and tasks that a change affects in the mesh to `look`.
pub fn mark_mesh_change(look: &mut mesh::DirtyMesh, tables: &Tables, change: &AppliedChange) {
    match change {
        AppliedChange::Task { before, after } => {
            let Some(task) = after.as_ref().or(before.as_ref()) else { return };
            let seen = |task: &Arc<Task>| mesh::endpoint(tables, task);
            let is_other = before.as_ref().and_then(seen) != after.as_ref().and_then(seen);
            // Skip tasks of services outside the mesh. When a service enters or leaves the mesh, the change of the
            // service itself also covers its tasks.
            if is_other && mesh::is_in_mesh(tables, task.service) {
                look.mark_task(task.service, task.id);
            }
        }
        AppliedChange::Service { before, after } => {
            let Some(service) = after.as_ref().or(before.as_ref()) else { return };
            if mesh::affects_mesh(before.as_deref(), after.as_deref()) {
                look.mark_service(service.id);
            }
        }
        AppliedChange::Attachment { before, after } => {
            let Some(attachment) = after.as_ref().or(before.as_ref()) else { return };
            let seen = |attachment: &Arc<Attachment>| attached::endpoint(attachment);
            if before.as_ref().map(seen) != after.as_ref().map(seen) {
                look.mark_service(attached::service_id(attachment));
            }
        }
        AppliedChange::Cluster { before, after } => {
            let reads_traefik = |cluster: &Arc<Cluster>| cluster.http.settings.traefik_labels;
            if before.as_ref().is_some_and(reads_traefik) != after.as_ref().is_some_and(reads_traefik) {
                *look = mesh::DirtyMesh::all();
            }
        }
        AppliedChange::Node { .. }
        | AppliedChange::Payload { .. }
        | AppliedChange::Network { .. }
        | AppliedChange::StackRevision { .. }
        | AppliedChange::VolumeCopy { .. }
        | AppliedChange::VolumeJob { .. }
        | AppliedChange::ManagedCertificate { .. }
        | AppliedChange::Doubt { .. }
        | AppliedChange::NotificationTarget { .. }
        | AppliedChange::Maintenance { .. }
        | AppliedChange::TrialRecord { .. } => {}
    }
}

/// Returns `true` if a task in this state is part of the node's assignments.
fn is_assigned(task: &Task) -> bool {
    use model::object::TaskState::{Assigned, Orphaned};
    task.status.state >= Assigned && task.status.state != Orphaned
}
