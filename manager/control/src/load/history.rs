//! The mean load of a node or a service in each interval of the last ten minutes. Pure.

use std::collections::VecDeque;
use std::ops::Range;

use model::engine_api::load::LoadPoint;
use model::limits::{LOAD_POINT_TIME, LOAD_POINTS_MAX};
use model::time::{Monotonic, Timestamp};

use super::values::LoadValues;

#[derive(Clone, Debug, Default)]
pub struct LoadHistory {
    /// Oldest first. The last interval may still be in progress. Intervals without measurements are missing.
    intervals: VecDeque<LoadInterval>,
}

#[derive(Clone, Debug)]
struct LoadInterval {
    /// Number of the interval since the start of the monotonic clock.
    number: u32,
    /// Number of measurements in `mean`.
    count: u32,
    mean: LoadValues,
}

impl LoadHistory {
    pub fn add(&mut self, values: LoadValues, now: Monotonic) {
        let number = interval_at(now);
        match self.intervals.back_mut() {
            Some(last) if last.number == number => {
                last.count += 1;
                last.mean = last.mean.mean_with(&values, last.count);
            }
            _ => {
                self.forget_old(now);
                // Grow by one element to save memory: the default growth would allocate space for up to 32 intervals.
                self.intervals.reserve_exact(1);
                self.intervals.push_back(LoadInterval { number, count: 1, mean: values });
            }
        }
    }

    /// Removes the intervals that ended more than ten minutes ago. Returns `false` if no interval is left.
    pub fn forget_old(&mut self, now: Monotonic) -> bool {
        let oldest = interval_at(now).saturating_sub(LOAD_POINTS_MAX);
        while self.intervals.front().is_some_and(|first| first.number < oldest) {
            self.intervals.pop_front();
        }
        !self.intervals.is_empty()
    }

    /// Returns the mean load of each interval in `numbers`, or `LoadValues::NONE` if the interval has no measurements.
    pub fn means(&self, numbers: Range<u32>) -> impl Iterator<Item = LoadValues> {
        let mut intervals = self.intervals.iter().peekable();
        numbers.map(move |number| {
            while intervals.next_if(|interval| interval.number < number).is_some() {}
            let found = intervals.next_if(|interval| interval.number == number);
            found.map_or(LoadValues::NONE, |interval| interval.mean)
        })
    }

    /// Returns the mean load of each interval, oldest first. `wall` is the wall clock time of `now`.
    pub fn points(&self, now: Monotonic, wall: Timestamp) -> Vec<LoadPoint> {
        let oldest = interval_at(now).saturating_sub(LOAD_POINTS_MAX);
        let points = self.intervals.iter().filter(|interval| interval.number >= oldest).map(|interval| {
            let end = Monotonic(LOAD_POINT_TIME.saturating_mul(interval.number.saturating_add(1)));
            let age = now.since(end).as_nanos();
            let time = Timestamp(wall.0.saturating_sub(u64::try_from(age).unwrap_or(u64::MAX)));
            LoadPoint { time: time.to_rfc3339(), load: interval.mean.to_api() }
        });
        points.collect()
    }
}

/// Returns the number of the interval at a point in time.
pub fn interval_at(time: Monotonic) -> u32 {
    u32::try_from(time.0.as_secs() / LOAD_POINT_TIME.as_secs()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::wire::load::LoadSample;

    use super::*;

    const WALL: Timestamp = Timestamp(1_795_161_600_000_000_000);

    fn cpus(millis: u32) -> LoadValues {
        LoadValues::of(&LoadSample { cpu_millis: Some(millis), ..LoadSample::default() })
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn shown(history: &LoadHistory, now: Monotonic) -> Vec<(u64, Option<f64>)> {
        let age = |time: &str| WALL.since(Timestamp::from_rfc3339(time).unwrap()).as_secs();
        history.points(now, WALL).iter().map(|point| (age(&point.time), point.load.cpus)).collect()
    }

    #[test]
    fn each_interval_has_the_mean_of_its_measurements() {
        let mut history = LoadHistory::default();
        history.add(LoadValues::NONE, at(300));
        history.add(cpus(1_000), at(305));
        history.add(cpus(2_000), at(314));
        history.add(cpus(4_000), at(315));
        history.add(cpus(500), at(346)); // no measurements for one interval
        let points = shown(&history, at(350));
        let [(35, Some(first)), (20, Some(4.0)), (0, Some(0.5))] = points[..] else { panic!("{points:?}") };
        assert!((1.0..=2.0).contains(&first), "{first}");
        let means: Vec<Option<f64>> = history.means(19..24).map(|mean| mean.to_api().cpus).collect();
        assert_eq!(means, [None, Some(first), Some(4.0), None, Some(0.5)]);
    }

    #[test]
    fn history_ends_after_ten_minutes() {
        let mut history = LoadHistory::default();
        (0..2_000).step_by(5).for_each(|second| history.add(cpus(100), at(second)));
        assert_eq!(
            history.intervals.len(),
            LOAD_POINTS_MAX as usize + 1,
            "complete intervals and the current one"
        );
        assert!(history.intervals.capacity() <= LOAD_POINTS_MAX as usize + 2);
        assert_eq!(shown(&history, at(2_300)).len(), 21);
        assert!(history.forget_old(at(2_300)));
        assert!(!history.forget_old(at(2_700)));
    }
}
