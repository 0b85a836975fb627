//! Short forms of durations, and a summary of measured durations for printing and for comparison with limits.

use std::time::Duration;

/// Durations of repeated measurements in ascending order.
#[derive(Clone, Debug, Default)]
pub struct DurationSummary(Vec<Duration>);

impl DurationSummary {
    pub fn new(mut times: Vec<Duration>) -> Self {
        times.sort();
        Self(times)
    }

    pub fn quantile(&self, fraction: f64) -> Duration {
        let last = self.0.len().saturating_sub(1);
        self.0.get((last as f64 * fraction).round() as usize).copied().unwrap_or_default()
    }

    pub fn median(&self) -> Duration {
        self.quantile(0.5)
    }

    pub fn worst(&self) -> Duration {
        self.quantile(1.0)
    }

    /// Formats the median, the 90th percentile and the maximum in milliseconds, and the number of values.
    pub fn line(&self) -> String {
        let ms = |fraction| self.quantile(fraction).as_millis();
        format!("{:>5} {:>5} {:>5} ms of {}", ms(0.5), ms(0.9), ms(1.0), self.0.len())
    }
}

pub const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

pub const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
