//! Nodes of a large cluster as tiles: a row per zone, a dot per task, and the usage as colour.

use std::collections::BTreeMap;

use askama::Template;
use model::engine_api::overview::{ClusterOverview, NodeOverview};
use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::{NodeAvailability, NodeRole, NodeState};

use super::nodes::note;
use crate::component::{Mark, Shape, Tone};
use crate::graph::percent;
use crate::part::{ListItems, Part};
use crate::{link, node, text};

/// Maximum number of nodes in a cluster whose tiles show a dot per task. In a larger cluster, no tile has dots.
const DOTTED_NODES_MAX: usize = 200;
/// Width of the space for the dots in a tile.
const DOTS_WIDTH: f64 = 50.0;
/// Maximum width of a dot, including the gap after it.
const DOT_STEP: f64 = 5.5;
/// Maximum number of dots in a tile. The dots of more tasks would be too narrow, so the tile shows a solid bar instead.
const DOTS_MAX: u64 = 25;
/// Maximum length of a tile's label in characters, without the `m` that marks managers.
const LABEL_CHARS_MAX: usize = 5;
/// Memory usage in percent from which a tile shows a warning.
const MEMORY_PERCENT_MAX: u64 = 95;

#[derive(Template)]
#[template(path = "overview/tiles.html")]
struct Tiles {
    has_dots: bool,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "overview/zone.html")]
struct ZoneRow {
    id: String,
    title: String,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "overview/tile.html")]
struct Tile {
    id: String,
    link: String,
    label: String,
    /// Hostname, problem and load of the node, for screen readers and for the line above the tiles.
    description: String,
    is_down: bool,
    /// Memory usage as a step of the colour scale, from 0 to 5 (see `level`).
    memory: u8,
    /// CPU usage as a step of the colour scale.
    cpu: u8,
    mark: Option<Mark>,
    /// SVG path that draws the tasks of the node as dots. Empty if the node has no tasks or the tile shows no dots.
    dots: String,
}

pub fn part(data: &ClusterOverview) -> Part {
    let has_dots = data.nodes.len() <= DOTTED_NODES_MAX;
    let has_zones = data.nodes.iter().any(|node| !node.zone.is_empty());
    let mut problems: BTreeMap<&str, &Problem> = BTreeMap::new();
    // `data.problems` is sorted by severity, so the first problem of each node is the most severe one.
    for problem in data.problems.iter().filter(|problem| problem.object.kind == "node") {
        problems.entry(&problem.object.id).or_insert(problem);
    }
    let mut zones: BTreeMap<String, Vec<Part>> = BTreeMap::new();
    for node in &data.nodes {
        let zone = match (&*node.zone, node.role) {
            ("", _) if has_zones => "no zone".into(),
            ("", NodeRole::Manager) => "managers".into(),
            ("", NodeRole::Worker) => "workers".into(),
            (zone, _) => format!("zone {zone}"),
        };
        let tile = tile(node, problems.get(&*node.id).copied(), has_dots);
        zones.entry(zone).or_default().push(Part::new(tile.id.clone(), &tile));
    }
    let zones = zones.into_iter().zip(0..).map(|((title, tiles), index)| {
        // The ID contains a number instead of the zone's name, because the name can contain characters that are invalid
        // in an ID.
        let id = format!("zone-{index}");
        Part::list(id.clone(), &ZoneRow { id, title, items: ListItems }, tiles)
    });
    Part::list("nodes", &Tiles { has_dots, items: ListItems }, zones.collect())
}

fn tile(node: &NodeOverview, problem: Option<&Problem>, has_dots: bool) -> Tile {
    let memory = percent(node.used_memory_bytes.unwrap_or_default() as f64, node.memory_bytes as f64);
    let cpu = percent(node.used_cpus.unwrap_or_default(), node.cpus);
    let is_down = node.state == NodeState::Down;
    let tasks = text::count(node.running_tasks, "task");
    let mut description = match (problem, is_down) {
        (Some(problem), _) => format!("{}: {}", node.hostname, problem.summary),
        (None, true) => format!("{}: down", node.hostname),
        (None, false) => node.hostname.clone(),
    };
    if !is_down {
        let separator = if problem.is_some() { ". M" } else { ": m" };
        description += &format!("{separator}emory {memory} %, CPU {cpu} %, {tasks}");
        let note = note(node);
        if !note.is_empty() {
            description += &format!(", {note}");
        }
    }
    Tile {
        id: format!("node-{}", node.id),
        link: link::node(&node.id),
        label: label(node),
        description,
        is_down,
        memory: level(memory),
        cpu: level(cpu),
        mark: mark(node, problem, memory),
        dots: if has_dots && !is_down { dots(node.running_tasks) } else { String::new() },
    }
}

