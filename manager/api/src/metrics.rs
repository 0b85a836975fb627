//! Prometheus metrics of the API, which every node has.

use model::metrics::{Counter, DurationHistogram, MetricsPage};

/// API responses by the first digit of their HTTP status, from 1 to 5.
pub static API_ANSWERS: [Counter; 5] = [const { Counter::new() }; 5];
pub static API_REQUESTS: DurationHistogram = DurationHistogram::new();

pub fn write(page: &mut MetricsPage) {
    let name = "swarm_api_requests_total";
    page.family(name, "counter", "API requests by status class");
    for (class, count) in (1..).zip(&API_ANSWERS) {
        page.sample(name, &format!("status=\"{class}xx\""), count.get());
    }
    let help =
        "Time from an API request to the start of its response, including requests to the Docker Engine";
    page.duration_histogram("swarm_api_request_seconds", help, &API_REQUESTS);
}
