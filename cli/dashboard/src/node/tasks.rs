//! The table of the tasks that run on the node.

use askama::Template;
use model::engine_api::task::Task;
use model::object::TaskState;
use model::object::stack::STACK_LABEL;

use super::NodePageData;
use super::drain::DrainEffect;
use crate::component::Mark;
use crate::page::PageContext;
use crate::part::{ListItems, Part};
use crate::task::{self, Reserved};
use crate::{link, name, text};

/// A task with the parts of its name.
#[derive(Clone, Debug)]
pub struct NodeTask<'a> {
    pub task: &'a Task,
    /// Name of the service, including its stack.
    pub service: &'a str,
    /// Name without the ID: `shop_web.1`, or `shop_web` for a task of a global service. Contains the stack, because the
    /// node can run tasks of several stacks.
    pub name: String,
    pub state: TaskState,
}

impl<'a> NodeTask<'a> {
    /// Returns `None` if the name of the task from the API is invalid.
    pub fn new(task: &'a Task) -> Option<Self> {
        // The name of a task has the format `SERVICE.SLOT.ID`, or `SERVICE.NODE.ID` for a global service.
        let service = task.name.rsplitn(3, '.').nth(2)?;
        let name = task::name(service, (task.slot != 0).then_some(task.slot));
        Some(Self { task, service, name, state: task.status.state })
    }

    /// Returns the name without the stack, such as `web.1` for `shop_web.1`. The cluster overview uses the same short
    /// names.
    pub fn short_name(&self) -> &str {
        name::without_stack(&self.name, self.task.labels.get(STACK_LABEL).map_or("", |stack| stack))
    }

    pub fn is_global(&self) -> bool {
        self.task.slot == 0
    }

    pub fn hue(&self) -> u32 {
        name::hue(self.service, self.is_global())
    }
}

/// Returns the tasks that use resources of the node, ordered by service and slot. Tasks of global services come last.
pub fn running(data: &NodePageData) -> Vec<NodeTask<'_>> {
    let is_on_node = |task: &NodeTask<'_>| task.state >= TaskState::Assigned && !task.state.is_final();
    let mut tasks: Vec<NodeTask<'_>> =
        data.tasks.iter().filter_map(NodeTask::new).filter(is_on_node).collect();
    tasks.sort_by_key(|task| (task.is_global(), task.service, task.task.slot, &task.task.id));
    tasks
}

#[derive(Template)]
#[template(path = "node/tasks.html")]
struct TasksTemplate {
    running: String,
    events: String,
    is_empty: bool,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "node/task.html")]
struct TaskRow<'a> {
    task: &'a NodeTask<'a>,
    link: String,
    mark: Mark,
    state: String,
    version: String,
    age: String,
    cpus: String,
    memory: String,
    reserved: String,
    effect: Option<Mark>,
    effect_text: String,
}

pub fn part(
    data: &NodePageData,
    tasks: &[NodeTask<'_>],
    effects: &[DrainEffect<'_>],
    context: &PageContext,
) -> Part {
    let rows = tasks.iter().zip(effects).map(|(task, effect)| {
        let row = row(data, task, effect, context);
        Part::new(format!("task-{}", task.task.id), &row)
    });
    let running = tasks.iter().filter(|task| task.state == TaskState::Running).count();
    let template = TasksTemplate {
        running: format!("{running} of {} running", tasks.len()),
        events: link::events("", data.name()),
        is_empty: tasks.is_empty(),
        items: ListItems,
    };
    Part::list("tasks", &template, rows.collect())
}

fn row<'a>(
    data: &NodePageData,
    shown: &'a NodeTask<'a>,
    effect: &DrainEffect<'_>,
    context: &PageContext,
) -> TaskRow<'a> {
    let spec = &shown.task.spec;
    let load =
        data.load.tasks.iter().find(|load| load.id == shown.task.id).and_then(|load| load.load.as_ref());
    let image = spec.container_spec.as_ref().map_or("", |container| &container.image);
    let reserved = Reserved::of(spec).memory_bytes;
    let (mark, state) = task::state(shown.task.status.state);
    let (effect, effect_text) = effect.describe();
    // Time since which the task has been in its state. Prefer the time in the overview, which comes from a manager,
    // because the clock of the node can be wrong.
    let known = data.overview().and_then(|node| node.tasks.iter().find(|task| task.id == shown.task.id));
    let since = known.map_or(&shown.task.status.timestamp, |task| &task.since);
    TaskRow {
        task: shown,
        link: link::service(shown.service),
        mark,
        state,
        version: name::version(image, shown.task.spec_number),
        age: text::age(since, context.now),
        cpus: text::or_dash(load.and_then(|load| load.cpus).map(|cpus| format!("{cpus:.2}"))),
        memory: text::or_dash(load.and_then(|load| load.memory_bytes).map(text::bytes)),
        reserved: text::or_dash((reserved > 0).then(|| text::bytes(reserved))),
        effect,
        effect_text,
    }
}
