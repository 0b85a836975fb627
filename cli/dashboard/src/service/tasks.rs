//! Table of the service's tasks. The table of a large service contains only some of them. Tasks that are not running
//! come first. The state of a task expands to its timeline.

use std::collections::BTreeMap;

use askama::Template;
use model::engine_api::load::{Load, TaskLoad};
use model::engine_api::service::SlotTask;
use model::object::{AccessRole, TaskState};

use super::ServiceData;
use crate::component::{CommandLine, Mark, PastTime, Shape, Tone};
use crate::name::{self, Name};
use crate::page::PageContext;
use crate::part::{ListItems, Part};
use crate::{link, task, text};

#[derive(Template)]
#[template(path = "service/tasks.html")]
struct Tasks {
    count: String,
    /// Command that lists all tasks. `None` if the table already contains all of them.
    command: Option<CommandLine>,
    has_connections: bool,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "service/task.html")]
struct TaskRow<'a> {
    task: &'a SlotTask,
    hue: u32,
    name: Name,
    mark: Mark,
    state: String,
    version: String,
    /// Address of a shell in the task. `None` if the task is not running, or if the user is not an admin.
    shell: Option<String>,
    link: String,
    node: Name,
    age: String,
    /// Columns with the load of the task: CPU, memory and, if `has_connections` is `true`, connections.
    load_columns: Vec<String>,
}

pub fn part(data: &ServiceData, context: &PageContext) -> Part {
    let explanation = &data.explanation;
    let shown = explanation.tasks.len() as u64;
    let status = &explanation.service_status;
    let is_complete = shown >= explanation.slots;
    let template = Tasks {
        count: if !is_complete {
            format!("{shown} of {} shown", text::count(explanation.slots, "task"))
        } else if data.kind().is_job() {
            format!("{} complete", status.completed_tasks)
        } else {
            format!("{} of {} running", status.running_tasks, status.desired_tasks)
        },
        command: (!is_complete).then(|| CommandLine::new("All", format!("swarm service ps {}", data.name()))),
        has_connections: has_connections(data),
        items: ListItems,
    };
    let images: BTreeMap<u64, &str> =
        data.history.iter().map(|version| (version.number, version.image.as_str())).collect();
    let loads: BTreeMap<&str, &TaskLoad> =
        data.load.tasks.iter().map(|task| (task.id.as_str(), task)).collect();
    let has_versions = explanation.tasks.windows(2).any(|pair| pair[0].spec_number != pair[1].spec_number);
    let row = |task: &SlotTask| {
        let load = loads.get(task.id.as_str()).and_then(|task| task.load.as_ref());
        let (mark, state) = state(task);
        let row = TaskRow {
            task,
            hue: name::task_hue(task.slot),
            name: Name::new(data.task_name(task.slot)),
            mark,
            state,
            version: version(
                images.get(&task.spec_number).copied().unwrap_or_default(),
                task.spec_number,
                has_versions,
            ),
            shell: (context.role == AccessRole::Admin && task.state == TaskState::Running).then(|| {
                // Link to the slot, because the task can be replaced before the user opens the shell. Tasks of global
                // services have no slot, so link to the task ID instead.
                if task.slot.is_none() {
                    link::shell(&task.id)
                } else {
                    link::shell(&task::name(data.name(), task.slot))
                }
            }),
            link: link::node(&task.hostname),
            node: Name::new(&task.hostname),
            age: text::age(&task.since, context.now),
            load_columns: load_columns(load, template.has_connections),
        };
        Part::new(format!("task-{}", task.id), &row)
    };
    Part::list("tasks", &template, explanation.tasks.iter().map(row).collect())
}

/// Returns the version of a task. If the service has tasks with different specs (`has_versions`), adds the number of the
/// spec, because both specs can have the same image.
pub(super) fn version(image: &str, spec_number: u64, has_versions: bool) -> String {
    let version = name::version(image, spec_number);
    if has_versions && !image.is_empty() { format!("{version} v{spec_number}") } else { version }
}

