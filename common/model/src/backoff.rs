//! Pauses between attempts that double up to a limit. Pure.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    /// Number of pauses since the last success.
    pauses: u32,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, pauses: 0 }
    }

    /// Returns the pause before the next attempt, and doubles the following one.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause_after(self.pauses);
        self.pauses = self.pauses.saturating_add(1);
        pause
    }

    /// Returns the pause that follows this number of earlier pauses, for callers that store the number themselves.
    pub fn pause_after(&self, pauses: u32) -> Duration {
        self.first.saturating_mul(2u32.saturating_pow(pauses)).min(self.max)
    }

    /// Returns `true` if there was no pause since the last success. Callers only log the first failure.
    pub fn is_first(&self) -> bool {
        self.pauses == 0
    }

    /// Records a success.
    pub fn reset(&mut self) {
        self.pauses = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_and_start_again_after_a_success() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.next_pause().as_secs()), [1, 2, 4, 5, 5]);
        assert_eq!(backoff.pause_after(u32::MAX).as_secs(), 5);
        backoff.reset();
        assert!(backoff.is_first());
        assert_eq!(backoff.next_pause().as_secs(), 1);
    }
}
