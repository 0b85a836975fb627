//! Graphs of the last ten minutes: processors, memory, connections and network.

use std::time::Duration;

use askama::Template;
use model::engine_api::load::{Load, LoadPoint};
use model::limits::{LOAD_POINT_TIME, LOAD_POINTS_MAX};
use model::time::Timestamp;

use super::NodePageData;
use crate::graph::{Graph, GraphPoint};
use crate::page::PageContext;
use crate::part::Part;
use crate::text;

/// Time span from the left to the right edge of the graphs.
const WIDTH: Duration = LOAD_POINT_TIME.saturating_mul(LOAD_POINTS_MAX);

#[derive(Template)]
#[template(path = "node/resources.html")]
struct Resources {
    figures: Vec<Figure>,
}

struct Figure {
    name: &'static str,
    value: String,
    total: String,
    graph: Graph,
    note: String,
}

pub fn part(data: &NodePageData, context: &PageContext) -> Part {
    Part::new("resources", &Resources { figures: figures(data, context.now) })
}

fn figures(data: &NodePageData, now: Timestamp) -> Vec<Figure> {
    let node = data.overview().cloned().unwrap_or_default();
    let load = data.load.load.clone().unwrap_or_default();
    let graph = |name: &str, read: fn(&Load) -> Option<f64>, total: Option<f64>, limit: Option<f64>| {
        let points = points(&data.load.history, now, read);
        let highest = points.iter().map(|(_, value)| *value).fold(0.0, f64::max);
        Graph::new(format!("{name}, last 10 minutes"), &points, total.unwrap_or(highest * 1.25), limit)
    };
    let reserved =
        |amount: f64, text: String| if amount > 0.0 { format!("{text} reserved") } else { String::new() };
    let limit = |amount: f64| Some(amount).filter(|amount| *amount > 0.0);
    let memory = node.reserved_memory_bytes as f64;
    vec![
        Figure {
            name: "CPU",
            value: load.cpus.map(text::amount).unwrap_or_default(),
            total: format!("of {}", text::rate(node.cpus)),
            graph: graph("CPU", |load| load.cpus, Some(node.cpus), limit(node.reserved_cpus)),
            note: reserved(node.reserved_cpus, text::rate(node.reserved_cpus)),
        },
        Figure {
            name: "Memory",
            value: load.memory_bytes.map(text::bytes).unwrap_or_default(),
            total: format!("of {}", text::bytes(node.memory_bytes)),
            graph: graph(
                "Memory",
                |load| load.memory_bytes.map(|bytes| bytes as f64),
                Some(node.memory_bytes as f64),
                limit(memory),
            ),
            note: reserved(memory, text::bytes(node.reserved_memory_bytes)),
        },
        Figure {
            name: "Connections",
            value: format!("{}/s", text::rate(load.new_connections_per_second)),
            total: String::new(),
            graph: graph("Connections", |load| Some(load.new_connections_per_second), None, None),
            note: format!(
                "{} open, {}/s failed",
                load.open_connections,
                text::rate(load.failed_connections_per_second)
            ),
        },
        Figure {
            name: "Network",
            value: traffic(&load).map(|bytes| format!("{}/s", text::bytes(bytes))).unwrap_or_default(),
            total: String::new(),
            graph: graph("Network", |load| traffic(load).map(|bytes| bytes as f64), None, None),
            note: match (load.received_bytes_per_second, load.sent_bytes_per_second) {
                (Some(received), Some(sent)) => {
                    format!("{}/s received, {}/s sent", text::bytes(received), text::bytes(sent))
                }
                _ => String::new(),
            },
        },
    ]
}

/// Returns the sum of the received and sent bytes per second, or `None` if one of them is unknown.
fn traffic(load: &Load) -> Option<u64> {
    Some(load.received_bytes_per_second?.saturating_add(load.sent_bytes_per_second?))
}

/// Returns the points of a graph for the last ten minutes. `read` selects the value that the graph shows.
fn points(history: &[LoadPoint], now: Timestamp, read: fn(&Load) -> Option<f64>) -> Vec<GraphPoint> {
    let point = |point: &LoadPoint| {
        let age = now.since(Timestamp::from_rfc3339(&point.time)?);
        Some((1.0 - age.as_secs_f64() / WIDTH.as_secs_f64(), read(&point.load)?))
    };
    history.iter().filter_map(point).filter(|(time, _)| *time >= 0.0).collect()
}
