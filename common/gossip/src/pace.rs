//! Lets an action run quickly for a short time, and slows it down if its cause persists.
//!
//! A single failure must spread at once. But while many nodes join, there are always updates, and gossip at full speed would
//! overload the nodes. Slower messages carry the same updates in fewer packets.

use std::time::Duration;

use model::time::Monotonic;

pub(super) struct Pace {
    /// Number of actions that need no pause after a quiet time.
    burst: u32,
    /// Pause between all further actions.
    period: Duration,
    /// Each action moves this time forward by `period`.
    used_until: Monotonic,
}

impl Pace {
    pub fn new(burst: u32, period: Duration) -> Self {
        Self { burst, period, used_until: Monotonic::default() }
    }

    pub fn record(&mut self, now: Monotonic) {
        // An action that has ignored its pause must not extend later pauses.
        self.used_until = self.used_until.max(now).plus(self.period).min(now.plus(self.period * self.burst));
    }

    /// Returns how long the next action must wait.
    pub fn pause(&self, now: Monotonic) -> Duration {
        self.used_until.since(now).saturating_sub(self.period * (self.burst - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_followed_by_pauses_and_returns_after_a_quiet_time() {
        let mut pace = Pace::new(3, Duration::from_secs(1));
        for start in [0, 60] {
            let mut now = Monotonic(Duration::from_secs(start));
            let times = [(); 5].map(|()| {
                now = now.plus(pace.pause(now));
                pace.record(now);
                now.0.as_secs() - start
            });
            assert_eq!(times, [0, 0, 0, 1, 2]);
        }
    }
}
