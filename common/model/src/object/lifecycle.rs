//! Policies of a service: when a task is restarted, and how an update proceeds.
//!
//! A field is `None` if the user did not set it. The method with the same name then returns the default.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::words::words;
use crate::backoff::Backoff;

/// Whether and when a task that has ended is replaced by a new task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartPolicy {
    pub condition: Option<RestartCondition>,
    pub delay: Option<Duration>,
    /// Maximum number of restarts in each slot of the service. `None` and 0 mean no limit.
    pub attempts_max: Option<u64>,
    /// Only restarts within this period before the end of the task count towards `attempts_max`. `None` and zero
    /// count all restarts since the spec was created.
    pub window: Option<Duration>,
    /// Maximum of the restart delay, which grows with repeated failures. Docker does not have this setting.
    pub delay_max: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RestartCondition {
    None,
    OnFailure,
    #[default]
    Any,
}

pub const RESTART_DELAY_DEFAULT: Duration = Duration::from_secs(5);
pub const RESTART_DELAY_MAX_DEFAULT: Duration = Duration::from_secs(300);

/// Minimum restart delay of a task that repeatedly ends shortly after its start. Applies even if the restart policy
/// has no delay.
const RESTART_PAUSE_MIN: Duration = Duration::from_millis(100);

impl RestartPolicy {
    /// Returns the delay before the next restart: the policy's delay after the first failure, and twice the previous delay
    /// after each further failure, up to the policy's maximum. `in_a_row` is the number of consecutive failures.
    /// `ends_at_once` is `true` if the task has completed successfully soon after its start.
    pub fn pause(&self, in_a_row: u32, ends_at_once: bool) -> Duration {
        if in_a_row <= 1 {
            // A task that succeeds within a short time must not restart in a tight loop either.
            return if ends_at_once { self.delay().max(RESTART_PAUSE_MIN) } else { self.delay() };
        }
        Backoff::new(self.delay().max(RESTART_PAUSE_MIN), self.delay_max()).pause_after(in_a_row - 1)
    }

    pub fn condition(&self) -> RestartCondition {
        self.condition.unwrap_or_default()
    }

    pub fn delay(&self) -> Duration {
        self.delay.unwrap_or(RESTART_DELAY_DEFAULT)
    }

    pub fn attempts_max(&self) -> u64 {
        self.attempts_max.unwrap_or_default()
    }

    pub fn window(&self) -> Duration {
        self.window.unwrap_or_default()
    }

    pub fn delay_max(&self) -> Duration {
        self.delay_max.unwrap_or(RESTART_DELAY_MAX_DEFAULT).max(self.delay())
    }
}

/// How tasks are replaced during an update, or during a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateConfig {
    /// Number of slots to update at the same time. 0 means all slots. (A service without any update settings updates
    /// one slot at a time.)
    pub parallelism: u64,
    /// Time to wait after the update of a slot before the next slot is updated.
    pub delay: Duration,
    pub failure_action: Option<FailureAction>,
    /// How long a new task is monitored after its start. A task that ends in this time counts as a failure, and the
    /// update only fails if there are more failures than `failure_ratio_max` permits.
    pub monitor: Option<Duration>,
    pub failure_ratio_max: Ratio,
    /// `None` lets the managers select the order that suits the service.
    pub order: Option<UpdateOrder>,
    /// Maximum time until the next slot is completed. If it is exceeded, `failure_action` applies. `None` means no
    /// deadline. Docker does not have this setting.
    pub progress_deadline: Option<Duration>,
    /// How long a new task must be ready before its slot counts as completed. Docker does not have this setting.
    pub healthy_min: Option<Duration>,
}

pub const UPDATE_MONITOR_DEFAULT: Duration = Duration::from_secs(5);

impl UpdateConfig {
    /// Returns the settings for a service whose spec has no update settings.
    pub fn when_absent() -> Self {
        Self { parallelism: 1, ..Self::default() }
    }

    pub fn failure_action(&self) -> FailureAction {
        self.failure_action.unwrap_or_default()
    }

    pub fn monitor(&self) -> Duration {
        self.monitor.unwrap_or(UPDATE_MONITOR_DEFAULT)
    }

    pub fn healthy_min(&self) -> Duration {
        self.healthy_min.unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FailureAction {
    #[default]
    Pause,
    Continue,
    Rollback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum UpdateOrder {
    StopFirst,
    StartFirst,
}

/// A ratio between 0 and 1. It is stored in millionths, so that equal ratios always compare as equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ratio(u32);

impl Ratio {
    const ONE: u32 = 1_000_000;

    /// Creates a ratio. Returns `None` if `value` is not between 0 and 1.
    pub fn new(value: f64) -> Option<Self> {
        (0.0..=1.0).contains(&value).then(|| Self((value * f64::from(Self::ONE)).round() as u32))
    }

    pub fn value(self) -> f64 {
        f64::from(self.0) / f64::from(Self::ONE)
    }

    /// Returns `true` if `part` divided by `whole` is greater than this ratio.
    pub fn is_exceeded_by(self, part: u64, whole: u64) -> bool {
        u128::from(part) * u128::from(Self::ONE) > u128::from(self.0) * u128::from(whole)
    }
}

words!(
    RestartCondition,
    "restart condition",
    "none, on-failure or any",
    None = "none",
    OnFailure = "on-failure",
    Any = "any"
);
words!(
    FailureAction,
    "failure action",
    "pause, continue or rollback",
    Pause = "pause",
    Continue = "continue",
    Rollback = "rollback"
);
words!(
    UpdateOrder,
    "update order",
    "stop-first or start-first",
    StopFirst = "stop-first",
    StartFirst = "start-first"
);
