//! The top of the page: state, properties and problems of the node.

use askama::Template;
use model::engine_api::node::{ManagerReachability, Node};
use model::engine_api::problem::Problem;
use model::object::{NodeAvailability, NodeRole, NodeState};
use model::time::Timestamp;

use super::NodePageData;
use super::tasks::NodeTask;
use crate::component::{CommandLine, Mark, Shape, Tone};
use crate::heading::{self, Heading};
use crate::name::Name;
use crate::page::PageContext;
use crate::part::Part;
use crate::text;

/// Returns the mark and the text for the state of a node, or `None` if the node is ready.
pub fn deviation(state: NodeState) -> Option<(Mark, &'static str)> {
    let (shape, tone, text) = match state {
        NodeState::Ready => return None,
        NodeState::Down => (Shape::CrossedSquare, Tone::Bad, "Down"),
        NodeState::Disconnected => (Shape::Bars, Tone::Warn, "Stopped"),
        NodeState::Unknown => (Shape::DashedRing, Tone::Warn, "Not connected"),
    };
    Some((Mark::new(shape, tone), text))
}

pub fn heading(data: &NodePageData, tasks: &[NodeTask<'_>], context: &PageContext) -> Part {
    let age = data.overview().map(|node| text::age(&node.since, context.now)).filter(|age| !age.is_empty());
    let (mark, state, details) = match deviation(data.node.status.state) {
        Some((mark, state)) => {
            let message = Some(text::capitalized(&data.node.status.message));
            let state = age.map_or(state.into(), |age| format!("{state} for {age}"));
            (mark, state, vec![message.filter(|message| !message.is_empty())])
        }
        None => {
            let (mark, state) = availability(data, tasks.len());
            let rate = data.load.load.as_ref().map(|load| load.new_connections_per_second);
            let details = vec![
                Some(text::count(tasks.len() as u64, "task")),
                rate.map(|rate| format!("{} connections/s", text::rate(rate))),
                age.map(|age| format!("ready for {age}")),
            ];
            (mark, state.into(), details)
        }
    };
    let details = details.into_iter().flatten().collect();
    Heading { hue: None, name: Name::new(data.name()), mark, state, details }.part()
}

/// Describes whether a node in the state `ready` receives new tasks.
fn availability(data: &NodePageData, tasks: usize) -> (Mark, &'static str) {
    let (shape, tone, text) = match data.node.spec.availability() {
        Some(NodeAvailability::Active) => (Shape::Check, Tone::Ok, "Ready"),
        Some(NodeAvailability::Pause) => (Shape::Bars, Tone::Plain, "Paused"),
        _ if tasks > 0 => (Shape::Bars, Tone::Busy, "Draining"),
        _ => (Shape::Bars, Tone::Plain, "Drained"),
    };
    (Mark::new(shape, tone), text)
}

pub fn facts(data: &NodePageData, context: &PageContext) -> Part {
    let node = &data.node;
    heading::facts(vec![
        ("Role", role(node)),
        ("Address", node.status.addr.clone()),
        ("Availability", node.spec.availability.clone()),
        ("Labels", labels(node)),
        ("System", system(node)),
        ("Runtimes", runtimes(node)),
        ("Certificate", certificate(node, context.now)),
    ])
}

fn role(node: &Node) -> String {
    match &node.manager_status {
        Some(manager) if manager.leader => "manager, leader".into(),
        Some(manager) if manager.reachability == ManagerReachability::Unreachable => {
            "manager, unreachable".into()
        }
        Some(_) if node.spec.role() == Some(NodeRole::Worker) => "manager, becomes a worker".into(),
        Some(_) => "manager".into(),
        None if node.spec.role() == Some(NodeRole::Manager) => "worker, becomes a manager".into(),
        None => node.spec.role.clone(),
    }
}

fn labels(node: &Node) -> String {
    let labels = node.spec.labels.iter();
    let labels =
        labels.map(|(key, value)| if value.is_empty() { key.clone() } else { format!("{key}={value}") });
    labels.collect::<Vec<_>>().join(", ")
}

fn system(node: &Node) -> String {
    let platform = &node.description.platform;
    let resources = &node.description.resources;
    let memory = u64::try_from(resources.memory_bytes).unwrap_or_default();
    let parts = [
        platform.os.clone(),
        platform.architecture.clone(),
        format!("{} CPUs", resources.nano_cpus as f64 / 1e9),
        text::bytes(memory),
    ];
    if platform.os.is_empty() { String::new() } else { parts.join(", ") }
}

fn runtimes(node: &Node) -> String {
    let runtime = |runtime: &String| match &**runtime {
        "docker" => format!("Docker {}", node.description.engine.engine_version),
        other => other.into(),
    };
    node.description.runtimes.iter().map(runtime).collect::<Vec<_>>().join(", ")
}

fn certificate(node: &Node, now: Timestamp) -> String {
    match Timestamp::from_rfc3339(&node.status.certificate_expires_at) {
        None => String::new(),
        Some(end) if end <= now => format!("expired {} ago", text::duration(now.since(end))),
        Some(end) => format!("valid for {}", text::duration(end.since(now))),
    }
}

#[derive(Template)]
#[template(path = "node/problems.html")]
struct Problems<'a> {
    problems: Vec<(&'a Problem, String, CommandLine)>,
    /// Problems that the node itself has reported, except those that the field `problems` already describes.
    reports: Vec<&'a String>,
}

/// Returns the part of the page that lists the problems of the node, or `None` if it has none.
pub fn problems(data: &NodePageData, context: &PageContext) -> Option<Part> {
    let problems: Vec<_> = data
        .overview
        .problems
        .iter()
        .filter(|problem| problem.object.kind == "node" && problem.object.id == data.node.id)
        .map(|problem| {
            let age = text::age(&problem.since, context.now);
            (problem, age, CommandLine::new(&problem.command.label, &problem.command.line))
        })
        .collect();
    let is_new =
        |report: &&String| !problems.iter().any(|(problem, ..)| problem.summary.contains(&***report));
    let reports: Vec<&String> = data.node.description.problems.iter().filter(is_new).collect();
    (!problems.is_empty() || !reports.is_empty())
        .then(|| Part::new("problems", &Problems { problems, reports }))
}
