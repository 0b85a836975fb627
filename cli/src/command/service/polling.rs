//! Controls how often a command requests the state of services while it waits for them, and for how long.

use std::time::Duration;

use common::clock::SystemClock;
use model::limits::{CONVERGE_POLL_MAX, CONVERGE_POLL_MIN, CONVERGE_UNREACHABLE_MAX};
use model::time::{Clock, Monotonic};

use crate::client::ClientError;
use crate::exit::{CommandFailure, ExitReason};

pub struct StatePolling {
    timeout: Option<Duration>,
    /// Time at which the wait started.
    started: Monotonic,
    /// Time of the last successful response from the daemon.
    last_response: Monotonic,
    pause: Duration,
}

impl StatePolling {
    pub fn new(timeout: Option<Duration>) -> Self {
        let now = SystemClock.monotonic();
        Self { timeout, started: now, last_response: now, pause: CONVERGE_POLL_MIN }
    }

    pub fn note_response(&mut self) {
        self.last_response = SystemClock.monotonic();
    }

    /// Returns `true` if the wait can continue after `error`: the error is temporary, and the last successful response
    /// is less than `CONVERGE_UNREACHABLE_MAX` old.
    pub fn tolerates(&self, error: &ClientError) -> bool {
        let silence = SystemClock.monotonic().since(self.last_response);
        error.is_transient() && silence < CONVERGE_UNREACHABLE_MAX
    }

    /// Waits before the next request, for at most `pause_max`. Returns an error if the time limit in `--timeout` has
    /// expired. `subject` names the awaited object in this error.
    pub async fn pause(&mut self, pause_max: Duration, subject: &str) -> Result<(), CommandFailure> {
        let mut pause = self.pause.min(pause_max);
        if let Some(timeout) = self.timeout {
            let left = timeout.saturating_sub(SystemClock.monotonic().since(self.started));
            if left.is_zero() {
                let text = format!("{subject} did not converge within {timeout:?}");
                return Err(CommandFailure::new(ExitReason::TimedOut, text));
            }
            pause = pause.min(left);
        }
        tokio::time::sleep(pause).await;
        self.pause = (pause * 2).clamp(CONVERGE_POLL_MIN, CONVERGE_POLL_MAX);
        Ok(())
    }
}