fn mark(node: &NodeOverview, problem: Option<&Problem>, memory: u64) -> Option<Mark> {
    let is_failure = problem.is_some_and(|problem| problem.severity == ProblemSeverity::Error);
    if is_failure {
        Some(Mark::new(Shape::CrossedSquare, Tone::Bad))
    } else if let Some((mark, text)) = node::deviation(node.state) {
        Some(mark.labelled(text))
    } else if problem.is_some() || memory >= MEMORY_PERCENT_MAX {
        Some(Mark::new(Shape::Triangle, Tone::Warn))
    } else if node.availability != NodeAvailability::Active {
        Some(Mark::new(Shape::Bars, Tone::Warn))
    } else {
        None
    }
}

/// Returns the step of the colour scale, from 0 to 5, for a usage in percent.
fn level(percent: u64) -> u8 {
    match percent {
        0..25 => 0,
        25..45 => 1,
        45..60 => 2,
        60..75 => 3,
        75..90 => 4,
        _ => 5,
    }
}

/// Returns a short label for a node, from the end of its hostname: `07` for `eu-b-worker-07`. If the label of a manager
/// is a number, it gets the prefix `m`: `m1` for `eu-a-manager-1`.
fn label(node: &NodeOverview) -> String {
    let last = node.hostname.rsplit(['-', '_', '.']).next().unwrap_or_default();
    let digits = &last[last.trim_end_matches(|char: char| char.is_ascii_digit()).len()..];
    let is_short = last.chars().count() <= LABEL_CHARS_MAX || digits.is_empty();
    let label: String = if is_short { last } else { digits }.chars().take(LABEL_CHARS_MAX).collect();
    let is_number = !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_digit());
    if node.role == NodeRole::Manager && is_number { format!("m{label}") } else { label }
}

/// Returns an SVG path with one dot per task. The dots are narrower if there are many. More than `DOTS_MAX` tasks are a
/// solid bar.
fn dots(tasks: u64) -> String {
    if tasks > DOTS_MAX {
        return format!("M0 0h{DOTS_WIDTH}v4h-{DOTS_WIDTH}z");
    }
    let step = DOT_STEP.min(DOTS_WIDTH / tasks.max(1) as f64);
    let width = if step < DOT_STEP { step * 0.7 } else { 4.0 };
    (0..tasks).map(|index| format!("M{:.1} 0h{width:.1}v4h-{width:.1}z", index as f64 * step)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_is_the_part_that_differs() {
        #[rustfmt::skip]
        let cases = [
            ("eu-b-worker-07", NodeRole::Worker,  "07"),
            ("eu-a-manager-1", NodeRole::Manager, "m1"),
            ("worker12",       NodeRole::Worker,  "12"),
            ("manager3",       NodeRole::Manager, "m3"),
            ("node-3f9a",      NodeRole::Worker,  "3f9a"),
            ("i-0ab12cd3e",    NodeRole::Worker,  "0ab12"),
            ("database",       NodeRole::Manager, "datab"),
            ("höst-ünïcødé",   NodeRole::Worker,  "ünïcø"),
            ("",               NodeRole::Worker,  ""),
        ];
        for (hostname, role, expected) in cases {
            let node = NodeOverview { hostname: hostname.into(), role, ..NodeOverview::default() };
            assert_eq!(label(&node), expected, "{hostname}");
        }
    }

    #[test]
    fn dots_fit_into_the_tile() {
        assert_eq!(dots(0), "");
        assert_eq!(dots(2), "M0.0 0h4.0v4h-4.0zM5.5 0h4.0v4h-4.0z");
        assert_eq!(dots(20).matches('M').count(), 20);
        assert!(dots(20).contains("M47.5 0h"), "{}", dots(20));
        assert_eq!(dots(100_000), "M0 0h50v4h-50z");
        assert_eq!([0, 24, 25, 62, 96, 100].map(level), [0, 0, 1, 3, 5, 5]);
    }
}
