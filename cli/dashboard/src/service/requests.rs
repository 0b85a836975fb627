//! Table of the HTTP requests that the routes of the service receive, with one row for each version.

use askama::Template;
use model::engine_api::load::RequestLoad;

use super::{ServiceData, tasks};
use crate::part::Part;
use crate::text;

#[derive(Template)]
#[template(path = "service/requests.html")]
struct Requests {
    /// The newest version is first.
    rows: Vec<(String, [String; 6])>,
}

/// Returns `None` for a service without routes. An idle service keeps its table, so that the page does not jump.
pub fn part(data: &ServiceData) -> Option<Part> {
    let has_domain = data.service.spec.labels.keys().any(|label| label.starts_with("swarm.http.host"));
    let rows: Vec<_> =
        data.load.requests.iter().rev().map(|load| (version(data, load), cells(load))).collect();
    (has_domain || !rows.is_empty()).then(|| Part::new("requests", &Requests { rows }))
}

fn version(data: &ServiceData, load: &RequestLoad) -> String {
    let Some(number) = load.version else { return "Responses of nodes".into() };
    let spec = data.history.iter().find(|spec| spec.number == number);
    tasks::version(spec.map_or("", |spec| &spec.image), number, true)
}

fn cells(load: &RequestLoad) -> [String; 6] {
    let others = load.redirects_per_second + load.client_errors_per_second + load.errors_per_second;
    [
        text::rate(load.requests_per_second),
        text::rate((load.requests_per_second - others).max(0.0)),
        text::rate(load.redirects_per_second),
        text::rate(load.client_errors_per_second),
        text::rate(load.errors_per_second),
        format!("{} ms", text::amount(load.response_ms)),
    ]
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;

    #[test]
    fn each_version_has_its_status_codes_and_response_time() {
        let mut data = sample::running();
        assert!(part(&data).is_none());
        data.service.spec.labels.insert("swarm.http.host".into(), "shop.example.com".into());
        assert!(part(&data).unwrap().to_html().contains("No requests"));
        let load = RequestLoad {
            version: Some(data.history[0].number),
            requests_per_second: 100.0,
            redirects_per_second: 1.0,
            client_errors_per_second: 2.0,
            errors_per_second: 7.0,
            response_ms: 3.25,
        };
        assert_eq!(cells(&load), ["100", "90", "1", "2", "7", "3.2 ms"]);
        data.load.requests = vec![RequestLoad { version: None, ..load.clone() }, load];
        let html = part(&data).unwrap().to_html();
        let rows = [format!(" v{}<", data.history[0].number), "Responses of nodes".into()];
        assert!(rows.map(|row| html.find(&row).expect(&html)).is_sorted() && !html.contains("No requests"));
    }
}
