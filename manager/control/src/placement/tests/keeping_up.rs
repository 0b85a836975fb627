//! Tests that the placement state follows the tables, and that a pass checks only what has changed.

use std::collections::BTreeSet;

use model::object::task_error::{TaskCause, TaskError};

use super::*;

#[test]
fn a_pass_with_nothing_new_does_nothing() {
    let mut world = PlacementWorld::with_nodes(2);
    world.service(1, |spec| spec.task.resources.reservations.memory_bytes = 600 * MIB);
    world.tasks(1, 3);
    assert_eq!(world.place().waiting.len(), 1);
    // This pass assigns nothing. It only processes the node changes that the assignments have caused.
    assert_eq!(world.place(), PlacementResult::default());
    assert!(world.placement.is_quiet());
    assert_eq!(world.place(), PlacementResult::default());
}

type WorldChange = fn(&mut PlacementWorld, TaskId);

#[test]
fn waiting_task_is_placed_after_a_change_makes_it_fit() {
    #[rustfmt::skip]
    let cases: [(&str, WorldChange); 5] = [
        ("a task ended",      |world, first| world.ends(first, TaskState::Failed)),
        ("a task was deleted",    |world, first| world.remove_task(first)),
        ("a node was added",       |world, _| { world.node(9, |node| drop(node.spec.labels.insert("zone".into(), "a".into()))); }),
        ("a node got a label", |world, _| world.node(2, |node| drop(node.spec.labels.insert("zone".into(), "a".into())))),
        ("a node grew",       |world, _| world.node(1, |node| described(node).resources.memory_bytes = 2048 * MIB)),
    ];
    for (what, change) in cases {
        let mut world = PlacementWorld::with_nodes(2);
        world.node(1, |node| drop(node.spec.labels.insert("zone".into(), "a".into())));
        world.service(1, |spec| {
            spec.task.resources.reservations.memory_bytes = 600 * MIB;
            spec.task.placement.constraints = vec!["node.labels.zone == a".into()];
        });
        let [first, second] = [world.task(1, 1), world.task(1, 2)];
        world.place();
        assert_eq!(
            world.error(second),
            "no suitable node (insufficient resources on 1 node; scheduling constraints not satisfied on 1 node)"
        );
        change(&mut world, first);
        assert_eq!(world.place().assigned.len(), 1, "{what}");
        assert!(world.node_of(second).is_some(), "{what}");
    }
}

#[test]
fn a_task_for_one_node_waits_for_that_node() {
    let mut world = PlacementWorld::with_nodes(2);
    world.node(1, |node| node.spec.availability = NodeAvailability::Pause);
    world.service(1, |_| {});
    let task = world.task_in(1, TaskSlot::Node(NodeId(1)));
    let of_no_node = world.task_in(1, TaskSlot::Node(NodeId(7)));
    world.place();
    assert_eq!(world.error(task), "1 node not available for new tasks");
    assert_eq!(world.error(of_no_node), "1 node not available for new tasks");
    assert_eq!(world.place(), PlacementResult::default());
    world.node(1, |node| node.spec.availability = NodeAvailability::Active);
    world.place();
    assert_eq!(world.tables.tasks.get(task).expect("the task exists").status.state, TaskState::Assigned);
    world.node(7, |_| {});
    assert_eq!(world.place().assigned.len(), 1, "the node was added");
}

#[test]
fn syncing_reverts_a_placement_that_was_not_written() {
    let mut world = PlacementWorld::with_nodes(2);
    world.service(1, |spec| spec.task.resources.reservations.memory_bytes = 600 * MIB);
    let tasks = world.tasks(1, 3);
    let decided = place(&world.tables, &mut world.placement, world.now);
    assert_eq!((decided.assigned.len(), decided.waiting.len()), (2, 1));
    for task in &tasks {
        world.placement.sync_task(&world.tables, *task);
    }
    assert_eq!(state(&world.placement, &world), state(&PlacementState::new(&world.tables), &world));
    assert_eq!(world.place(), decided, "the same decision, including the reason");
}

#[test]
fn reason_is_reported_once_and_again_when_it_changes() {
    let mut world = PlacementWorld::with_nodes(1);
    world.service(1, |spec| spec.task.resources.reservations.memory_bytes = 600 * MIB);
    world.tasks(1, 3);
    assert_eq!(world.place().waiting.len(), 2);
    let newcomer = world.task(1, 9);
    let reason = TaskError::new(
        TaskCause::InsufficientResources,
        "no suitable node (insufficient resources on 1 node)",
    );
    assert_eq!(world.place().waiting, [(newcomer, reason)], "only the new task lacks its reason");
    world.node(1, |node| node.spec.availability = NodeAvailability::Pause);
    let changed = world.place().waiting;
    assert_eq!(changed.len(), 3);
    assert!(
        changed
            .iter()
            .all(|(_, reason)| &**reason == "no suitable node (1 node not available for new tasks)")
    );
}

