//! Decides when to run the health check of a task, and how its results change the task's health.
//!
//! `HealthChecks` is pure. `process::live` runs the commands of processes, and the agent the checks over HTTP and TCP.

use std::time::Duration;

use model::object::container::HealthCheck;

use crate::runtime::TaskHealth;
use crate::runtime::first_checks::first_pause;

/// Default interval of health checks, as in Docker. This default and the following ones apply if the spec contains
/// zero.
const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum interval before the first success. The first checks follow each other faster.
const START_INTERVAL: Duration = Duration::from_secs(5);
const RETRIES: u32 = 3;

/// Result of one health check, with the reason if it failed.
pub type HealthCheckResult = anyhow::Result<()>;

/// Settings and results of a task's health checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthChecks {
    interval: Duration,
    timeout: Duration,
    start_period: Duration,
    /// Interval during the start period. Zero if the spec does not set it.
    start_interval: Duration,
    retries: u32,
    /// `true` after the first successful check. From then on, every failed check counts, even during the start period.
    was_healthy: bool,
    failures: u32,
    health: TaskHealth,
}

impl HealthChecks {
    pub fn new(check: &HealthCheck, known: TaskHealth) -> Self {
        let or =
            |configured: Duration, default: Duration| if configured.is_zero() { default } else { configured };
        let interval = or(check.interval, INTERVAL);
        Self {
            interval,
            timeout: or(check.timeout, TIMEOUT),
            // Docker runs the first check after one interval. Here, checks start immediately, so that a healthy task is
            // detected early. Failures during the first interval are ignored, as they would not occur with Docker.
            start_period: check.start_period.max(interval),
            start_interval: check.start_interval.min(interval),
            retries: if check.retries == 0 { RETRIES } else { check.retries },
            was_healthy: known == TaskHealth::Healthy,
            failures: 0,
            health: known,
        }
    }

    pub fn health(&self) -> &TaskHealth {
        &self.health
    }

    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the delay before the next check of a task that has been running for `age`.
    pub fn pause(&self, age: Duration) -> Duration {
        if self.was_healthy || age >= self.start_period {
            return self.interval;
        }
        // The delay ends at the latest with the start period. The first check whose failure counts therefore runs at
        // the same time as with Docker.
        let first_interval = || first_pause(age).min(START_INTERVAL).min(self.interval);
        let pause = if self.start_interval.is_zero() { first_interval() } else { self.start_interval };
        pause.min(self.start_period.saturating_sub(age))
    }

    /// Records the result of a check that started when the task had been running for `age`.
    pub fn record(&mut self, age: Duration, outcome: HealthCheckResult) {
        match outcome {
            Ok(()) => {
                self.was_healthy = true;
                self.failures = 0;
                self.health = TaskHealth::Healthy;
            }
            Err(_) if !self.was_healthy && age < self.start_period => {}
            Err(reason) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures >= self.retries {
                    let times = self.failures;
                    let reason = format!("health check failed {times} times in a row: {reason:#}");
                    self.health = TaskHealth::Unhealthy { reason };
                }
            }
        }
    }
}

/// Returns the command of a health check, or `None` if the check is disabled.
pub fn command(check: &HealthCheck) -> Option<Vec<String>> {
    match check.test.split_first() {
        Some((kind, command)) if kind == "CMD" && !command.is_empty() => Some(command.to_vec()),
        Some((kind, [line])) if kind == "CMD-SHELL" => {
            Some(vec!["/bin/sh".into(), "-c".into(), line.clone()])
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: fn(u64) -> Duration = Duration::from_secs;

    fn checks(start_period: u64) -> HealthChecks {
        let check = HealthCheck {
            test: vec!["CMD".into(), "true".into()],
            interval: S(10),
            start_period: S(start_period),
            ..HealthCheck::default()
        };
        HealthChecks::new(&check, TaskHealth::Starting)
    }

    #[test]
    fn missing_settings_use_docker_defaults() {
        let checks = HealthChecks::new(&HealthCheck::default(), TaskHealth::Starting);
        assert_eq!((checks.interval, checks.timeout, checks.retries), (S(30), S(30), 3));
        assert_eq!(checks.pause(S(0)), Duration::from_millis(50));
        assert_eq!(checks.pause(S(8)), S(2));
        assert_eq!(checks.pause(S(24)), S(5));
        assert_eq!(checks.pause(S(28)), S(2));
        assert_eq!(checks.pause(S(30)), S(30));
    }

    #[test]
    fn consecutive_failures_count_after_start_period() {
        #[rustfmt::skip]
        let cases = [ // columns: start period, (age, success) of each check, expected health
            (0,  &[(0, true)][..],                                           "healthy"),
            (0,  &[(0, false), (5, false), (9, false), (9, false)],          "starting"),
            (0,  &[(10, false), (20, false)],                                "starting"),
            (0,  &[(10, false), (20, false), (30, false)],                   "unhealthy"),
            (0,  &[(10, false), (20, false), (30, true), (40, false)],       "healthy"),
            (60, &[(10, false), (20, false), (30, false), (59, false)],      "starting"),
            (60, &[(60, false), (70, false), (80, false)],                   "unhealthy"),
            // After the first successful check, the start period no longer applies.
            (60, &[(5, true), (15, false), (25, false), (35, false)],        "unhealthy"),
            (0,  &[(10, false), (20, false), (30, false), (40, true)],       "healthy"),
        ];
        for (start_period, results, expected) in cases {
            let mut checks = checks(start_period);
            for (age, well) in results {
                checks.record(S(*age), if *well { Ok(()) } else { Err(anyhow::anyhow!("no")) });
            }
            let found = match checks.health() {
                TaskHealth::Unchecked => "unchecked",
                TaskHealth::Starting => "starting",
                TaskHealth::Healthy => "healthy",
                TaskHealth::Exited => "exited",
                TaskHealth::Unhealthy { .. } => "unhealthy",
            };
            assert_eq!(found, expected, "{start_period} {results:?}");
        }
    }

    #[test]
    fn healthy_task_stays_healthy_until_retries_are_exhausted() {
        let check = HealthCheck { retries: 2, ..HealthCheck::default() };
        let mut checks = HealthChecks::new(&check, TaskHealth::Healthy);
        checks.record(S(0), Err(anyhow::anyhow!("no")));
        assert_eq!(checks.health(), &TaskHealth::Healthy);
        checks.record(S(1), Err(anyhow::anyhow!("no")));
        assert!(
            matches!(checks.health(), TaskHealth::Unhealthy { reason } if reason.ends_with("2 times in a row: no"))
        );
    }
}
