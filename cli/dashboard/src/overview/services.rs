//! The table of services, in the order of their names. Services of a stack have a common heading.

use std::collections::BTreeMap;

use askama::Template;
use model::engine_api::overview::{ClusterOverview, ServiceOverview, StackOverview};
use model::engine_api::problem::{Problem, ServiceState};
use model::limits::LOAD_POINT_TIME;
use model::object::service::UpdateState;
use model::time::Timestamp;

use crate::component::{CommandLine, Mark, PastTime};
use crate::graph::Spark;
use crate::name::{self, Name};
use crate::part::{ListItems, Part};
use crate::{link, text, verdict};

/// Width of the bar that shows the tasks of a service.
const PIPS_WIDTH: f64 = 72.0;
const PIP_GAP: f64 = 1.5;
/// Width of the outline of a missing task. Must equal the line width of the class `wait` in `assets/style.css`.
const PIP_OUTLINE: f64 = 1.2;
/// Maximum number of tasks for which the bar of a service has one segment per task.
const PIPS_MAX: u64 = 12;

#[derive(Template)]
#[template(path = "overview/services.html")]
struct Services {
    /// `true` if the daemon must apply the filter, because the page does not contain all services.
    is_partial: bool,
    is_empty: bool,
    filter: String,
    /// Number of services that match the filter, but that the table omits.
    more: u64,
    items: ListItems,
}

/// A section of the table: the services of one stack, or all services without a stack.
#[derive(Template)]
#[template(path = "overview/group.html")]
struct Group<'a> {
    id: String,
    stack: &'a str,
    revision: u64,
    deployed: Option<PastTime>,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "overview/service.html")]
struct Row<'a> {
    id: String,
    service: &'a ServiceOverview,
    name: Name,
    link: String,
    hue: u32,
    /// Mark and text for a service whose tasks have all completed. The row shows them instead of the number of tasks.
    job_state: Option<(Mark, String)>,
    is_degraded: bool,
    pips: Vec<Pip>,
    version: VersionCell,
    cpu: String,
    memory: String,
    connections: String,
    failures: String,
    /// Server errors of the routes, such as `3 of 552`.
    errors: String,
    trend: Option<Spark>,
    age: String,
}

struct VersionCell {
    /// Version before the update. Empty if no update is in progress or paused, or if the version does not change.
    old: String,
    new: String,
    /// Number of updated tasks, such as `3/12`. Empty if no update is in progress or paused.
    progress: String,
}

/// A segment of the bar that shows the tasks of a service: one task, or all tasks in the same state if there are many.
#[derive(Debug, PartialEq)]
struct Pip {
    x: String,
    width: String,
    class: &'static str,
}

pub fn part(data: &ClusterOverview, filter: &str, now: Timestamp) -> Part {
    let stacks: BTreeMap<&str, &StackOverview> =
        data.stacks.iter().map(|stack| (&*stack.name, stack)).collect();
    let mut groups: BTreeMap<&str, Vec<Part>> = BTreeMap::new();
    for service in &data.services {
        let row = row(service, &data.problems, now);
        groups.entry(&service.stack).or_default().push(Part::new(row.id.clone(), &row));
    }
    let groups = groups.into_iter().zip(0..).map(|((name, rows), index)| {
        let stack = stacks.get(name);
        let group = Group {
            // The ID contains a number instead of the stack's name, because the name can contain characters that are
            // invalid in an ID.
            id: format!("stack-{index}"),
            stack: name,
            revision: stack.map_or(0, |stack| stack.revision),
            deployed: stack.and_then(|stack| PastTime::parse(&stack.deployed_at)),
            items: ListItems,
        };
        Part::list(group.id.clone(), &group, rows)
    });
    let more = data.service_count.saturating_sub(data.services.len() as u64);
    let template = Services {
        is_partial: more > 0 || !filter.is_empty(),
        is_empty: data.services.is_empty(),
        filter: filter.into(),
        more,
        items: ListItems,
    };
    Part::list("services", &template, groups.collect())
}

/// Returns the value at the upper edge of a service's connection graph: the maximum of `values`, rounded up to a number
/// that starts with 1, 2 or 5. The scale therefore rarely changes.
///
/// Each service has its own scale, because the graph of a small service would be flat next to a large one. To compare
/// services, users read the number of connections in its own column. The result is at least 1, so that less than one
/// connection per second always looks small.
fn scale_max(values: &[f64]) -> f64 {
    let max = values.iter().copied().fold(1.0, f64::max);
    let base = 10_f64.powf(max.log10().floor());
    [1.0, 2.0, 5.0, 10.0].into_iter().map(|step| step * base).find(|step| *step >= max).unwrap_or(max)
}

