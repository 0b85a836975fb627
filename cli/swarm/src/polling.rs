//! How commands wait for the cluster: how often they request its state, for how long, and what Ctrl-C does.

use std::time::Duration;

use model::backoff::Backoff;
use model::limits::{CONVERGE_POLL_MAX, CONVERGE_POLL_MIN, CONVERGE_UNREACHABLE_MAX};
use model::time::{Clock, Monotonic};
use system::clock::SystemClock;

use crate::client::ClientError;
use crate::exit::{CommandFailure, ExitReason};

pub struct StatePolling {
    timeout: Option<Duration>,
    /// Time at which the wait started.
    started: Monotonic,
    /// Time of the last successful response from the daemon.
    last_response: Monotonic,
    backoff: Backoff,
}

impl StatePolling {
    pub fn new(timeout: Option<Duration>) -> Self {
        let now = SystemClock.monotonic();
        Self {
            timeout,
            started: now,
            last_response: now,
            backoff: Backoff::new(CONVERGE_POLL_MIN, CONVERGE_POLL_MAX),
        }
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
        if let (Some(timeout), Some(Duration::ZERO)) = (self.timeout, self.time_left()) {
            let text = format!("{subject} did not converge within {timeout:?}");
            return Err(CommandFailure::new(ExitReason::TimedOut, text));
        }
        self.sleep(pause_max).await;
        Ok(())
    }

    /// Like `pause`, for callers that check the time limit themselves.
    pub async fn sleep(&mut self, pause_max: Duration) {
        let pause = self.backoff.next_pause().min(pause_max);
        tokio::time::sleep(pause.min(self.time_left().unwrap_or(pause))).await;
    }

    pub fn time_left(&self) -> Option<Duration> {
        Some(self.timeout?.saturating_sub(SystemClock.monotonic().since(self.started)))
    }
}

/// Returns the result of a wait, or an error after Ctrl-C, so that no script mistakes an interrupted wait for a success.
/// `check` is the command that shows the progress.
pub async fn unless_interrupted<T>(wait: impl Future<Output = T>, check: &str) -> Result<T, CommandFailure> {
    tokio::select! {
        outcome = wait => Ok(outcome),
        _ = tokio::signal::ctrl_c() => {
            let text = format!("interrupted. The operation continues in the background: check it with `{check}`");
            Err(CommandFailure::new(ExitReason::Interrupted, text))
        }
    }
}
