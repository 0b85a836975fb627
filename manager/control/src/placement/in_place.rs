//! Places a task that only fits if it gets the resources, the host ports or the replica limit of its predecessor.
//!
//! Pure. The node prepares such a task while the predecessor runs, and starts it after the predecessor has ended.

use std::sync::Arc;

use model::object::{Node, Service, Task, TaskId, TaskSlot, TaskState};
use store::Tables;

use super::affinity::NodeAffinity;
use super::data::DataUsers;
use super::filter::{first_failure, static_failure};
use super::needs::Needs;
use super::nodes::NodeEntry;
use super::relations::relations_of;
use super::{PlacementState, TaskPlacement, has_data};

/// Returns the placement of `new` on the node of `old`, or `None` if it does not even fit there without `old`.
/// Also returns `None` if both fit, because the reason why `new` had to wait has just ended.
pub fn in_place_of(tables: &Tables, service: &Service, new: &Task, old: &Task) -> Option<TaskPlacement> {
    let node = tables.nodes.get(old.node?)?;
    let spec = service.spec_at(new.spec)?;
    if let (TaskSlot::Number(slot), true) = (new.slot, has_data(tables, service))
        && !DataUsers::of_services(tables)
            .locate(tables, (service, spec), new.members(), slot)
            .permits(node.id)
    {
        return None;
    }
    let needs = Needs::with_members(tables, spec, new.members());
    let fit_without = |omitted| {
        let (entry, replicas) = load_without(tables, service, node, omitted);
        first_failure(&needs, static_failure(&needs, node), &entry, replicas).is_none().then_some(entry)
    };
    let entry = fit_without(Some(old.id)).filter(|_| fit_without(None).is_none())?;
    meets_relations(tables, service, old).then(|| TaskPlacement {
        task: new.id,
        node: node.id,
        granted: entry.grants(&needs),
    })
}

fn meets_relations(tables: &Tables, service: &Service, old: &Task) -> bool {
    if relations_of(tables, service).is_empty() {
        return true;
    }
    let placement = PlacementState::new(tables);
    let mut affinity = NodeAffinity::of(tables, &placement, service);
    affinity.count_predecessor(&placement.nodes, old, -1);
    old.node.and_then(|node| placement.nodes.number(node)).is_some_and(|node| affinity.permits(node))
}

/// Returns the load of a node, and the number of its tasks that belong to the service.
fn load_without(
    tables: &Tables,
    service: &Service,
    node: &Arc<Node>,
    omitted: Option<TaskId>,
) -> (NodeEntry, u32) {
    let mut entry = NodeEntry::of(node);
    let mut replicas = 0;
    for task in tables.tasks_on_node(node.id).filter(|task| task.is_on_node() && Some(task.id) != omitted) {
        let is_own = task.service == service.id;
        if is_own && has_given_its_place(tables, task) {
            continue;
        }
        let granted = task.granted.as_deref().unwrap_or_default();
        entry.load.add(Needs::of_task(tables, task).as_ref(), granted, task.should_run());
        replicas += u32::from(is_own && task.should_run());
    }
    (entry, replicas)
}

/// Returns `true` if the task uses no resources yet, because it waits for the place of its predecessor.
pub fn waits_for_place(task: &Task) -> bool {
    task.takes_place_of_predecessor && task.desired <= TaskState::Ready
}

fn has_given_its_place(tables: &Tables, task: &Task) -> bool {
    let mut others = tables.tasks_of_slot(task.service, task.slot);
    others.any(|other| other.id != task.id && other.node == task.node && waits_for_place(other))
}
