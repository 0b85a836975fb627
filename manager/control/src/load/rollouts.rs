//! Extracts the traffic of the old and the new tasks of rollouts from the reports of the nodes. Pure.

use std::collections::BTreeMap;

use model::object::{NodeId, ServiceId};
use model::time::Monotonic;
use store::Tables;

use super::windows::LoadWindows;
use crate::rollouts::{EventSum, ReportedTraffic, VersionTraffic, services_in_steps};

/// Returns the traffic in the reports that have arrived after this time.
pub fn traffic(windows: &LoadWindows, tables: &Tables, after: Monotonic) -> ReportedTraffic {
    let splits: BTreeMap<_, _> =
        services_in_steps(tables).map(|(service, status)| (service.id, status.split)).collect();
    let mut all = ReportedTraffic::new();
    let mut add = |service: ServiceId, node: NodeId, version: u64, traffic: VersionTraffic| {
        let Some(split) = splits.get(&service) else { return };
        let both = all.entry((service, node)).or_default();
        let sum = if split.is_new(version) { &mut both.new } else { &mut both.old };
        *sum = sum.plus(traffic, 1.0);
    };
    for (node, tasks, requests) in windows.reports_after(after).filter(|_| !splits.is_empty()) {
        for measured in tasks.iter().filter(|task| splits.contains_key(&task.service)) {
            // A task that is stopping refuses connections on purpose.
            let Some(task) = tables.tasks.get(measured.id).filter(|task| task.should_run()) else { continue };
            let sample = measured.sample;
            let accepted = f64::from(sample.new_connections);
            let refused = f64::from(sample.failed_connections);
            let times = |us: u32| EventSum { count: accepted, sum: accepted * f64::from(us) / 1e3 };
            let traffic = VersionTraffic {
                connections: EventSum { count: accepted + refused, sum: refused },
                first_byte_ms: sample.first_byte_us.map(times).unwrap_or_default(),
                ..VersionTraffic::default()
            };
            add(task.service, node, task.spec, traffic);
        }
        for sample in requests.iter().filter(|sample| sample.requests > 0) {
            let Some(version) = sample.version else { continue };
            let count = sample.requests as f64;
            let traffic = VersionTraffic {
                requests: EventSum { count, sum: sample.errors.min(sample.requests) as f64 },
                response_ms: EventSum { count, sum: sample.time_us as f64 / 1e3 },
                ..VersionTraffic::default()
            };
            add(sample.service, node, version, traffic);
        }
    }
    all
}
