//! The top of the overview: the number of problems, and a row with the cause and a command for each problem. Without
//! problems, the heading is `All well`. A cluster without services has commands to start with.

use std::collections::BTreeSet;

use askama::Template;
use model::engine_api::overview::ClusterOverview;
use model::engine_api::problem::Problem;
use model::limits::OVERVIEW_PROBLEMS_MAX;
use model::object::NodeState;
use model::time::Timestamp;

use super::{is_new, rollouts};
use crate::component::{CommandLine, Mark, PastTime};
use crate::name::{self, Name};
use crate::page::PageContext;
use crate::part::{ListItems, Part};
use crate::{link, text};

#[derive(Template)]
#[template(path = "overview/problems.html")]
struct Problems {
    title: String,
    is_well: bool,
    /// Number of updates in progress, such as `1 rollout`. Empty if there are none.
    rollouts: String,
    summary: String,
    leader: String,
    /// Feature level of the cluster, if the daemon reports it.
    level: Option<u32>,
    /// State of an unfinished upgrade. While nodes have different versions, a problem contains this text instead.
    upgrade: Option<String>,
    has_rows: bool,
    items: ListItems,
    first_steps: Vec<FirstStep>,
}

/// A command that the page suggests for a cluster without services.
struct FirstStep {
    title: &'static str,
    details: &'static str,
    command: CommandLine,
}

/// A row of the page that describes a problem, or an update in progress.
#[derive(Template)]
#[template(path = "overview/issue.html")]
pub struct IssueRow {
    pub id: String,
    pub mark: Mark,
    pub name: Name,
    pub link: String,
    /// Type and location of the object: `service in shop`.
    pub place: String,
    pub summary: String,
    pub effect: String,
    pub age: String,
    pub since: Option<PastTime>,
    pub command: CommandLine,
}

/// Returns the heading of the page: the number of problems, such as `2 problems`, or `All well`. For a cluster without
/// services and problems, the heading is `No services yet`.
pub fn title(data: &ClusterOverview, filter: &str) -> String {
    match data.problems.len() as u64 {
        0 if data.known_problems > 0 => text::count(data.known_problems, "known problem"),
        0 if is_new(data, filter) => "No services yet".into(),
        0 => "All well".into(),
        problems if problems >= OVERVIEW_PROBLEMS_MAX as u64 => format!("{problems}+ problems"),
        problems => text::count(problems, "problem"),
    }
}

pub fn part(data: &ClusterOverview, filter: &str, context: &PageContext) -> Part {
    let rollouts: Vec<IssueRow> = rollouts::rows(data, context.now);
    let is_new = is_new(data, filter);
    let is_new_text = |text: &String| data.problems.iter().all(|problem| problem.effect != *text);
    let mut template = Problems {
        title: title(data, filter),
        is_well: data.problems.is_empty() && !is_new && data.known_problems == 0,
        rollouts: match rollouts.len() as u64 {
            0 => String::new(),
            count => text::count(count, "rollout"),
        },
        summary: summary(data),
        leader: data.leader.clone(),
        level: data.upgrade.as_ref().map(|upgrade| upgrade.level),
        upgrade: data
            .upgrade
            .as_ref()
            .and_then(|upgrade| upgrade.summary())
            .filter(is_new_text)
            .map(|text| text.replace('`', "")),
        has_rows: false,
        items: ListItems,
        first_steps: if is_new { first_steps() } else { Vec::new() },
    };
    let mut ids = BTreeSet::new();
    let problems = data.problems.iter().map(|problem| row(problem, data, context.now));
    let items: Vec<Part> = problems
        .chain(rollouts)
        .map(|mut row| {
            // Change the ID of a row if another row has the same: an object can have several problems of the same type.
            while !ids.insert(row.id.clone()) {
                row.id.push('+');
            }
            Part::new(row.id.clone(), &row)
        })
        .collect();
    template.has_rows = !items.is_empty();
    Part::list("problems", &template, items)
}

/// Returns the numbers of nodes and tasks, such as `7 of 8 nodes ready · 40 tasks`. Omits the number of ready nodes or
/// running tasks if it equals the total.
fn summary(data: &ClusterOverview) -> String {
    let total = data.nodes.len() as u64;
    let ready = data.nodes.iter().filter(|node| node.state == NodeState::Ready).count() as u64;
    let running = data.running_tasks;
    let desired = data.desired_tasks;
    let nodes = if ready < total {
        format!("{ready} of {} ready", text::count(total, "node"))
    } else {
        text::count(total, "node")
    };
    let tasks = if running < desired {
        format!("{running} of {} running", text::count(desired, "task"))
    } else {
        text::count(running, "task")
    };
    if desired == 0 { nodes } else { format!("{nodes} · {tasks}") }
}

fn first_steps() -> Vec<FirstStep> {
    let step =
        |title, details, label, line| FirstStep { title, details, command: CommandLine::new(label, line) };
    vec![
        step("Run an application", "In the folder of its compose.yaml", "Deploy", "swarm stack deploy"),
        step(
            "Run one image",
            "With 3 tasks and a published port",
            "Create",
            "swarm service create --name web --replicas 3 -p 80:80 nginx",
        ),
        step("Add a machine", "Prints the command to run there", "Join", "swarm join-token worker"),
    ]
}

fn row(problem: &Problem, data: &ClusterOverview, now: Timestamp) -> IssueRow {
    let object = &problem.object;
    let (name, place, link) = match &*object.kind {
        "node" => {
            let zone = data.nodes.iter().find(|node| node.id == object.id).map_or("", |node| &node.zone);
            let place = if zone.is_empty() { "node".into() } else { format!("node in zone {zone}") };
            (&*object.name, place, link::node(&object.id))
        }
        "service" => {
            let service = data.services.iter().find(|service| service.id == object.id);
            let stack = service.map_or("", |service| &service.stack);
            (name::without_stack(&object.name, stack), service_place(stack), link::service(&object.name))
        }
        kind => (&*object.name, kind.to_owned(), link::OVERVIEW.into()),
    };
    IssueRow {
        id: format!("problem-{}-{}", problem.kind, object.id),
        mark: Mark::of_severity(problem.severity),
        name: Name::new(name),
        link,
        place,
        summary: problem.summary.clone(),
        effect: problem.effect.clone(),
        age: text::age(&problem.since, now),
        since: PastTime::parse(&problem.since),
        command: CommandLine::new(&problem.command.label, &problem.command.line),
    }
}

pub fn service_place(stack: &str) -> String {
    if stack.is_empty() { "service".into() } else { format!("service in {stack}") }
}
