//! The values of one interval. All of them are sums, so that intervals of any length have the same form.

use model::engine_api::history::UsagePoint;
use serde::{Deserialize, Serialize};

/// Encoded as a list, because the names of the fields would be several times larger than the values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "[u64; 9]", into = "[u64; 9]")]
pub struct UsageTotals {
    /// Recorded part of the interval. It is the first field, so that the more complete of two copies is the greater one.
    pub seconds: u64,
    pub requests: u64,
    pub errors: u64,
    pub response_us: u64,
    pub restarts: u64,
    /// Number of measurements in each of the following sums.
    pub measurements: u64,
    pub cpu_millis: u64,
    pub memory_kib: u64,
    pub disk_permille: u64,
}

impl UsageTotals {
    pub fn include(&mut self, more: Self) {
        let [own, more] = [*self, more].map(<[u64; 9]>::from);
        let sums: [u64; 9] = std::array::from_fn(|index| own[index].saturating_add(more[index]));
        *self = sums.into();
    }

    pub(super) fn to_api(self) -> UsagePoint {
        let ratio = |sum: u64, count: u64| (count > 0).then(|| sum as f64 / count as f64);
        let mean = |sum| ratio(sum, self.measurements);
        UsagePoint {
            requests: self.requests,
            requests_per_second: ratio(self.requests, self.seconds).unwrap_or_default(),
            errors: self.errors,
            response_ms: ratio(self.response_us, self.requests).map(|us| us / 1_000.0),
            cpus: mean(self.cpu_millis).map(|millis| millis / 1_000.0),
            memory_bytes: mean(self.memory_kib).map(|kib| kib * 1_024.0),
            restarts: self.restarts,
            disk_percent: mean(self.disk_permille).filter(|used| *used > 0.0).map(|used| used / 10.0),
        }
    }
}

#[rustfmt::skip]
impl From<[u64; 9]> for UsageTotals {
    fn from(list: [u64; 9]) -> Self {
        let [seconds, requests, errors, response_us, restarts, measurements, cpu_millis, memory_kib, disk_permille] = list;
        Self { seconds, requests, errors, response_us, restarts, measurements, cpu_millis, memory_kib, disk_permille }
    }
}

#[rustfmt::skip]
impl From<UsageTotals> for [u64; 9] {
    fn from(sums: UsageTotals) -> Self {
        let UsageTotals { seconds, requests, errors, response_us, restarts, measurements, cpu_millis, memory_kib, disk_permille } = sums;
        [seconds, requests, errors, response_us, restarts, measurements, cpu_millis, memory_kib, disk_permille]
    }
}
