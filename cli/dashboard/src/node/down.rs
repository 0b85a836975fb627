//! What users need to know about a node that is down: where its tasks went, and what to do next.

use std::collections::BTreeSet;
use std::net::IpAddr;

use askama::Template;
use model::object::{NodeRole, TaskState};

use super::NodePageData;
use super::tasks::NodeTask;
use crate::component::{CommandLine, Mark, Shape, Tone};
use crate::part::{ListItems, Part};
use crate::{link, text};

#[derive(Template)]
#[template(path = "node/lost_tasks.html")]
struct LostTasks {
    moved: String,
    is_empty: bool,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "node/lost_task.html")]
struct LostTask<'a> {
    task: &'a NodeTask<'a>,
    link: String,
    place: TaskPlace<'a>,
    mark: Mark,
}

/// Where the replacement of a task runs after the node of the task went down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TaskPlace<'a> {
    /// The replacement is on the node with this hostname.
    Moved(&'a str),
    /// There is no replacement, because the service is global and runs one task per node.
    Global,
    /// The replacement does not have a node yet.
    Missing,
    /// The page cannot show the replacement, because the overview of a large cluster contains no tasks.
    Unknown,
}

/// Returns the tasks that ran on the node when it went down, and where their replacements run.
fn lost(data: &NodePageData) -> Vec<(NodeTask<'_>, TaskPlace<'_>)> {
    let moved = data.overview().map_or(&[][..], |node| &node.tasks);
    // In a large cluster, the overview contains no tasks, so the page cannot show where the replacements run.
    let is_incomplete =
        data.overview.running_tasks > 0 && data.overview.nodes.iter().all(|node| node.tasks.is_empty());
    let was_running = |task: &NodeTask<'_>| {
        task.state == TaskState::Orphaned || task.state >= TaskState::Assigned && !task.state.is_final()
    };
    let mut tasks: Vec<NodeTask<'_>> =
        data.tasks.iter().filter_map(NodeTask::new).filter(was_running).collect();
    tasks.sort_by_key(|task| (task.is_global(), task.service, task.task.slot, &task.task.id));
    let mut slots = BTreeSet::new();
    tasks.retain(|task| slots.insert((task.service, task.task.slot)));
    let place = |task: &NodeTask<'_>| {
        let entry =
            moved.iter().find(|entry| entry.service == task.service && entry.name == task.short_name());
        match entry {
            Some(entry) => TaskPlace::Moved(&entry.moved_to),
            None if task.is_global() => TaskPlace::Global,
            None if is_incomplete => TaskPlace::Unknown,
            None => TaskPlace::Missing,
        }
    };
    tasks.into_iter().map(|task| (task.clone(), place(&task))).collect()
}

pub fn tasks(data: &NodePageData) -> Part {
    let lost = lost(data);
    let moved = lost.iter().filter(|(_, place)| matches!(place, TaskPlace::Moved(_))).count();
    let items = lost.iter().map(|(task, place)| {
        let mark = match place {
            TaskPlace::Moved(_) => Mark::new(Shape::Arrow, Tone::Plain),
            TaskPlace::Global | TaskPlace::Unknown => Mark::new(Shape::Circle, Tone::Plain),
            TaskPlace::Missing => Mark::new(Shape::DashedRing, Tone::Warn),
        };
        let row = LostTask { task, link: link::service(task.service), place: *place, mark };
        Part::new(format!("task-{}", task.task.id), &row)
    });
    let count = text::count(lost.len() as u64, "task");
    let is_known = lost.iter().all(|(_, place)| *place != TaskPlace::Unknown);
    let template = LostTasks {
        moved: if is_known { format!("{moved} of {count} moved to other nodes") } else { count },
        is_empty: lost.is_empty(),
        items: ListItems,
    };
    Part::list("tasks", &template, items.collect())
}

#[derive(Template)]
#[template(path = "node/next_steps.html")]
struct NextSteps {
    steps: Vec<NextStep>,
}

struct NextStep {
    title: &'static str,
    effect: String,
    command: CommandLine,
}

pub fn next_steps(data: &NodePageData) -> Part {
    Part::new("next-steps", &NextSteps { steps: steps(data) })
}

fn steps(data: &NodePageData) -> Vec<NextStep> {
    let name = data.reference();
    // Ignore the address if it is not an IP address: the node reports its address itself, so the text could contain
    // shell code.
    let address = Some(&*data.node.status.addr).filter(|text| text.parse::<IpAddr>().is_ok()).unwrap_or(name);
    let step = |title, effect: &str, label: &str, line| NextStep {
        title,
        effect: effect.into(),
        command: CommandLine::new(label, line),
    };
    let look = step(
        "Look at the machine",
        "The managers receive no messages from the node. The machine, its network or its daemon has stopped.",
        "Logs",
        format!("ssh {address} journalctl -u swarm -n 50"),
    );
    let lost = lost(data);
    let moved = lost.iter().find(|(_, place)| matches!(place, TaskPlace::Moved(_)));
    let wait = moved.map(|(task, _)| {
        let effect = "When the node returns, the tasks of each service are spread evenly again, according to its update settings.";
        step("Wait", effect, "Later", format!("swarm service rebalance {}", task.service))
    });
    let remove = if data.node.spec.role() == Some(NodeRole::Manager) {
        let effect = "Only if the node never returns. It then no longer counts as a manager that has failed, and can be removed.";
        step("Demote it", effect, "Demote", format!("swarm node demote {name}"))
    } else {
        let effect = "Only if the node never returns. The cluster no longer accepts its certificate.";
        step("Remove it", effect, "Remove", format!("swarm node rm {name}"))
    };
    [Some(look), wait, Some(remove)].into_iter().flatten().collect()
}
