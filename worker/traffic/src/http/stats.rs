//! Counts the responses to the requests that have arrived on this node, by service and version.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use model::limits::LOAD_REPORT_TASKS_MAX;
use model::metrics::{MetricsPage, escape_label_value};
use model::object::ServiceId;
use model::wire::load::RequestSample;
use serde::{Deserialize, Serialize};

use crate::stats::{CONNECT_TIME_BUCKETS_US, ConnectTimes};
use crate::table::MeshTable;

/// The version is `None` for the responses of this process, such as redirects and errors.
pub type ResponsesByVersion = BTreeMap<(ServiceId, Option<u64>), ResponseCounts>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ResponseCounts {
    /// Number of responses with the status 1xx to 5xx.
    classes: [u64; 5],
    /// Times from the arrival of a request until the start of its response.
    times: ConnectTimes,
}

#[derive(Default)]
pub struct HttpStats(Mutex<ResponsesByVersion>);

impl HttpStats {
    pub fn record(&self, service: ServiceId, version: Option<u64>, status: u16, time: Duration) {
        let mut all = self.0.lock().expect("no holder panics");
        let counts = all.entry((service, version)).or_default();
        counts.classes[usize::from(status / 100).clamp(1, 5) - 1] += 1;
        counts.times.record(time);
    }

    /// Removes the counters of versions without tasks.
    pub fn forget(&self, table: &MeshTable) {
        self.0.lock().expect("no holder panics").retain(|(service, version), _| {
            let endpoints = table.service(*service).map(|known| &known.endpoints);
            endpoints
                .is_some_and(|all| version.is_none_or(|version| all.iter().any(|one| one.version == version)))
        });
    }

    pub fn read(&self) -> ResponsesByVersion {
        self.0.lock().expect("no holder panics").clone()
    }
}

/// Returns the requests between two readings. Counters that have decreased belong to a new process.
pub fn samples(before: &ResponsesByVersion, now: &ResponsesByVersion) -> Vec<RequestSample> {
    let numbers = |counts: &ResponseCounts| {
        let [.., redirects, client_errors, errors] = counts.classes;
        [counts.times.count(), redirects, client_errors, errors, counts.times.sum.as_micros() as u64]
    };
    let samples = now.iter().map(|(&(service, version), counts)| {
        let now = numbers(counts);
        let before = before
            .get(&(service, version))
            .map(numbers)
            .filter(|before| before[0] <= now[0])
            .unwrap_or_default();
        let [requests, redirects, client_errors, errors, time_us] =
            std::array::from_fn(|index| now[index].saturating_sub(before[index]));
        RequestSample { service, version, requests, redirects, client_errors, errors, time_us }
    });
    samples.filter(|sample| sample.requests > 0).take(LOAD_REPORT_TASKS_MAX).collect()
}

pub fn write_metrics(page: &mut MetricsPage, table: &MeshTable, responses: &ResponsesByVersion) {
    let series = || {
        responses.iter().filter_map(|((service, version), counts)| {
            let name = escape_label_value(&table.service(*service)?.service.name);
            let version = version.map_or("none".into(), |number| number.to_string());
            Some((format!("service=\"{name}\",version=\"{version}\""), counts))
        })
    };
    let name = "swarm_http_requests_total";
    page.family(
        name,
        "counter",
        "Requests for routes that arrived on this node, by the class of their status",
    );
    for (labels, counts) in series() {
        for (class, count) in (1..).zip(counts.classes) {
            page.sample(name, &format!("{labels},code=\"{class}xx\""), count);
        }
    }
    let name = "swarm_http_response_seconds";
    page.family(
        name,
        "histogram",
        "Time from the arrival of a request on this node until the start of its response",
    );
    for (labels, ResponseCounts { times, .. }) in series() {
        page.histogram(name, &labels, &CONNECT_TIME_BUCKETS_US, &times.ranges, times.sum);
    }
}
