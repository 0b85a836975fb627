//! Schedules in the syntax of cron, with a time zone. Pure.
//!
//! When daylight saving time begins or ends, a schedule with selected hours follows the clock: a skipped time occurs at
//! the change, and a repeated time only occurs the first time. A schedule for all hours keeps its intervals.

use std::str::FromStr;

use chrono::DateTime;
use croner::Cron;

use super::time_zone::{DAY_SECONDS, TimeZone};
use crate::time::Timestamp;

/// Maximum length of a schedule. A longer one is invalid.
const SCHEDULE_BYTES_MAX: usize = 200;
const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// Five fields such as `0 3 * * *`, six fields that start with the second, a word such as `@daily`, or `@every 90m`.
/// The prefix `CRON_TZ=Europe/Berlin` selects another time zone than UTC.
#[derive(Clone, Debug, PartialEq)]
pub struct CronSchedule {
    times: ScheduleTimes,
    zone: TimeZone,
}

#[derive(Clone, Debug, PartialEq)]
enum ScheduleTimes {
    Fields(Box<Cron>),
    /// All multiples of this number of seconds since 1970, so that the times do not depend on a start.
    Every(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid schedule: use the syntax of cron, such as '0 3 * * *' or @daily")]
pub struct InvalidSchedule;

impl CronSchedule {
    /// Returns the first time of the schedule that is later than `time`.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let time = (time.0 / NANOSECONDS_PER_SECOND) as i64;
        let next = match &self.times {
            ScheduleTimes::Fields(cron) => {
                next_by_interval(cron, &self.zone, time).or_else(|| next_by_clock(cron, &self.zone, time))?
            }
            ScheduleTimes::Every(seconds) => (time / seconds + 1).checked_mul(*seconds)?,
        };
        u64::try_from(next).ok()?.checked_mul(NANOSECONDS_PER_SECOND).map(Timestamp)
    }

    /// Returns the last time of the schedule that is later than `after`, and not later than `until`. Uses a binary
    /// search, because a clock that jumps can skip millions of times.
    pub fn last_between(&self, after: Timestamp, until: Timestamp) -> Option<Timestamp> {
        let next = |time| self.next_after(time).filter(|next| *next <= until);
        let mut last = next(after)?;
        let mut end = until;
        while let Some(following) = next(last) {
            let middle = Timestamp(following.0.midpoint(end.0));
            (last, end) = next(middle).map_or((following, middle), |later| (later, end));
        }
        Some(last)
    }
}

/// Returns the next time of a schedule for all hours. Returns `None` for other schedules, and if that time is so far away
/// that it has another offset.
fn next_by_interval(cron: &Cron, zone: &TimeZone, time: i64) -> Option<i64> {
    if !(0..24).all(|hour| matches!(cron.pattern.hour_match(hour), Ok(true))) {
        return None;
    }
    let with_offset = |offset: i64| {
        Some(next_local(cron, time + offset)? - offset).filter(|next| zone.offset_at(*next) == offset)
    };
    [zone.offset_at(time), zone.offset_at(time + DAY_SECONDS)].into_iter().filter_map(with_offset).min()
}

fn next_by_clock(cron: &Cron, zone: &TimeZone, time: i64) -> Option<i64> {
    let locals = std::iter::successors(Some(time + zone.offset_at(time)), |local| next_local(cron, *local));
    locals.skip(1).map(|local| zone.first_time_of(local)).find(|next| *next > time)
}

fn next_local(cron: &Cron, local: i64) -> Option<i64> {
    Some(cron.find_next_occurrence(&DateTime::from_timestamp(local, 0)?, false).ok()?.timestamp())
}

/// Splits a schedule into the name of its time zone, if it has one, and the rest.
pub fn split_time_zone(text: &str) -> (Option<&str>, &str) {
    let rest = ["CRON_TZ=", "TZ="].iter().find_map(|prefix| text.trim_start().strip_prefix(prefix));
    rest.and_then(|rest| rest.split_once(' ')).map_or((None, text), |(zone, times)| (Some(zone), times))
}

impl FromStr for CronSchedule {
    type Err = InvalidSchedule;

