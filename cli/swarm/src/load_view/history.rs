//! The history of a service as graphs of characters, followed by its releases and problems.

use model::engine_api::history::{UsageHistory, UsagePoint, from_seconds};

use super::graph::bars;
use super::rows::{bytes, percent};
use crate::output::table::align;

/// The name of a value, the function that reads it, and the function that formats it.
type RecordedValue = (&'static str, fn(&UsagePoint) -> Option<f64>, fn(f64) -> String);

#[rustfmt::skip]
const VALUES: [RecordedValue; 6] = [
    ("REQ/S",    |point| Some(point.requests_per_second), |rate| format!("{rate:.1}")),
    ("ERRORS",   |point| Some(point.errors as f64),       |count| count.to_string()),
    ("RESPONSE", |point| point.response_ms,               |ms| format!("{ms:.1}ms")),
    ("CPU %",    |point| point.cpus,                      percent),
    ("MEMORY",   |point| point.memory_bytes,              |used| bytes(used as u64)),
    ("RESTARTS", |point| Some(point.restarts as f64),     |count| count.to_string()),
];

pub fn describe(history: &UsageHistory) -> String {
    let Some(first) = history.points.iter().position(Option::is_some) else {
        return format!("{}: no values in this period\n", history.name);
    };
    let mut text = format!(
        "{} since {} UTC, in steps of {} min. Requests: {}, errors: {}, restarts: {}\n",
        history.name,
        minute(history.start_of(first)),
        history.step_seconds / 60,
        history.total(|point| point.requests),
        history.total(|point| point.errors),
        history.total(|point| point.restarts),
    );
    let graphs = VALUES.into_iter().filter_map(|(name, read, show)| {
        let values = history.values(read);
        let highest = values.iter().flatten().copied().reduce(f64::max)?;
        let index = values.iter().position(|value| *value == Some(highest)).filter(|_| highest > 0.0);
        let at = index.map(|index| format!(" at {}", minute(history.start_of(index)))).unwrap_or_default();
        Some(format!("{name}\t{}\tmax. {}{at}\n", bars(&values[first..], highest), show(highest)))
    });
    text.push_str(&align(&graphs.collect::<String>()));
    for mark in &history.marks {
        let kind = if mark.problem.is_some() {
            format!("problem until {}", minute(mark.end))
        } else {
            "release".into()
        };
        text.push_str(&format!("{}  {kind}: {}\n", minute(mark.start), mark.text));
    }
    text
}

/// Formats a time as `swarm service logs --since` accepts it: `2026-11-20T08:00`.
fn minute(seconds: u64) -> String {
    from_seconds(seconds).to_rfc3339().chars().take(16).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_names_the_time_of_the_highest_value() {
        let point = |errors| Some(UsagePoint { errors, ..UsagePoint::default() });
        let points = vec![None, point(0), point(9)];
        let text = describe(&UsageHistory { step_seconds: 60, points, ..UsageHistory::default() });
        assert!(text.contains("▁█") && text.contains("max. 9 at 1970-01-01T00:02"), "{text}");
    }
}
