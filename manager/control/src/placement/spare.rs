//! Finds out whether the other nodes have enough free resources for the tasks of a node that fails.
//!
//! Pure. Only reservations count. Tasks that could not leave their node anyway, because of their data or their
//! constraints, are no lack of capacity.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::volume::local_data;
use model::object::{NodeId, Service, ServiceMode};
use model::time::Timestamp;
use store::Tables;

use super::filter::static_failure;
use super::needs::Needs;
use super::nodes::NodeEntry;

/// Number of nodes whose failure is checked, for each resource: those with the largest reservations.
const CHECKED_NODES_MAX: usize = 4;

/// Tasks that could not run anywhere if their node failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StrandedTasks {
    pub node: NodeId,
    pub tasks: usize,
    /// Time at which the newest of these tasks was created.
    pub since: Timestamp,
}

/// A task with a reservation that can move to another node, and the time of its creation.
type MovableTask<'a> = (&'a Needs, Timestamp);

/// Returns the checked node whose failure would leave the most tasks without a node.
pub fn worst_failure(tables: &Tables) -> Option<StrandedTasks> {
    let reserves = |service: &Arc<Service>| {
        let reserved = &service.spec().task.resources.reservations;
        !service.removed && (reserved.nano_cpus > 0 || reserved.memory_bytes > 0)
    };
    let reserving = tables
        .services
        .iter()
        .filter(|service| reserves(service) || tables.member_services(service.name()).any(reserves));
    let services: Vec<_> = reserving.map(|service| (service, Needs::of_new_task(tables, service))).collect();
    if services.is_empty() {
        return None;
    }
    let mut entries: BTreeMap<NodeId, NodeEntry> =
        tables.nodes.iter().map(|node| (node.id, NodeEntry::of(node))).collect();
    let mut movable: BTreeMap<NodeId, Vec<MovableTask<'_>>> = BTreeMap::new();
    for (service, needs) in &services {
        let spec = service.spec();
        let can_move = matches!(spec.mode, ServiceMode::Replicated { .. })
            && local_data(&spec.task.container).is_empty();
        // An update can briefly run two tasks in a slot, which is no lasting problem.
        let mut slots = BTreeSet::new();
        let tasks = tables.tasks_of_service(service.id).filter(|task| task.is_on_node() && task.should_run());
        for task in tasks.filter(|task| slots.insert(task.slot)) {
            let Some(entry) = task.node.and_then(|node| entries.get_mut(&node)) else { continue };
            entry.load.add(Some(needs), &[], true);
            movable.entry(entry.id).or_default().extend(can_move.then_some((needs, task.meta.created_at)));
        }
    }
    let largest = |amount: fn(&Needs) -> i64| {
        let sum = |tasks: &[MovableTask<'_>]| {
            tasks.iter().map(|(needs, _)| i128::from(amount(needs))).sum::<i128>()
        };
        let mut nodes: Vec<_> = movable.iter().map(|(node, tasks)| (Reverse(sum(tasks)), *node)).collect();
        nodes.sort_unstable();
        nodes.into_iter().take(CHECKED_NODES_MAX).map(|(_, node)| node)
    };
    let checked: BTreeSet<NodeId> =
        largest(|needs| needs.memory_bytes).chain(largest(|needs| needs.nano_cpus)).collect();
    let failures = checked
        .into_iter()
        .filter_map(|node| stranded(tables, node, movable[&node].clone(), entries.clone()));
    failures.max_by_key(|failure| (failure.tasks, Reverse(failure.node)))
}

/// Places the tasks of a node on the first other nodes with room, the largest tasks first.
fn stranded(
    tables: &Tables,
    failed: NodeId,
    mut tasks: Vec<MovableTask<'_>>,
    mut entries: BTreeMap<NodeId, NodeEntry>,
) -> Option<StrandedTasks> {
    tasks.sort_by_key(|(needs, _)| Reverse((needs.memory_bytes, needs.nano_cpus)));
    tasks.retain(|(needs, _)| {
        let others = || tables.nodes.iter().filter(|node| node.id != failed);
        let is_suitable = |node: &&Arc<_>| static_failure(needs, node).is_none();
        let target = others().filter(|node| entries[&node.id].has_room(needs)).find(is_suitable);
        match target.and_then(|node| entries.get_mut(&node.id)) {
            Some(entry) => {
                entry.load.add(Some(needs), &[], true);
                false
            }
            None => others().any(|node| is_suitable(&node)),
        }
    });
    let since = tasks.iter().map(|(_, created_at)| *created_at).max()?;
    Some(StrandedTasks { node: failed, tasks: tasks.len(), since })
}
