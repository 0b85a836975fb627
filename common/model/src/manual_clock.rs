//! A clock for tests.

use std::sync::Mutex;
use std::time::Duration;

use crate::time::{Clock, Monotonic, Timestamp};

/// Only moves when `advance` or `jump_to` is called.
#[derive(Debug, Default)]
pub struct ManualClock {
    now: Mutex<(Timestamp, Monotonic)>,
}

impl ManualClock {
    pub fn starting_at(now: Timestamp) -> Self {
        Self { now: Mutex::new((now, Monotonic::default())) }
    }

    pub fn advance(&self, by: Duration) {
        let mut now = self.now.lock().expect("no holder panics");
        *now = (now.0.plus(by), now.1.plus(by));
    }

    /// Sets the wall clock but not the monotonic clock, as if an administrator or a faulty time server had changed the
    /// time.
    pub fn jump_to(&self, wall: Timestamp) {
        self.now.lock().expect("no holder panics").0 = wall;
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        self.now.lock().expect("no holder panics").0
    }

    fn monotonic(&self) -> Monotonic {
        self.now.lock().expect("no holder panics").1
    }
}