#[test]
fn a_changed_spec_is_another_group_and_a_removed_service_places_nothing() {
    let mut world = PlacementWorld::with_nodes(1);
    world.service(1, |spec| spec.task.placement.constraints = vec!["node.id == gone".into()]);
    let old = world.task(1, 1);
    world.place();
    world.service(1, |spec| spec.task.placement.constraints.clear());
    let new = world.task(1, 1);
    world.place();
    assert_eq!((world.node_of(old), world.node_of(new)), (None, Some(1)));
    world.change_task(old, |task| task.desired = TaskState::Shutdown);
    world.change_task(new, |task| task.desired = TaskState::Shutdown);
    assert_eq!(world.place(), PlacementResult::default());
    assert_eq!(state(&world.placement, &world), state(&PlacementState::new(&world.tables), &world));
}

#[test]
fn changed_requirements_of_the_same_spec_version_are_recounted() {
    let mut world = PlacementWorld::with_nodes(1);
    world.service(1, |spec| spec.task.resources.reservations.memory_bytes = 600 * MIB);
    world.tasks(1, 2);
    world.place();
    assert_eq!(world.counts(), [1]);
    let mut service = Service::clone(world.tables.services.get(ServiceId(1)).expect("the service exists"));
    let mut spec = ServiceSpec::clone(service.spec());
    spec.task.resources.reservations.memory_bytes = 300 * MIB;
    service.current.spec = spec.into();
    world.write(ProposedChange::Service(ObjectWrite::update(service)));
    world.placement.sync_service(&world.tables, ServiceId(1));
    assert_eq!(state(&world.placement, &world), state(&PlacementState::new(&world.tables), &world));
    world.place();
    assert_eq!(world.counts(), [2]);
}

#[test]
fn a_removed_node_takes_nothing_and_its_tasks_are_forgotten_with_them() {
    let mut world = PlacementWorld::with_nodes(2);
    world.service(1, |_| {});
    let tasks = world.tasks(1, 2);
    world.place();
    world.remove_node(1);
    world.tasks(1, 2);
    world.place();
    assert_eq!(world.spread()[&2], 3);
    world.ends(tasks[0], TaskState::Orphaned);
    assert_eq!(state(&world.placement, &world), state(&PlacementState::new(&world.tables), &world));
    world.node(3, |_| {});
    let task = world.task(1, 5);
    world.place();
    assert_eq!(world.node_of(task), Some(3));
}

/// Returns everything that the placement state counts. The result does not depend on the order of earlier events.
pub(super) fn state(placement: &PlacementState, world: &PlacementWorld) -> Vec<String> {
    let mut lines = Vec::new();
    let ids: BTreeSet<NodeId> = world
        .tables
        .tasks
        .iter()
        .filter_map(|task| task.node)
        .chain(world.tables.nodes.iter().map(|node| node.id))
        .collect();
    for id in ids {
        match placement.nodes.find(id) {
            Some((_, entry)) => {
                let mut reserved = ReservationSums::default();
                for task in world.tables.tasks_on_node(id) {
                    let service = world.tables.services.get(task.service);
                    service.into_iter().for_each(|service| reserved.add(service, task));
                }
                assert_eq!(reserved, entry.load.reserved, "{id:?}");
                lines.push(format!("{id:?} {:?} {:?}", entry.load, entry.pinned));
            }
            None => lines.push(format!("{id:?} unknown")),
        }
    }
    for service in world.tables.services.iter() {
        let number = placement.service_number(service.id);
        let entry = number.and_then(|number| placement.services.get(number));
        let mut counts: Vec<(NodeId, u32)> = entry
            .iter()
            .flat_map(|entry| {
                entry.counts.iter().map(|(node, count)| (placement.nodes.entry(*node).id, *count))
            })
            .collect();
        counts.sort_unstable();
        let groups = entry.iter().flat_map(|entry| &entry.groups);
        let waiting: BTreeSet<(u64, TaskId)> = groups
            .filter_map(|(spec, group)| Some((spec, *group, placement.groups.get(*group)?)))
            .flat_map(|(spec, number, group)| {
                let waiting = group.queue.waiting.iter().map(|waiting| waiting.task);
                waiting
                    .filter(move |task| placement.queue_of(*task) == Some(number))
                    .map(|task| (*spec, task))
            })
            .collect();
        lines.push(format!("{:?} {counts:?} {waiting:?}", service.id));
    }
    lines
}
