//! Distinguishes a hung engine from a busy engine. An engine in a deadlock still answers pings (moby/moby#42545).

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

/// An engine that has completed an operation within this time is only busy.
const STALL_TIME: Duration = Duration::from_secs(30);
/// How long the engine counts as hung after creating a container has timed out. The time is limited, because only a new
/// task can show that the engine works again.
const HUNG_AFTER_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineHealth {
    #[default]
    Working,
    /// Running containers work, but no container starts or stops.
    Hung,
    /// Containers may run, but cannot resolve names.
    Dead,
}

/// When the engine has last created, started, stopped or removed a container. Pulls do not count in either direction.
#[derive(Debug, Default)]
pub struct EngineProgress {
    completed_at: Mutex<Option<Instant>>,
    creation_timed_out_at: Mutex<Option<Instant>>,
}

impl EngineProgress {
    pub(super) fn record_completion(&self) {
        *self.completed_at.lock().expect("no holder panics") = Some(Instant::now());
        *self.creation_timed_out_at.lock().expect("no holder panics") = None;
    }

    pub(super) fn record_creation_timeout(&self) {
        *self.creation_timed_out_at.lock().expect("no holder panics") = Some(Instant::now());
    }

    /// `info_timed_out` is `true` if the engine has not described itself in time.
    pub fn hangs(&self, info_timed_out: bool) -> bool {
        let is_within = |time: &Mutex<Option<Instant>>, limit| {
            time.lock().expect("no holder panics").is_some_and(|at| at.elapsed() < limit)
        };
        (info_timed_out || is_within(&self.creation_timed_out_at, HUNG_AFTER_TIMEOUT))
            && !is_within(&self.completed_at, STALL_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn engine_hangs_if_a_call_times_out_and_nothing_completes() {
        let progress = EngineProgress::default();
        progress.record_completion();
        assert!(!progress.hangs(true), "the engine is busy");
        tokio::time::sleep(STALL_TIME).await;
        assert!(progress.hangs(true) && !progress.hangs(false));

        progress.record_creation_timeout();
        assert!(progress.hangs(false));
        tokio::time::sleep(HUNG_AFTER_TIMEOUT).await;
        assert!(!progress.hangs(false));
    }
}
