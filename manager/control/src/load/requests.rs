//! Adds up the HTTP requests that the nodes have received for each service and version. Pure.

use std::collections::BTreeMap;

use model::engine_api::load::RequestLoad;
use model::limits::LOAD_PERIOD;
use model::object::ServiceId;
use model::wire::load::RequestSample;

pub fn by_service<'a>(
    samples: impl Iterator<Item = &'a RequestSample>,
) -> BTreeMap<ServiceId, Vec<RequestLoad>> {
    let mut sums: BTreeMap<(ServiceId, Option<u64>), [f64; 5]> = BTreeMap::new();
    for sample in samples.filter(|sample| sample.requests > 0) {
        let [requests, redirects, client_errors, errors, time_us] =
            sums.entry((sample.service, sample.version)).or_default();
        *requests += sample.requests as f64;
        *redirects += sample.redirects as f64;
        *client_errors += sample.client_errors as f64;
        *errors += sample.errors as f64;
        *time_us += sample.time_us as f64;
    }
    let mut services: BTreeMap<ServiceId, Vec<RequestLoad>> = BTreeMap::new();
    for ((service, version), [requests, redirects, client_errors, errors, time_us]) in sums {
        services.entry(service).or_default().push(RequestLoad {
            version,
            requests_per_second: requests / LOAD_PERIOD.as_secs_f64(),
            redirects_per_second: redirects / LOAD_PERIOD.as_secs_f64(),
            client_errors_per_second: client_errors / LOAD_PERIOD.as_secs_f64(),
            errors_per_second: errors / LOAD_PERIOD.as_secs_f64(),
            response_ms: (time_us / requests).round() / 1e3,
        });
    }
    services
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_all_nodes_are_added_for_each_version() {
        let sample = |version, requests, errors, time_us| RequestSample {
            service: ServiceId(1),
            version,
            requests,
            redirects: requests / 10,
            client_errors: requests / 5,
            errors,
            time_us,
        };
        let samples = [
            sample(Some(1), 10, 0, 10_000),
            sample(Some(2), 0, 0, 0),
            sample(Some(1), 30, 4, 110_000),
            sample(None, 1, 1, 0),
        ];
        let loads = &by_service(samples.iter())[&ServiceId(1)];
        let period = LOAD_PERIOD.as_secs_f64();
        let first = RequestLoad {
            version: Some(1),
            requests_per_second: 40.0 / period,
            redirects_per_second: 4.0 / period,
            client_errors_per_second: 8.0 / period,
            errors_per_second: 4.0 / period,
            response_ms: 3.0,
        };
        assert_eq!((loads.len(), loads[0].version, &loads[1]), (2, None, &first));
    }
}
