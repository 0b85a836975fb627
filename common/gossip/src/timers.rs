//! A queue of timers. Timers fire in the order of their deadlines. If these are equal, the timer with the lower
//! `TimerRank` fires first, and timers of the same rank fire in the order in which they were set.
//!
//! The rank matters, for example, for probes: the second attempt of a probe must come before the end of the probe.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use model::time::Monotonic;

/// Priority of a timer. Of several timers with the same deadline, the one with the lowest rank fires first.
pub(super) trait TimerRank {
    fn rank(&self) -> u8;
}

#[derive(Debug)]
pub(super) struct TimerQueue<T> {
    heap: BinaryHeap<Reverse<TimerEntry<T>>>,
    sequence: u64,
}

impl<T: TimerRank> TimerQueue<T> {
    pub fn new() -> Self {
        Self { heap: BinaryHeap::new(), sequence: 0 }
    }

    pub fn set(&mut self, at: Monotonic, timer: T) {
        self.sequence += 1;
        self.heap.push(Reverse(TimerEntry { at, sequence: self.sequence, timer }));
    }

    pub fn next_at(&self) -> Option<Monotonic> {
        self.heap.peek().map(|Reverse(entry)| entry.at)
    }

    /// Removes the next timers as long as `is_pointless` returns `true` for them, so that the node does not wake up for
    /// them.
    pub fn remove_pointless(&mut self, is_pointless: impl Fn(&T) -> bool) {
        while self.heap.peek().is_some_and(|Reverse(entry)| is_pointless(&entry.timer)) {
            self.heap.pop();
        }
    }

    /// Removes and returns the next timer if its deadline has passed at `now`. Otherwise returns `None`.
    pub fn pop_due(&mut self, now: Monotonic) -> Option<T> {
        if self.next_at()? > now {
            return None;
        }
        self.heap.pop().map(|Reverse(entry)| entry.timer)
    }

    pub fn clear(&mut self) {
        self.heap.clear();
    }
}

#[derive(Debug)]
struct TimerEntry<T> {
    at: Monotonic,
    sequence: u64,
    timer: T,
}

impl<T: TimerRank> Ord for TimerEntry<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.timer.rank(), self.sequence).cmp(&(other.at, other.timer.rank(), other.sequence))
    }
}

impl<T: TimerRank> PartialOrd for TimerEntry<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: TimerRank> PartialEq for TimerEntry<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: TimerRank> Eq for TimerEntry<T> {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;

    impl TimerRank for (u8, usize) {
        fn rank(&self) -> u8 {
            self.0
        }
    }

    proptest! {
        #[test]
        fn timers_fire_by_deadline_then_rank_then_order(timers in prop::collection::vec((0u64..5, 0u8..3), 0..40)) {
            let at = |ms| Monotonic(Duration::from_millis(ms));
            let mut queue = TimerQueue::new();
            for (index, (ms, rank)) in timers.iter().enumerate() {
                queue.set(at(*ms), (*rank, index));
            }
            let mut expected: Vec<_> = timers.iter().enumerate().map(|(index, (ms, rank))| (*ms, *rank, index)).collect();
            expected.sort();
            let mut fired = Vec::new();
            for ms in 0..5 {
                while let Some((rank, index)) = queue.pop_due(at(ms)) {
                    fired.push((ms, rank, index));
                }
            }
            prop_assert_eq!(fired, expected);
            prop_assert_eq!(queue.next_at(), None);
        }

        #[test]
        fn unneeded_timers_are_skipped(timers in prop::collection::vec((0u64..9, 0u8..3), 0..20)) {
            let mut queue = TimerQueue::new();
            for (index, (ms, rank)) in timers.iter().enumerate() {
                queue.set(Monotonic(Duration::from_millis(*ms)), (*rank, index));
            }
            queue.remove_pointless(|(rank, _)| *rank == 0);
            let first = timers.iter().filter(|(_, rank)| *rank != 0).map(|(ms, _)| *ms).min();
            prop_assert_eq!(queue.next_at(), first.map(|ms| Monotonic(Duration::from_millis(ms))));
        }
    }
}
