//! A check that events request, and that runs at most once in a pause.
//!
//! Pure. The first request after a quiet time is due at once. The pause limits the work that frequent events can cause.

use std::time::Duration;

use model::time::Monotonic;

pub struct PacedCheck {
    pause: Duration,
    earliest: Monotonic,
    is_requested: bool,
}

impl PacedCheck {
    pub fn new(pause: Duration) -> Self {
        Self { pause, earliest: Monotonic::default(), is_requested: false }
    }

    pub fn request(&mut self) {
        self.is_requested = true;
    }

    pub fn next_at(&self) -> Option<Monotonic> {
        self.is_requested.then_some(self.earliest)
    }

    /// Returns `true` if the check is due. It then counts as done.
    pub fn take_if_due(&mut self, now: Monotonic) -> bool {
        let is_due = self.next_at().is_some_and(|at| at <= now);
        if is_due {
            self.is_requested = false;
            self.earliest = now.plus(self.pause);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_second_request_waits() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let mut check = PacedCheck::new(Duration::from_secs(2));
        assert_eq!((check.next_at(), check.take_if_due(at(10))), (None, false));
        check.request();
        assert!(check.take_if_due(at(10)));
        check.request();
        assert_eq!((check.next_at(), check.take_if_due(at(11))), (Some(at(12)), false));
        assert!(check.take_if_due(at(12)));
        assert_eq!(check.next_at(), None);
    }
}
