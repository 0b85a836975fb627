//! The table of the services in the stack.

use askama::Template;
use model::engine_api::overview::ServiceOverview;
use model::engine_api::problem::Problem;

use super::StackPageData;
use crate::component::{Mark, Shape, Tone};
use crate::part::{ListItems, Part};
use crate::{link, name, text, verdict};

#[derive(Template)]
#[template(path = "stack/services.html")]
struct Services {
    count: String,
    is_empty: bool,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "stack/service.html")]
struct ServiceRow<'a> {
    service: &'a ServiceOverview,
    name: &'a str,
    hue: u32,
    link: String,
    mark: Mark,
    state: String,
    version: String,
    cpus: String,
    memory: String,
    connections: String,
}

pub fn part(data: &StackPageData) -> Part {
    let rows: Vec<Part> = data.overview.services.iter().map(|service| row(data, service)).collect();
    let template = Services {
        count: text::count(rows.len() as u64, "service"),
        is_empty: rows.is_empty(),
        items: ListItems,
    };
    Part::list("services", &template, rows)
}

fn row(data: &StackPageData, service: &ServiceOverview) -> Part {
    let (mark, state) = state(service, &data.overview.problems);
    let load = service.load.clone().unwrap_or_default();
    let rate = load.new_connections_per_second;
    let row = ServiceRow {
        service,
        name: name::without_stack(&service.name, &data.name),
        hue: name::hue(&service.name, service.mode.starts_with("global")),
        link: link::service(&service.name),
        mark,
        state,
        version: name::service_version(service),
        cpus: text::or_dash(load.cpus.map(text::amount)),
        memory: text::or_dash(load.memory_bytes.map(text::bytes)),
        connections: text::or_dash((rate > 0.0).then(|| text::rate(rate))),
    };
    Part::new(format!("service-{}", service.id), &row)
}

/// Returns the mark and the text for the state of a service, followed by its most severe problem.
fn state(service: &ServiceOverview, problems: &[Problem]) -> (Mark, String) {
    let version = name::version_change(&service.previous_image, &service.image).map(|(_, new)| new);
    let (mark, state) = verdict::state(service.state, service.update_state, version.as_deref());
    match problems.iter().find(|problem| problem.object.id == service.id) {
        Some(problem) => (Mark::of_severity(problem.severity), format!("{state}: {}", problem.summary)),
        None => (mark, state),
    }
}

/// Summarizes the state of all services in the stack, such as `2 services have problems`.
pub fn summary(data: &StackPageData) -> (Mark, String) {
    let states: Vec<Mark> =
        data.overview.services.iter().map(|service| state(service, &data.overview.problems).0).collect();
    let count = |tones: &[Tone]| states.iter().filter(|mark| tones.contains(&mark.tone)).count() as u64;
    let deviating = count(&[Tone::Bad, Tone::Warn]);
    let busy = count(&[Tone::Busy]);
    if deviating > 0 {
        let is_failure = count(&[Tone::Bad]) > 0;
        let (shape, tone) =
            if is_failure { (Shape::CrossedSquare, Tone::Bad) } else { (Shape::Triangle, Tone::Warn) };
        let verb = if deviating == 1 { "has" } else { "have" };
        let text = format!("{} {verb} problems", text::count(deviating, "service"));
        return (Mark::new(shape, tone), text);
    }
    match (busy, states.len()) {
        (0, 0) => (Mark::new(Shape::Bars, Tone::Plain), "No services".into()),
        (0, _) => (Mark::new(Shape::Check, Tone::Ok), "Works".into()),
        (busy, _) => {
            let verb = if busy == 1 { "changes" } else { "change" };
            (Mark::new(Shape::HalfCircle, Tone::Busy), format!("{} {verb}", text::count(busy, "service")))
        }
    }
}
