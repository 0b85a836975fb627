//! Formats values for lists: durations and ages in words, names of tasks, labels on one line.

use std::collections::BTreeMap;

use model::time::Timestamp;
pub use model::time::duration_in_words as duration;

/// Changes the first letter to upper case: `ready` becomes `Ready`.
pub fn title(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// Returns the time since `rfc3339`, such as `2 hours ago`, or an empty string if `rfc3339` is not a valid time.
pub fn ago(rfc3339: &str, now: Timestamp) -> String {
    let since = Timestamp::from_rfc3339(rfc3339);
    since.map_or_else(String::new, |since| format!("{} ago", duration(now.since(since))))
}

/// Returns a time in Docker's format, such as `2026-11-20 08:00:00.123 +0000 utc`.
pub fn go_time(rfc3339: &str) -> String {
    match rfc3339.strip_suffix('Z').and_then(|time| time.split_once('T')) {
        Some((date, time)) => format!("{date} {time} +0000 utc"),
        None => rfc3339.into(),
    }
}

/// Returns labels in the format of Docker's lists, such as `a=1,bare=`.
pub fn labels(labels: &BTreeMap<String, String>) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Returns the name of a task: `web.3` for slot 3, or `web.` and the node's ID for a global service, whose tasks have
/// slot 0. In a replicated job, 0 is a normal slot.
pub fn task_name(service: &str, is_replicated_job: bool, slot: u64, node: &str) -> String {
    if slot > 0 || is_replicated_job { format!("{service}.{slot}") } else { format!("{service}.{node}") }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn durations_in_words() {
        const HOUR: u64 = 3_600;
        #[rustfmt::skip]
        let cases = [
            (0, "Less than a second"), (1, "1 second"), (59, "59 seconds"), (60, "About a minute"), (150, "2 minutes"),
            (HOUR, "About an hour"), (2 * HOUR - 1, "2 hours"), (47 * HOUR, "47 hours"), (72 * HOUR, "3 days"),
            (24 * 20 * HOUR, "2 weeks"), (2160 * HOUR, "3 months"), (24 * 365 * 3 * HOUR, "3 years"),
        ];
        for (seconds, expected) in cases {
            assert_eq!(duration(Duration::from_secs(seconds)), expected, "{seconds}");
        }
    }
}
