//! Clocks behind a trait, so that tests can control the time.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Wall clock time in nanoseconds since 1970 (UTC), for display and for the store. Do not use it to measure durations,
/// because the wall clock can jump.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timestamp(pub u64);

impl Timestamp {
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Returns the time between `earlier` and `self`, or zero if `earlier` is later.
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Formats the time like Docker's API: `2026-11-20T08:00:00.123456789Z`.
    pub fn to_rfc3339(self) -> String {
        OffsetDateTime::from_unix_timestamp_nanos(self.0.into())
            .ok()
            .and_then(|time| time.format(&Rfc3339).ok())
            .unwrap_or_else(|| "0001-01-01T00:00:00Z".into())
    }

    /// Formats the time in whole seconds and without separators: `20261120T080000Z`.
    pub fn to_compact(self) -> String {
        Self(self.0 - self.0 % 1_000_000_000).to_rfc3339().replace(['-', ':'], "")
    }

    pub fn from_rfc3339(text: &str) -> Option<Self> {
        let nanoseconds = OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos();
        u64::try_from(nanoseconds).ok().map(Self)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.to_rfc3339())
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_rfc3339())
    }
}

/// Time of a clock that never jumps. Only differences are meaningful, and only on the same node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(pub Duration);

impl Monotonic {
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }

    /// Returns the time between `earlier` and `self`, or zero if `earlier` is later.
    pub fn since(self, earlier: Monotonic) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// Parses a duration in a label, such as `1h30m`. Rejects long texts and numbers, because `humantime` panics for some
/// sums near the limit of `Duration`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let mut numbers = text.split(char::is_alphabetic).map(|number| number.bytes().filter(u8::is_ascii_digit));
    let is_short = text.len() <= 64 && numbers.all(|digits| digits.count() <= 9);
    is_short.then(|| humantime::parse_duration(text).ok()).flatten()
}

/// Returns a duration in Docker's words, such as `5 seconds`, `About an hour` or `3 months`.
pub fn duration_in_words(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let minutes = seconds / 60;
    let hours = (seconds + 1_800) / 3_600;
    match () {
        () if seconds < 1 => "Less than a second".into(),
        () if seconds == 1 => "1 second".into(),
        () if seconds < 60 => format!("{seconds} seconds"),
        () if minutes == 1 => "About a minute".into(),
        () if minutes < 60 => format!("{minutes} minutes"),
        () if hours == 1 => "About an hour".into(),
        () if hours < 48 => format!("{hours} hours"),
        () if hours < 24 * 7 * 2 => format!("{} days", hours / 24),
        () if hours < 24 * 30 * 2 => format!("{} weeks", hours / 24 / 7),
        () if hours < 24 * 365 * 2 => format!("{} months", hours / 24 / 30),
        () => format!("{} years", seconds / 3_600 / 24 / 365),
    }
}

/// A source of the current time.
pub trait Clock: Send + Sync + 'static {
    /// Returns the wall clock time. It can jump, so it is only displayed or compared across nodes, never used to
    /// measure durations.
    fn now(&self) -> Timestamp;
    /// Returns the monotonic time, which is used for delays and deadlines.
    fn monotonic(&self) -> Monotonic;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_keeps_nanoseconds() {
        let time = Timestamp(1_795_161_600_123_456_789);
        assert_eq!(time.to_rfc3339(), "2026-11-20T08:00:00.123456789Z");
        assert_eq!(Timestamp::from_rfc3339(&time.to_rfc3339()), Some(time));
        assert_eq!(Timestamp::from_rfc3339("yesterday"), None);
    }
}