fn row<'a>(service: &'a ServiceOverview, problems: &[Problem], now: Timestamp) -> Row<'a> {
    let load = service.load.as_ref();
    let is_updating = service.update_state.is_some_and(UpdateState::is_unfinished);
    // `abs` converts -0, which is the sum of an empty list, to 0.
    let failures = service.failures.iter().sum::<f64>().abs() * LOAD_POINT_TIME.as_secs_f64();
    let has_connections = service.connections.iter().any(|value| *value > 0.0);
    let has_trend = has_connections || failures > 0.0;
    let rate = load.map(|load| load.new_connections_per_second).filter(|_| has_trend);
    Row {
        id: format!("service-{}", service.id),
        service,
        name: Name::new(name::without_stack(&service.name, &service.stack)),
        link: link::service(&service.name),
        hue: name::hue(&service.name, service.mode.starts_with("global")),
        job_state: matches!(service.state, ServiceState::Finished | ServiceState::Scheduled).then(|| {
            verdict::failed_job(&service.id, problems)
                .unwrap_or_else(|| verdict::state(service.state, None, None))
        }),
        is_degraded: matches!(service.state, ServiceState::Degraded | ServiceState::Failing),
        pips: pips(service, is_updating),
        version: version(service, is_updating),
        cpu: text::or_dash(load.and_then(|load| load.cpus).map(text::amount)),
        memory: text::or_dash(load.and_then(|load| load.memory_bytes).map(text::bytes)),
        connections: text::or_dash(rate.map(text::rate)),
        failures: text::rate(failures.round()),
        errors: text::or_dash((service.requests > 0).then(|| {
            [service.request_errors, service.requests].map(|count| text::rate(count as f64)).join(" of ")
        })),
        trend: has_trend.then(|| {
            let scale_max = scale_max(&service.connections);
            Spark::new("Connections, last 10 minutes", &service.connections, &service.failures, scale_max)
        }),
        age: text::age(&service.created_at, now),
    }
}

fn version(service: &ServiceOverview, is_updating: bool) -> VersionCell {
    let progress = if is_updating {
        format!("{}/{}", service.updated_tasks, service.desired_tasks)
    } else {
        String::new()
    };
    match name::version_change(&service.previous_image, &service.image).filter(|_| is_updating) {
        Some((old, new)) => VersionCell { old, new, progress },
        None => {
            let new = name::service_version(service);
            VersionCell { old: String::new(), new, progress }
        }
    }
}

/// Returns the segments of a service's bar: updated tasks first, then all other running tasks, and missing tasks at the
/// end.
fn pips(service: &ServiceOverview, is_updating: bool) -> Vec<Pip> {
    let total = service.desired_tasks.max(service.running_tasks);
    let updated = if is_updating { service.updated_tasks.min(service.running_tasks) } else { 0 };
    let pip = |x: f64, width: f64, class| {
        // Make the shape of a missing task smaller, because half of its outline is drawn outside of the shape.
        let inset = if class == "wait" { PIP_OUTLINE / 2.0 } else { 0.0 };
        Pip { x: format!("{:.1}", x + inset), width: format!("{:.1}", width - 2.0 * inset), class }
    };
    if total <= PIPS_MAX {
        let step = (PIPS_WIDTH + PIP_GAP) / total.max(1) as f64;
        let class = |index| match index {
            _ if index < updated => "new",
            _ if index < service.running_tasks => "",
            _ => "wait",
        };
        return (0..total).map(|index| pip(index as f64 * step, step - PIP_GAP, class(index))).collect();
    }
    let x = |tasks: u64| tasks as f64 / total as f64 * PIPS_WIDTH;
    let parts =
        [(0, updated, "new"), (updated, service.running_tasks, ""), (service.running_tasks, total, "wait")];
    parts
        .into_iter()
        .filter(|(start, end, _)| start < end)
        .map(|(start, end, class)| pip(x(start), x(end) - x(start), class))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(running: u64, desired: u64, updated: u64) -> ServiceOverview {
        ServiceOverview {
            running_tasks: running,
            desired_tasks: desired,
            updated_tasks: updated,
            ..ServiceOverview::default()
        }
    }

    #[test]
    fn bar_shows_updated_running_and_missing_tasks() {
        #[rustfmt::skip]
        let cases = [ // running, desired, updated, classes with their widths
            (0,   0,   0,  vec![]),
            (1,   1,   0,  vec![("", "72.0")]),
            (2,   3,   1,  vec![("new", "23.0"), ("", "23.0"), ("wait", "21.8")]),
            (4,   3,   1,  vec![("new", "16.9"), ("", "16.9"), ("", "16.9"), ("", "16.9")]),
            (75,  100, 25, vec![("new", "18.0"), ("", "36.0"), ("wait", "16.8")]),
            (100, 100, 0,  vec![("", "72.0")]),
        ];
        for (running, desired, updated, expected) in cases {
            let pips = pips(&service(running, desired, updated), true);
            let shown: Vec<_> = pips.iter().map(|pip| (pip.class, &*pip.width)).collect();
            assert_eq!(shown, expected, "{running} of {desired}");
        }
        assert!(pips(&service(2, 2, 2), false).iter().all(|pip| pip.class.is_empty()));
    }

    #[test]
    fn scale_rarely_changes() {
        #[rustfmt::skip]
        let cases = [(vec![], 1.0), (vec![0.3], 1.0), (vec![1.0, 7.0], 10.0), (vec![552.0, 41.0], 1000.0), (vec![120.0], 200.0)];
        for (values, expected) in cases {
            let scale = scale_max(&values);
            assert!((scale - expected).abs() < 1e-9, "{values:?}: {scale}");
        }
    }
}
