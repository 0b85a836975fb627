//! Reads the clocks of the machine. The types of times and the trait are in `model::time`.

use model::rate_limit::Pace;
use model::time::{Clock, Monotonic, Timestamp};

/// The clocks of the machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "the only place that reads the wall clock")]
    fn now(&self) -> Timestamp {
        let since_epoch =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Timestamp(u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX))
    }

    fn monotonic(&self) -> Monotonic {
        // Use tokio's clock, so that it also stops in tests with paused time.
        static START: std::sync::OnceLock<tokio::time::Instant> = std::sync::OnceLock::new();
        Monotonic(START.get_or_init(tokio::time::Instant::now).elapsed())
    }
}

/// Waits until `pace` permits the next action. Sets no timer if it already does.
pub async fn wait_for_pace(pace: &Pace) {
    let pause = pace.pause(SystemClock.monotonic());
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
}
