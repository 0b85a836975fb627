//! Tests of which tasks must leave a node that has changed.

use super::*;

fn leaving(world: &PlacementWorld, node: u128) -> Vec<(TaskId, NodeFilter)> {
    let node = world.tables.nodes.get(NodeId(node)).expect("the node exists");
    unsuitable_tasks(&world.tables, node).into_iter().map(|(task, refusal)| (task, refusal.filter)).collect()
}

#[test]
fn task_leaves_a_node_that_violates_its_constraints() {
    let mut world = PlacementWorld::with_nodes(1);
    world.service(1, |spec| spec.task.placement.constraints = vec!["node.labels.zone != a".into()]);
    let task = world.task(1, 1);
    world.place();
    assert_eq!(leaving(&world, 1), []);
    world.node(1, |node| drop(node.spec.labels.insert("zone".into(), "a".into())));
    assert_eq!(leaving(&world, 1), [(task, NodeFilter::Constraints)]);
    let node = world.tables.nodes.get(NodeId(1)).expect("the node exists");
    let spec = world.tables.services.get(ServiceId(1)).expect("the service exists").spec();
    let refusal = fits(node, spec).expect_err("the constraint excludes zone a");
    assert_eq!(refusal.to_string(), "scheduling constraints not satisfied: node.labels.zone != a");

    for availability in [NodeAvailability::Pause, NodeAvailability::Drain] {
        let mut world = world.clone();
        world.node(1, |node| node.spec.availability = availability);
        assert_eq!(leaving(&world, 1), [], "nodes in state {availability} are skipped");
    }
    // The current spec of the service decides, even if the task has an older spec.
    world.service(1, |spec| spec.task.placement.constraints.clear());
    assert_eq!(leaving(&world, 1), []);
    assert!(
        fits(world.tables.nodes.get(NodeId(1)).expect("the node exists"), &ServiceSpec::default()).is_ok()
    );
}

#[test]
fn the_newest_tasks_leave_a_node_that_shrank() {
    let mut world = PlacementWorld::with_nodes(1);
    world.service(1, |spec| spec.task.resources.reservations.memory_bytes = 400 * MIB);
    world.service(2, |_| {});
    let old = world.task(1, 1);
    world.place();
    world.later(Duration::from_secs(1));
    let new = world.task(1, 2);
    world.task(2, 1);
    world.place();
    assert_eq!(leaving(&world, 1), []);
    world.node(1, |node| described(node).resources.memory_bytes = 500 * MIB);
    assert_eq!(leaving(&world, 1), [(new, NodeFilter::Resources)]);
    world.change_task(old, |task| task.desired = TaskState::Shutdown);
    assert_eq!(leaving(&world, 1), [], "a task that should stop does not count");
}

#[test]
fn task_leaves_a_node_without_its_granted_resource() {
    let mut world = PlacementWorld::with_nodes(1);
    world.node(1, |node| {
        described(node).resources.generic.insert("gpu".into(), names(&["a", "b"]));
    });
    world.service(1, |spec| {
        spec.task.resources.reservations.generic.insert("gpu".into(), request(1, &[]));
    });
    let tasks = world.tasks(1, 2);
    world.place();
    assert_eq!(leaving(&world, 1), []);
    world.node(1, |node| {
        described(node).resources.generic.insert("gpu".into(), names(&["b", "c"]));
    });
    assert_eq!(leaving(&world, 1), [(tasks[0], NodeFilter::Resources)]);
}
