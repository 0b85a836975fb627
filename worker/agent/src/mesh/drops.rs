//! Reports the limits of the traffic process that have recently dropped something.
//!
//! Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use model::metrics::MetricsPage;
use traffic::limits::TrafficLimit;

/// How long a limit counts as exhausted after its last drop.
const REPORT_TIME: Duration = Duration::from_secs(60);

/// The count of each limit, and the time since this count has changed.
#[derive(Default)]
pub(super) struct RecentDrops(BTreeMap<TrafficLimit, (u64, Duration)>);

impl RecentDrops {
    /// `passed` is the time since the last call. Returns the text of the problem. It contains no numbers, because each
    /// change of the text is a write to the store.
    pub fn update(&mut self, counts: &BTreeMap<TrafficLimit, u64>, passed: Duration) -> Option<String> {
        let age = |limit, count| match self.0.get(limit) {
            Some((known, age)) if known == count => age.saturating_add(passed),
            _ => Duration::ZERO,
        };
        self.0 = counts.iter().map(|(limit, count)| (*limit, (*count, age(limit, count)))).collect();
        let recent = self.0.iter().filter(|(_, (_, age))| *age < REPORT_TIME);
        let names = Vec::from_iter(recent.map(|(limit, _)| limit.name())).join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "traffic is dropped, because a client or the whole node has exhausted a limit: {names}. `swarm mesh top` on \
                 the node shows the busy services"
            )
        })
    }
}

pub(super) fn write_metrics(page: &mut MetricsPage, counts: &BTreeMap<TrafficLimit, u64>) {
    page.family(
        "swarm_mesh_dropped_total",
        "counter",
        "Connections, requests and datagrams that a limit has dropped",
    );
    for (limit, count) in counts {
        page.sample("swarm_mesh_dropped_total", &format!("limit=\"{}\"", limit.name()), count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_reported_for_a_minute_after_its_last_drop() {
        let mut drops = RecentDrops::default();
        assert_eq!(drops.update(&BTreeMap::new(), REPORT_TIME), None);
        for (count, expected) in [(1, true), (1, true), (1, false), (2, true)] {
            let problem = drops.update(&[(TrafficLimit::UdpFlows, count)].into(), REPORT_TIME / 2);
            assert_eq!(problem.is_some_and(|text| text.contains("udp-flows")), expected);
        }
    }
}
