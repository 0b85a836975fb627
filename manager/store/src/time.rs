//! The time of the cluster, for writes and decisions. It never runs backwards, and never stands still.
//!
//! The clocks of managers differ and can be corrected at any time, but times in the store are compared with each other.
//! A manager whose clock is behind the store therefore continues with the newest time in the store. Its time then passes
//! half as fast until the clock has caught up. Delays therefore still end, and the cluster returns to the real time.

use std::sync::Mutex;

use model::time::{Monotonic, Timestamp};

#[derive(Debug, Default)]
pub struct ClusterTime {
    /// The last result of `now`, and when it was returned.
    last: Mutex<(Timestamp, Monotonic)>,
}

impl ClusterTime {
    /// Returns the current time of the cluster. `wall` and `monotonic` are the clocks of this manager, and `newest` is the
    /// newest time in the store.
    pub fn now(&self, wall: Timestamp, monotonic: Monotonic, newest: Timestamp) -> Timestamp {
        let mut last = self.last.lock().expect("no holder panics");
        let continued = last.0.plus(monotonic.since(last.1) / 2);
        let now = wall.max(newest).max(continued);
        *last = (now, monotonic);
        now
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn time_continues_after_a_clock_was_an_hour_ahead() {
        let time = ClusterTime::default();
        let second = |seconds: u64| Timestamp(seconds * 1_000_000_000);
        let after = |seconds| Monotonic(Duration::from_secs(seconds));
        #[rustfmt::skip]
        let cases = [ // clock, seconds since the start, newest time in the store, expected time
            (10_000, 0,     9_000,  10_000),
            (13_610, 10,    10_000, 13_610), // the clock jumps forward by an hour
            (10_020, 20,    13_610, 13_615), // it is corrected
            (10_120, 120,   13_610, 13_665),
            (10_120, 120,   13_800, 13_800), // another manager has written a later time
            (13_000, 3_000, 13_800, 15_240),
            (18_000, 8_000, 13_800, 18_000), // the clock has caught up
            (18_001, 8_001, 13_800, 18_001),
        ];
        for (wall, elapsed, newest, expected) in cases {
            assert_eq!(time.now(second(wall), after(elapsed), second(newest)), second(expected), "{wall}");
        }
    }
}
