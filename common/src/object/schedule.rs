//! Schedules in the syntax of cron, in UTC. Pure.

use std::str::FromStr;

use chrono::DateTime;
use croner::Cron;

use crate::time::Timestamp;

/// Maximum length of a schedule. A longer one is invalid.
const SCHEDULE_BYTES_MAX: usize = 200;

/// Five fields such as `0 3 * * *`, six fields that start with the second, or a word such as `@daily`.
#[derive(Clone, Debug, PartialEq)]
pub struct CronSchedule(Cron);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid schedule: use the syntax of cron, such as '0 3 * * *' or @daily")]
pub struct InvalidSchedule;

impl CronSchedule {
    /// Returns the first time of the schedule that is later than `time`.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let start = DateTime::from_timestamp(time.since(Timestamp(0)).as_secs() as i64, 0)?;
        let next = self.0.find_next_occurrence(&start, false).ok()?;
        u64::try_from(next.timestamp_nanos_opt()?).ok().map(Timestamp)
    }
}

impl FromStr for CronSchedule {
    type Err = InvalidSchedule;

    /// Also rejects schedules that never occur, and schedules with a year, which end without a warning.
    fn from_str(text: &str) -> Result<Self, InvalidSchedule> {
        let is_plain =
            text.len() <= SCHEDULE_BYTES_MAX && text.is_ascii() && text.split_whitespace().count() <= 6;
        let schedule = is_plain.then(|| text.parse().ok()).flatten().map(Self);
        schedule.filter(|schedule| schedule.next_after(Timestamp(0)).is_some()).ok_or(InvalidSchedule)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_time_follows_the_schedule() {
        let now = Timestamp::from_rfc3339("2026-11-20T03:00:00.5Z").unwrap();
        #[rustfmt::skip]
        let cases = [
            ("0 3 * * *",      Some("2026-11-21T03:00:00Z")),
            ("*/15 * * * *",   Some("2026-11-20T03:15:00Z")),
            ("*/2 * * * * *",  Some("2026-11-20T03:00:02Z")),
            ("0 4 * * SUN",    Some("2026-11-22T04:00:00Z")),
            ("@daily",         Some("2026-11-21T00:00:00Z")),
            ("0 0 30 2 *",     None),
            ("0 0 3 * * * 2027", None),
            ("*/0 * * * *",    None),
            ("daily",          None),
            ("",               None),
        ];
        for (text, expected) in cases {
            let next = text.parse::<CronSchedule>().ok().and_then(|schedule| schedule.next_after(now));
            assert_eq!(next.map(Timestamp::to_rfc3339).as_deref(), expected, "{text}");
        }
    }
}
