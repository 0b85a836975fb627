//! Tasks of the overview: by node, and without a node. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::engine_api::overview::TaskOverview;
use model::object::stack::STACK_LABEL;
use model::object::{NodeId, Service, Task, TaskSlot, TaskState};
use store::Tables;

use crate::service::count::{has_two_specs, matches_spec};

/// Maximum number of tasks without a node in the response of `/swarm/x/overview`.
const OVERVIEW_UNASSIGNED_TASKS_MAX: usize = 100;

/// Returns the tasks that should run on a node, ordered by name. Omits tasks that have completed.
pub fn on_node(tables: &Tables, node: NodeId) -> Vec<TaskOverview> {
    let tasks = tables.tasks_on_node(node);
    sorted(tables, tasks.filter(|task| is_shown(task)))
        .into_iter()
        .filter_map(|task| describe(tables, task))
        .collect()
}

/// Returns the tasks that a node was running when it went down, with the nodes that run their replacements. Omits tasks
/// that were not replaced, such as those of global services.
pub fn moved_from(tables: &Tables, node: NodeId) -> Vec<TaskOverview> {
    let was_running = |task: &&Arc<Task>| task.is_on_node() || task.status.state == TaskState::Orphaned;
    let mut slots = BTreeSet::new();
    let tasks = sorted(tables, tables.tasks_on_node(node).filter(was_running));
    let moved = tasks.into_iter().filter_map(|task| {
        let is_replacement =
            |other: &&Arc<Task>| other.should_run() && other.node.is_some_and(|other| other != node);
        let replacement = tables.tasks_of_slot(task.service, task.slot).find(is_replacement)?;
        let moved_to = tables.nodes.get(replacement.node?)?.hostname_or_id();
        // The node can have several old tasks of the same slot. Only the first one is returned.
        let is_first = slots.insert((task.service, task.slot));
        is_first.then_some(TaskOverview { moved_to, ..describe(tables, task)? })
    });
    moved.collect()
}

/// Describes the tasks in `waiting`, which are not assigned to a node yet: at most `OVERVIEW_UNASSIGNED_TASKS_MAX`.
pub fn unassigned(tables: &Tables, waiting: &[&Arc<Task>]) -> Vec<TaskOverview> {
    let shown = sorted(tables, waiting.iter().copied().take(OVERVIEW_UNASSIGNED_TASKS_MAX));
    shown.into_iter().filter_map(|task| describe(tables, task)).collect()
}

/// Returns `true` if the task should run and has not completed.
pub fn is_shown(task: &Task) -> bool {
    task.should_run() && task.status.state != TaskState::Complete
}

/// Sorts tasks by service and slot: `web.2` comes before `web.10`.
fn sorted<'a>(tables: &Tables, tasks: impl Iterator<Item = &'a Arc<Task>>) -> Vec<&'a Arc<Task>> {
    let mut tasks: Vec<_> = tasks.collect();
    tasks.sort_by_key(|task| {
        (tables.services.get(task.service).map(|service| service.name()), task.slot, task.id)
    });
    tasks
}

fn describe(tables: &Tables, task: &Task) -> Option<TaskOverview> {
    let service = tables.services.get(task.service)?;
    let name = short_name(service);
    Some(TaskOverview {
        id: task.id.to_string(),
        name: match task.slot {
            TaskSlot::Number(number) => format!("{name}.{number}"),
            TaskSlot::Node(_) => name.into(),
        },
        service: service.name().into(),
        state: task.status.state,
        since: task.state_since().to_rfc3339(),
        global: matches!(task.slot, TaskSlot::Node(_)),
        updated: has_two_specs(service) && matches_spec(tables, service, task),
        error: task.status.error.to_string(),
        moved_to: String::new(),
    })
}

/// Returns the name of a service without the name of its stack.
fn short_name(service: &Service) -> &str {
    let name = service.name();
    let stack = service.spec().labels.get(STACK_LABEL);
    stack.and_then(|stack| name.strip_prefix(&**stack)?.strip_prefix('_')).unwrap_or(name)
}
