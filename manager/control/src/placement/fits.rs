//! Finds the tasks that must leave their node because the node or their service has changed.

use model::object::{Node, NodeAvailability, ServiceSpec, Task, TaskId, TaskState};
use store::Tables;

use super::filter::{FilterFailure, NodeFilter, failure_detail, unfit};
use super::needs::Needs;
use super::nodes::NodeEntry;

/// Checks whether a node meets the constraints and the platform of a spec. Free resources do not matter here.
pub fn fits(node: &Node, spec: &ServiceSpec) -> Result<(), FilterFailure> {
    fits_needs(node, &Needs::of(spec))
}

/// Returns `true` if a node has one of the platforms of a spec, whatever the constraints are.
pub fn has_platform(node: &Node, spec: &ServiceSpec) -> bool {
    unfit(&Needs { constraints: Vec::new(), admin_access: false, ..Needs::of(spec) }, node).is_none()
}

/// Returns the tasks that a node cannot keep, with the reasons: the node no longer meets the constraints or the
/// platform of the service's current spec, or no longer has the resources that the tasks have reserved. If resources
/// are missing, the newest tasks must leave. Only active nodes are checked, because other nodes keep or lose all of
/// their tasks.
pub fn unsuitable_tasks(tables: &Tables, node: &Node) -> Vec<(TaskId, FilterFailure)> {
    match node.spec.availability {
        NodeAvailability::Active => {}
        NodeAvailability::Pause | NodeAvailability::Drain => return Vec::new(),
    }
    let mut tasks: Vec<&Task> =
        tables.tasks_on_node(node.id).map(|task| &**task).filter(|task| runs(task)).collect();
    tasks.sort_by_key(|task| (task.meta.created_at, task.id));
    let mut entry = NodeEntry::of(node);
    let mut misfits = Vec::new();
    for task in tasks {
        let Some(service) = tables.services.get(task.service) else { continue };
        let Some(reserved) = Needs::of_task(tables, task) else { continue };
        let wanted = if task.spec == service.current.number {
            &reserved
        } else {
            &Needs::with_members(tables, service.spec(), task.members())
        };
        let granted = task.granted.as_deref().unwrap_or_default();
        let verdict = fits_needs(node, wanted).and_then(|()| entry.keeps(&reserved, granted));
        match verdict {
            Ok(()) => entry.load.add(Some(&reserved), granted, true),
            Err(refusal) => misfits.push((task.id, refusal)),
        }
    }
    misfits
}

fn runs(task: &Task) -> bool {
    task.is_on_node()
        && task.should_run()
        && task.main_task().is_none()
        && task.desired >= TaskState::Assigned
        && !super::waits_for_place(task)
}

fn fits_needs(node: &Node, needs: &Needs) -> Result<(), FilterFailure> {
    match unfit(needs, node) {
        None => Ok(()),
        Some(filter) => Err(FilterFailure { filter, detail: failure_detail(filter, needs, node) }),
    }
}

impl NodeEntry {
    /// Checks whether the node still has the resources for a task that runs there, in addition to the tasks that `self`
    /// already counts.
    fn keeps(
        &self,
        needs: &Needs,
        granted: &[model::object::resources::GenericGrant],
    ) -> Result<(), FilterFailure> {
        let amounts = Needs { generic: Vec::new(), ..needs.clone() };
        let detail =
            if self.has_room(&amounts) { self.missing(granted) } else { Some(self.shortage(&amounts)) };
        detail.map_or(Ok(()), |detail| Err(FilterFailure { filter: NodeFilter::Resources, detail }))
    }
}
