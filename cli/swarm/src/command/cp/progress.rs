//! Shows how much data a copy has transferred. Only on a terminal, because scripts do not need it.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use model::time::{Clock, Monotonic};
use system::clock::SystemClock;

use crate::parse::size;

const UPDATE_PERIOD: Duration = Duration::from_millis(200);

pub struct CopyProgress {
    is_shown: bool,
    bytes: u64,
    updated: Monotonic,
}

impl CopyProgress {
    pub fn new(quiet: bool) -> Self {
        let is_shown = !quiet && io::stderr().is_terminal();
        Self { is_shown, bytes: 0, updated: SystemClock.monotonic() }
    }

    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        let now = SystemClock.monotonic();
        if self.is_shown && now.since(self.updated) >= UPDATE_PERIOD {
            self.updated = now;
            let copied = size::show(i64::try_from(self.bytes).unwrap_or(i64::MAX));
            // Ignores errors, because the progress is not essential.
            let _ = write!(io::stderr(), "\r\x1b[KCopied {copied} …");
        }
    }
}

impl Drop for CopyProgress {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