/// Returns `true` if the table needs columns for connections, because the service has published ports or connections.
fn has_connections(data: &ServiceData) -> bool {
    let load = data.load.load.as_ref();
    !data.service.endpoint.ports.is_empty() || load.is_some_and(|load| load.new_connections_per_second > 0.0)
}

fn load_columns(load: Option<&Load>, has_connections: bool) -> Vec<String> {
    let cpus = load.and_then(|load| load.cpus).map(|cpus| format!("{cpus:.2}"));
    let memory = load.and_then(|load| load.memory_bytes).map(text::bytes);
    let rate = |read: fn(&Load) -> f64| load.map(|load| text::rate(read(load)));
    let connections = [
        rate(|load| load.new_connections_per_second),
        rate(|load| load.failed_connections_per_second),
        load.and_then(|load| load.first_byte_ms).map(|milliseconds| format!("{milliseconds:.0} ms")),
    ];
    let connections = connections.into_iter().filter(|_| has_connections);
    [cpus, memory].into_iter().chain(connections).map(text::or_dash).collect()
}

fn state(task: &SlotTask) -> (Mark, String) {
    // A task with the state `running` and an error is on a node that is down.
    if task.state == TaskState::Running && !task.error.is_empty() {
        return (Mark::new(Shape::CrossedSquare, Tone::Bad), "Lost".into());
    }
    task::state(task.state)
}

#[cfg(test)]
mod tests {
    use model::engine_api::task::TaskEvent;

    use super::super::sample;
    use super::*;
    use crate::sample::context;

    #[test]
    fn state_has_a_shape() {
        #[rustfmt::skip]
        let cases = [ // state, error, shape, text
            (TaskState::Running,   "",                 Shape::Circle,        "Running"),
            (TaskState::Running,   "the node is down", Shape::CrossedSquare, "Lost"),
            (TaskState::Pending,   "no suitable node", Shape::DashedRing,    "Pending"),
            (TaskState::Preparing, "preparing",        Shape::HalfCircle,    "Preparing"),
            (TaskState::Failed,    "exit (1)",         Shape::CrossedSquare, "Failed"),
            (TaskState::Complete,  "",                 Shape::Check,         "Complete"),
        ];
        for (state_text, error, shape, expected) in cases {
            let task = SlotTask { state: state_text, error: error.into(), ..SlotTask::default() };
            let (mark, text) = state(&task);
            assert_eq!((mark.shape, text.as_str()), (shape, expected));
        }
    }

    #[test]
    fn large_service_shows_some_tasks_and_the_total() {
        let mut data = sample::running();
        data.explanation.slots = 10_000;
        let html = part(&data, &context()).to_html();
        assert!(
            html.contains("12 of 10000 tasks shown") && html.contains("swarm service ps shop_web"),
            "{html}"
        );
        assert_eq!(html.matches("<tr id=\"task-").count(), 12);
    }

    #[test]
    fn versions_of_tasks_differ_during_an_update() {
        #[rustfmt::skip]
        let cases = [ // image, spec, has several versions, text
            ("web:1.4", 3, false, "1.4"),
            ("web:1.4", 3, true,  "1.4 v3"),
            ("",        3, true,  "spec 3"), // a process
        ];
        for (image, spec_number, has_versions, expected) in cases {
            assert_eq!(version(image, spec_number, has_versions), expected);
        }
        let versions = |data| part(&data, &context()).to_html().matches(" v13").count();
        assert_eq!((versions(sample::running()), versions(sample::updating())), (0, 9));
    }

    #[test]
    fn shell_is_in_the_task_of_this_stack() {
        let html = part(&sample::running(), &context()).to_html();
        assert!(
            html.contains("shell?task=shop%5Fweb%2E1\""),
            "another service can have the name web: {html}"
        );
    }

    #[test]
    fn names_of_other_users_are_escaped() {
        let mut data = sample::pending();
        data.explanation.tasks[0].error = "\"><script>".into();
        data.explanation.tasks[0].hostname = "<script>".into();
        data.explanation.tasks[0].timeline =
            vec![TaskEvent { text: "<script>".into(), ..TaskEvent::default() }];
        assert!(!part(&data, &context()).to_html().contains("<script"));
    }
}
