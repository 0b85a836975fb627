//! Selects the tasks to which a forwarded connection can lead. Pure.

use std::cmp::Reverse;
use std::sync::Arc;

use model::object::{NodeState, Task, TaskState};
use store::Tables;

/// Maximum number of tasks that are tried for one connection of `swarm port-forward`. Together with `MESH_ANSWER_WAIT`,
/// it limits the time until the client gets an error.
const PORT_FORWARD_TASKS_MAX: usize = 5;

/// Returns the running tasks among `tasks` in the order in which they must be tried, at most `PORT_FORWARD_TASKS_MAX`.
/// Skips tasks on nodes that are down.
///
/// A primary task comes first, and then the ready tasks. `draw` is a random number that selects the first one, which distributes the connections
/// evenly. Other tasks come last, because they can have become ready in the meantime.
pub fn select<'t>(tables: &Tables, tasks: impl Iterator<Item = &'t Arc<Task>>, draw: u64) -> Vec<Arc<Task>> {
    let is_available = |task: &&Arc<Task>| {
        let node = task.node.and_then(|node| tables.nodes.get(node));
        task.status.state == TaskState::Running
            && task.desired < TaskState::Shutdown
            && node.is_some_and(|node| node.status.state != NodeState::Down)
    };
    let (mut ready, others): (Vec<_>, Vec<_>) =
        tasks.filter(is_available).cloned().partition(|task| task.status.ready);
    let first = draw % ready.len().max(1) as u64;
    ready.rotate_left(first as usize);
    ready.sort_by_key(|task| Reverse(task.status.primary_since));
    ready.extend(others);
    ready.truncate(PORT_FORWARD_TASKS_MAX);
    ready
}

#[cfg(test)]
mod tests {
    use model::object::{Node, NodeAvailability, NodeId, NodeRole, ServiceId, TaskId, TaskSlot};

    use super::*;

    #[test]
    fn ready_tasks_on_available_nodes_are_tried_first() {
        use TaskState::{Failed, Running, Shutdown, Starting};
        let mut tables = Tables::default();
        for (id, state) in [(1, NodeState::Ready), (2, NodeState::Down)] {
            let mut node = Node::new(NodeId(id), NodeRole::Worker, NodeAvailability::Active);
            node.status.state = state;
            tables.set(node.id, Some(Arc::new(node)));
        }
        let task = |(id, node, state, desired, ready): (u128, u128, TaskState, TaskState, bool)| {
            let mut task = Task::new(TaskId(id), ServiceId(1), TaskSlot::Number(id as u64), 1, desired);
            task.node = Some(NodeId(node));
            (task.status.state, task.status.ready) = (state, ready);
            Arc::new(task)
        };
        #[rustfmt::skip]
        let tasks = [ // ID, node, state, desired state, ready
            (1, 1, Running,  Running,  false), // its health check may succeed soon
            (2, 1, Running,  Running,  true),
            (3, 2, Running,  Running,  true),  // on a node that is down
            (4, 9, Running,  Running,  true),  // on a node that was removed
            (5, 1, Running,  Shutdown, true),
            (6, 1, Starting, Running,  false),
            (7, 1, Failed,   Running,  false),
            (8, 1, Running,  Running,  true),
            (9, 1, Running,  Running,  true),
        ].map(task);
        #[rustfmt::skip]
        let cases: [(u64, &[u128]); 4] = [ // random number, expected tasks
            (0, &[2, 8, 9, 1]), (1, &[8, 9, 2, 1]), (2, &[9, 2, 8, 1]), (u64::MAX, &[2, 8, 9, 1]),
        ];
        for (draw, expected) in cases {
            let selected = select(&tables, tasks.iter(), draw);
            assert_eq!(selected.iter().map(|task| task.id.0).collect::<Vec<_>>(), expected, "{draw}");
        }
        assert!(select(&tables, [].into_iter(), 7).is_empty());
        let many: Vec<_> = (10..90).map(|id| task((id, 1, Running, Running, true))).collect();
        assert_eq!(select(&tables, many.iter(), 3).len(), PORT_FORWARD_TASKS_MAX);
    }
}