    /// Also rejects schedules that never occur, and schedules with a year, which end without a warning.
    fn from_str(text: &str) -> Result<Self, InvalidSchedule> {
        let (zone, times) = split_time_zone(text);
        if text.len() > SCHEDULE_BYTES_MAX || !text.is_ascii() || times.split_whitespace().count() > 6 {
            return Err(InvalidSchedule);
        }
        let zone = zone.map_or(Ok(TimeZone::utc()), str::parse).map_err(|_| InvalidSchedule)?;
        let times = match times.trim().strip_prefix("@every ") {
            Some(interval) => interval_seconds(interval).map(ScheduleTimes::Every),
            None => times.parse().ok().map(|cron| ScheduleTimes::Fields(Box::new(cron))),
        };
        let schedule = times.map(|times| Self { times, zone });
        schedule.filter(|schedule| schedule.next_after(Timestamp(0)).is_some()).ok_or(InvalidSchedule)
    }
}

fn interval_seconds(text: &str) -> Option<i64> {
    let interval = crate::time::parse_duration(text).filter(|interval| interval.subsec_nanos() == 0)?;
    i64::try_from(interval.as_secs()).ok().filter(|seconds| *seconds > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> Timestamp {
        Timestamp::from_rfc3339(text).unwrap()
    }

    #[test]
    fn next_time_follows_the_schedule() {
        let now = time("2026-11-20T03:00:00.5Z");
        #[rustfmt::skip]
        let cases = [
            ("0 3 * * *",      Some("2026-11-21T03:00:00Z")),
            ("*/15 * * * *",   Some("2026-11-20T03:15:00Z")),
            ("*/2 * * * * *",  Some("2026-11-20T03:00:02Z")),
            ("0 4 * * SUN",    Some("2026-11-22T04:00:00Z")),
            ("@daily",         Some("2026-11-21T00:00:00Z")),
            ("@every 1h30m",   Some("2026-11-20T04:30:00Z")),
            ("CRON_TZ=Asia/Kolkata @hourly",      Some("2026-11-20T03:30:00Z")),
            ("TZ=America/New_York 0 23 * * THU",  Some("2026-11-20T04:00:00Z")),
            ("CRON_TZ=Europe/Berlin 0 * 1 6 *",   Some("2027-05-31T22:00:00Z")),
            ("CRON_TZ=Europe/Bonn @daily",        None),
            ("0 0 30 2 *",     None),
            ("0 0 3 * * * 2027", None),
            ("*/0 * * * *",    None),
            ("@every 0s",      None),
            ("@every 1500ms",  None),
            ("@every 18446744073709551615s 1000000000ns", None),
            ("daily",          None),
            ("",               None),
        ];
        for (text, expected) in cases {
            let next = text.parse::<CronSchedule>().ok().and_then(|schedule| schedule.next_after(now));
            assert_eq!(next.map(Timestamp::to_rfc3339).as_deref(), expected, "{text}");
        }
    }

    /// In Berlin, the clocks skip 02:00 to 03:00 on March 28, and repeat this hour on October 31, both at 01:00 UTC.
    #[test]
    fn daylight_saving_time_neither_drops_nor_repeats_a_selected_hour() {
        #[rustfmt::skip]
        let cases = [ // zone and schedule, start, next times in UTC
            ("Europe/Berlin 30 2 * * *",       "03-27T00:00", "03-27T01:30 03-28T01:00 03-29T00:30"),
            ("Europe/Berlin 0,30 2,3 * * *",   "03-28T00:00", "03-28T01:00 03-28T01:30 03-29T00:00"),
            ("Europe/Berlin 30 * * * *",       "03-28T00:00", "03-28T00:30 03-28T01:30 03-28T02:30"),
            ("Europe/Berlin 30 2 * * *",       "10-30T00:00", "10-30T00:30 10-31T00:30 11-01T01:30"),
            ("Europe/Berlin 30 2 * * *",       "10-31T01:10", "11-01T01:30"),
            ("Europe/Berlin 0 2,3 * * *",      "10-30T23:00", "10-31T00:00 10-31T02:00 11-01T01:00"),
            ("Europe/Berlin 30 * * * *",       "10-31T00:00", "10-31T00:30 10-31T01:30 10-31T02:30"),
            ("America/Santiago @daily",        "09-04T00:00", "09-04T04:00 09-05T04:00 09-06T03:00"), // skips midnight
            ("Australia/Lord_Howe 15 2 * * *", "10-01T00:00", "10-01T15:45 10-02T15:30 10-03T15:15"), // skips 30 minutes
        ];
        let in_2027 = |text: &str| time(&format!("2027-{text}:00Z"));
        for (text, start, expected) in cases {
            let schedule: CronSchedule = format!("CRON_TZ={text}").parse().unwrap();
            let expected: Vec<_> = expected.split(' ').map(in_2027).collect();
            let times = std::iter::successors(Some(in_2027(start)), |time| schedule.next_after(*time));
            assert_eq!(times.skip(1).take(expected.len()).collect::<Vec<_>>(), expected, "{text}");
        }
    }

    #[test]
    fn last_time_of_a_period_is_found() {
        let after = time("2026-11-20T03:00:00Z");
        #[rustfmt::skip]
        let cases = [
            ("0 3 * * *",   "2026-11-21T02:59:59Z",   None),
            ("0 3 * * *",   "2026-11-21T03:00:00Z",   Some("2026-11-21T03:00:00Z")),
            ("0 3 * * *",   "2026-12-24T02:00:00Z",   Some("2026-12-23T03:00:00Z")),
            ("* * 3 * * *", "2126-01-01T12:00:00Z",   Some("2126-01-01T03:59:59Z")),
            ("@every 1s",   "2126-01-01T12:00:00.9Z", Some("2126-01-01T12:00:00Z")),
        ];
        for (text, until, expected) in cases {
            let last = text.parse::<CronSchedule>().unwrap().last_between(after, time(until));
            assert_eq!(last, expected.map(time), "{text} until {until}");
        }
    }
}
