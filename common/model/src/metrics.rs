//! Counters and histograms of a daemon, and their output in Prometheus' text format.
//!
//! Each metric is a `static` next to the code that updates it. A process runs only one daemon, so passing a handle
//! through all layers would have no benefit. Incrementing a counter costs one relaxed atomic addition, and recording a
//! duration costs two.

use std::collections::BTreeMap;
use std::fmt::{Arguments, Display, Write};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// `Content-Type` of an HTTP response in Prometheus' text format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Upper bounds of the histogram buckets, in microseconds. Durations above the last bound have a separate bucket.
const ENDS_US: [u64; 12] =
    [100, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 100_000, 250_000, 1_000_000, 5_000_000, 30_000_000];

/// A metric that only increases.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// Histogram of durations: number of measurements per bucket, and their sum.
#[derive(Debug, Default)]
pub struct DurationHistogram {
    ranges: [Counter; ENDS_US.len() + 1],
    sum_us: Counter,
}

impl DurationHistogram {
    pub const fn new() -> Self {
        Self { ranges: [const { Counter::new() }; ENDS_US.len() + 1], sum_us: Counter::new() }
    }

    pub fn add(&self, time: Duration) {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.ranges[ENDS_US.partition_point(|end| *end < us)].add(1);
        self.sum_us.add(us);
    }
}

/// Builder for a list of metrics in Prometheus' text format.
#[derive(Debug, Default)]
pub struct MetricsPage(String);

impl MetricsPage {
    /// Starts a metric family. The caller adds its samples next. `kind` is `counter`, `gauge` or `histogram`.
    pub fn family(&mut self, name: &str, kind: &str, help: &str) {
        self.line(format_args!("# HELP {name} {help}"));
        self.line(format_args!("# TYPE {name} {kind}"));
    }

    /// Adds one sample to a metric family. `labels` is the text between the braces, with values that were passed
    /// through `escape_label_value`.
    pub fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        if labels.is_empty() {
            return self.line(format_args!("{name} {value}"));
        }
        self.line(format_args!("{name}{{{labels}}} {value}"));
    }

    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "counter", help);
        self.sample(name, "", value);
    }

    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "gauge", help);
        self.sample(name, "", value);
    }

    /// Adds a gauge that counts the `items` by value. Each value becomes one sample with the label `label`. Values from
    /// `all` that do not occur are shown with 0.
    pub fn count_by_label<T: Ord + Display>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        all: impl IntoIterator<Item = T>,
        items: impl IntoIterator<Item = T>,
    ) {
        let mut counts: BTreeMap<T, u64> = all.into_iter().map(|kind| (kind, 0)).collect();
        for item in items {
            *counts.entry(item).or_default() += 1;
        }
        self.family(name, "gauge", help);
        for (kind, count) in counts {
            self.sample(name, &format!("{label}=\"{kind}\""), count);
        }
    }

    /// Adds a histogram in seconds.
    pub fn duration_histogram(&mut self, name: &str, help: &str, times: &DurationHistogram) {
        self.family(name, "histogram", help);
        let ranges = times.ranges.each_ref().map(Counter::get);
        let sum = Duration::from_micros(times.sum_us.get());
        self.histogram(name, "", &ENDS_US, &ranges, sum);
    }

    /// Adds the samples of a histogram. `ranges` contains the number of measurements in each bucket, and one additional
    /// last bucket for measurements above all bounds.
    pub fn histogram(&mut self, name: &str, labels: &str, ends_us: &[u64], ranges: &[u64], sum: Duration) {
        let comma = if labels.is_empty() { "" } else { "," };
        let mut below = 0;
        for (end, count) in ends_us.iter().zip(ranges) {
            below += count;
            let end = *end as f64 / 1e6;
            self.sample(&format!("{name}_bucket"), &format!("{labels}{comma}le=\"{end}\""), below);
        }
        let all: u64 = ranges.iter().sum();
        self.sample(&format!("{name}_bucket"), &format!("{labels}{comma}le=\"+Inf\""), all);
        self.sample(&format!("{name}_sum"), labels, sum.as_secs_f64());
        self.sample(&format!("{name}_count"), labels, all);
    }

    pub fn into_text(self) -> String {
        self.0
    }

    fn line(&mut self, line: Arguments<'_>) {
        let _ = writeln!(self.0, "{line}"); // writing to a string cannot fail
    }
}

/// Escapes the value of a label for the text between its quotes.
pub fn escape_label_value(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_in_cumulative_buckets() {
        static TOOK: DurationHistogram = DurationHistogram::new();
        for us in [100, 101, 2_000, 60_000_000] {
            TOOK.add(Duration::from_micros(us));
        }
        let mut page = MetricsPage::default();
        page.duration_histogram("took_seconds", "How long it took", &TOOK);
        let text = page.into_text();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[..2], ["# HELP took_seconds How long it took", "# TYPE took_seconds histogram"]);
        for line in [
            "took_seconds_bucket{le=\"0.0001\"} 1",
            "took_seconds_bucket{le=\"0.0005\"} 2",
            "took_seconds_bucket{le=\"0.001\"} 2",
            "took_seconds_bucket{le=\"0.0025\"} 3",
            "took_seconds_bucket{le=\"30\"} 3",
            "took_seconds_bucket{le=\"+Inf\"} 4",
            "took_seconds_sum 60.002201",
            "took_seconds_count 4",
        ] {
            assert!(lines.contains(&line), "{line}\n{text}");
        }
    }

    #[test]
    fn label_values_are_escaped() {
        let mut page = MetricsPage::default();
        page.sample("x", &format!("name=\"{}\"", escape_label_value("a\"b\\c\nd")), 1);
        assert_eq!(page.into_text(), "x{name=\"a\\\"b\\\\c\\nd\"} 1\n");
    }
}
