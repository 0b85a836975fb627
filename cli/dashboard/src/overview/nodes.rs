//! Nodes as columns: their load, and their tasks. Tasks that wait for a suitable node have a column of their own.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use model::engine_api::overview::{ClusterOverview, NodeOverview, TaskOverview};
use model::object::{NodeAvailability, NodeRole, TaskState};
use model::time::Timestamp;

use crate::component::{Mark, Shape, Tone};
use crate::graph::Meter;
use crate::name::{self, Name};
use crate::part::{ListItems, Part};
use crate::{link, node, task, text};

/// Maximum number of tasks in a column. The page of the node shows all tasks.
const COLUMN_TASKS_MAX: usize = 40;

#[derive(Template)]
#[template(path = "overview/nodes.html")]
struct Nodes {
    items: ListItems,
}

#[derive(Template)]
#[template(path = "overview/node.html")]
struct Column {
    id: String,
    mark: Option<Mark>,
    name: Name,
    /// Address of the page of the node. `None` for the column of tasks without a node.
    link: Option<String>,
    note: String,
    content: ColumnHead,
    tasks: Vec<TaskLink>,
    /// Number of tasks that the column omits.
    more_tasks: u64,
}

/// What a column shows below the name of the node.
#[derive(Debug, PartialEq, Eq)]
enum ColumnHead {
    Load { cpu: Meter, memory: Meter },
    State { text: String, tone: Tone, details: String },
}

struct TaskLink {
    mark: Mark,
    name: Name,
    service: String,
    hue: u32,
    link: String,
    is_global: bool,
    /// `true` if the task is not on the node of this column: it moved to another node, or still waits for one.
    is_not_here: bool,
    /// New version of the service, if an update is in progress or paused and this task already runs the new version.
    /// Otherwise empty.
    version: String,
    note: String,
    /// Why the task waits or has failed. Long messages are cut off.
    error: String,
}

pub fn part(data: &ClusterOverview, now: Timestamp) -> Part {
    let versions: BTreeMap<&str, String> =
        data.services.iter().map(|service| (&*service.name, name::service_version(service))).collect();
    let ambiguous = ambiguous_names(data);
    let link = |task: &TaskOverview| {
        let mut link = task_link(task, &versions, now);
        if ambiguous.contains(short_service(task)) {
            link.name = Name::new(task.name.replacen(short_service(task), &task.service, 1));
        }
        link
    };
    let tasks =
        |tasks: &[TaskOverview]| -> Vec<TaskLink> { tasks.iter().take(COLUMN_TASKS_MAX).map(link).collect() };
    let mut columns: Vec<Column> = data
        .nodes
        .iter()
        .map(|node| Column {
            id: format!("node-{}", node.id),
            mark: node::deviation(node.state).map(|(mark, _)| mark),
            name: Name::new(&node.hostname),
            link: Some(link::node(&node.id)),
            note: note(node).into(),
            content: head(node, now),
            tasks: tasks(&node.tasks),
            more_tasks: node.tasks.len().saturating_sub(COLUMN_TASKS_MAX) as u64,
        })
        .collect();
    if !data.unassigned.is_empty() {
        let count = data.unassigned_count.max(data.unassigned.len() as u64);
        let tasks = tasks(&data.unassigned);
        columns.push(Column {
            id: "no-node".into(),
            mark: None,
            name: Name::new("No node"),
            link: None,
            note: text::count(count, "task"),
            content: state("", Tone::Plain, "Waiting for a suitable node"),
            more_tasks: count.saturating_sub(tasks.len() as u64),
            tasks,
        });
    }
    let items = columns.iter().map(|column| Part::new(column.id.clone(), column)).collect();
    Part::list("nodes", &Nodes { items: ListItems }, items)
}

/// Returns the name of the task's service without its stack.
fn short_service(task: &TaskOverview) -> &str {
    task.name.split_once('.').map_or(&task.name, |(service, _)| service)
}

/// Returns the short names that several services share, such as `web` for `shop_web` and `blog_web`. The page shows
/// tasks of these services with the name of their stack.
fn ambiguous_names(data: &ClusterOverview) -> BTreeSet<&str> {
    let tasks = data.nodes.iter().flat_map(|node| &node.tasks).chain(&data.unassigned);
    // Use the names from the tasks and from the list of services: the list can be incomplete, but only it contains
    // services without tasks.
    let listed = data
        .services
        .iter()
        .map(|service| (name::without_stack(&service.name, &service.stack), &*service.name));
    let services: BTreeSet<(&str, &str)> =
        tasks.map(|task| (short_service(task), &*task.service)).chain(listed).collect();
    let pairs = services.iter().zip(services.iter().skip(1));
    pairs.filter(|(one, next)| one.0 == next.0).map(|(one, _)| one.0).collect()
}

/// Returns the most important property of a node in one word, such as `drained` or `leader`. Can be empty.
pub fn note(node: &NodeOverview) -> &'static str {
    match node.availability {
        NodeAvailability::Drain if node.running_tasks > 0 => "draining",
        NodeAvailability::Drain => "drained",
        NodeAvailability::Pause => "paused",
        _ if node.leader => "leader",
        _ if node.role == NodeRole::Manager => "manager",
        _ => "",
    }
}

fn head(node: &NodeOverview, now: Timestamp) -> ColumnHead {
    let age = text::age(&node.since, now);
    let moved = node.tasks.iter().filter(|task| !task.moved_to.is_empty()).count() as u64;
    let moved = if moved == 0 { String::new() } else { format!("{} moved", text::count(moved, "task")) };
    if let Some((mark, text)) = node::deviation(node.state) {
        return state(&format!("{text} for {age}"), mark.tone, &moved);
    }
    match (node.used_cpus, node.used_memory_bytes) {
        (None, None) => state("", Tone::Plain, &format!("Ready for {age}, no load yet")),
        (cpus, memory) => ColumnHead::Load {
            cpu: Meter::new("CPU", cpus.unwrap_or_default(), node.reserved_cpus, node.cpus),
            memory: Meter::new(
                "Memory",
                memory.unwrap_or_default() as f64,
                node.reserved_memory_bytes as f64,
                node.memory_bytes as f64,
            ),
        },
    }
}

fn state(text: &str, tone: Tone, details: &str) -> ColumnHead {
    ColumnHead::State { text: text.into(), tone, details: details.into() }
}

fn task_link(task: &TaskOverview, versions: &BTreeMap<&str, String>, now: Timestamp) -> TaskLink {
    let is_moved = !task.moved_to.is_empty();
    let is_waiting = matches!(task.state, TaskState::New | TaskState::Pending);
    let has_failed = matches!(task.state, TaskState::Failed | TaskState::Rejected);
    TaskLink {
        mark: if is_moved {
            Mark::new(Shape::Arrow, Tone::Plain).labelled("moved")
        } else {
            task::mark(task.state)
        },
        name: Name::new(&task.name),
        service: task.service.clone(),
        hue: name::hue(&task.service, task.global),
        link: link::service(&task.service),
        is_global: task.global,
        is_not_here: is_moved || is_waiting,
        version: match versions.get(&*task.service) {
            Some(version) if task.updated => version.clone(),
            None if task.updated => "new".into(),
            _ => String::new(),
        },
        note: if is_moved {
            task.moved_to.clone()
        } else if is_waiting {
            text::age(&task.since, now)
        } else if has_failed {
            task::exit_code(&task.error).map(|code| format!("exit {code}")).unwrap_or_default()
        } else {
            String::new()
        },
        error: task::reason(&task.error),
    }
}
