//! The intervals and marks of one service or node. Times are seconds since 1970.
//!
//! Entries are removed by their number and never by their age, so a clock that jumps cannot erase the history.

use model::engine_api::history::{UsageHistory, UsageMark};
use serde::{Deserialize, Serialize};

use super::UsageTotals;

/// Seconds per interval, and number of complete intervals: three hours, a day and a week.
const TIERS: [(u64, usize); 3] = [(60, 180), (600, 144), (3_600, 168)];
/// Maximum number of releases, and of problems. A further mark replaces the mark that has ended first.
const MARKS_MAX: usize = 50;

/// The start and the values of each interval, oldest first.
type UsageTier = Vec<(u64, UsageTotals)>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UsageSeries {
    pub(super) tiers: [UsageTier; 3],
    /// Oldest first.
    pub(super) marks: Vec<UsageMark>,
}

impl UsageSeries {
    pub fn record(&mut self, now: u64, values: UsageTotals) {
        for (tier, (step, count)) in self.tiers.iter_mut().zip(TIERS) {
            change_interval(tier, count, now - now % step, |totals| totals.include(values));
        }
    }

    /// Adds a mark, or extends the known mark with the same start and type.
    pub fn mark(&mut self, mark: UsageMark) {
        let is_release = mark.problem.is_none();
        match self
            .marks
            .binary_search_by(|known| (known.start, &known.problem).cmp(&(mark.start, &mark.problem)))
        {
            Ok(index) => self.marks[index].end = self.marks[index].end.max(mark.end),
            Err(index) => self.marks.insert(index, mark),
        }
        let similar = self.marks.iter().enumerate().filter(|(_, mark)| mark.problem.is_none() == is_release);
        if similar.clone().count() > MARKS_MAX
            && let Some((oldest, _)) = similar.min_by_key(|(_, mark)| mark.end)
        {
            self.marks.remove(oldest);
        }
    }

    pub fn merge(&mut self, other: Self) {
        for ((tier, (_, count)), intervals) in self.tiers.iter_mut().zip(TIERS).zip(other.tiers) {
            for (start, values) in intervals {
                change_interval(tier, count, start, |totals| *totals = values.max(*totals));
            }
        }
        other.marks.into_iter().for_each(|mark| self.mark(mark));
    }

    /// Returns the intervals and marks that have not ended before `time`.
    pub fn since(&self, time: u64) -> Self {
        let tiers = std::array::from_fn(|index| {
            let (step, _) = TIERS[index];
            self.tiers[index].iter().filter(|(start, _)| *start >= time - time % step).copied().collect()
        });
        Self { tiers, marks: self.marks_since(time) }
    }

    pub fn read(&self, seconds: u64, now: u64) -> UsageHistory {
        let index =
            TIERS.iter().position(|(step, count)| seconds / step <= *count as u64).unwrap_or(TIERS.len() - 1);
        let (step, count) = TIERS[index];
        let tier = &self.tiers[index];
        let last = now / step;
        let first = last.saturating_sub(seconds.div_ceil(step).min(count as u64));
        let point = |number: u64| {
            let found = tier.binary_search_by_key(&(number * step), |(start, _)| *start).ok()?;
            Some(tier[found].1.to_api())
        };
        UsageHistory {
            name: String::new(),
            start: first * step,
            step_seconds: step,
            points: (first..=last).map(point).collect(),
            marks: self.marks_since(first * step),
        }
    }

    fn marks_since(&self, time: u64) -> Vec<UsageMark> {
        self.marks.iter().filter(|mark| mark.end >= time).cloned().collect()
    }
}

/// Changes or creates an interval. Keeps the newest interval, and `count` intervals before it.
fn change_interval(tier: &mut UsageTier, count: usize, start: u64, change: impl FnOnce(&mut UsageTotals)) {
    let index = tier.binary_search_by_key(&start, |(start, _)| *start).unwrap_or_else(|index| {
        tier.reserve_exact(1); // doubling the capacity would waste a third of the memory
        tier.insert(index, (start, UsageTotals::default()));
        index
    });
    change(&mut tier[index].1);
    if tier.len() > count + 1 {
        tier.remove(0);
    }
}
