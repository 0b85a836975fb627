//! Reads the labels `swarm.schedule*`, which determine when a job runs. Pure.
//!
//! Not here: the labels of other schedulers (`job_labels`), and the stored runs (`job_run`).

use std::str::FromStr;
use std::time::Duration;

use super::job_labels::{JobLabelSettings, foreign_job};
use super::schedule::split_time_zone;
use super::words::words;
use super::{ServiceMode, ServiceSpec};

pub const SCHEDULE_LABEL: &str = "swarm.schedule";
pub const TIME_ZONE_LABEL: &str = "swarm.schedule.timezone";
pub const OVERLAP_LABEL: &str = "swarm.schedule.overlap";
pub const MISSED_LABEL: &str = "swarm.schedule.missed";
/// Value of `swarm.schedule` for a job that only runs when a user requests it.
pub const SCHEDULE_OFF: &str = "off";

/// Maximum number of completions of a scheduled job. More are rejected, because each decision reads all tasks of a run.
pub(super) const RUN_TASKS_MAX: u64 = 1_000;
/// Delay up to which a run is on time. It covers the election of a leader.
pub const ON_TIME_DELAY_MAX: Duration = Duration::from_secs(60);

/// When and how a scheduled job runs.
#[derive(Clone, Debug, PartialEq)]
pub struct JobPolicy {
    /// Text of the `CronSchedule`, including its time zone, or `off`.
    pub schedule: String,
    pub overlap: OverlapPolicy,
    pub missed: MissedPolicy,
    /// The mode of a job, also if the service has another mode and the labels of another scheduler.
    pub mode: ServiceMode,
}

/// What happens if a run is due while an earlier run has not ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OverlapPolicy {
    /// Skips the new run.
    #[default]
    Forbid,
    Allow,
    /// Stops the earlier run, and then starts the new one.
    Replace,
}

words!(
    OverlapPolicy,
    "overlap rule",
    "forbid, allow or replace",
    Forbid = "forbid",
    Allow = "allow",
    Replace = "replace"
);

/// How late the newest scheduled time may still start, for example after the cluster had no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissedPolicy {
    pub delay_max: Duration,
}

impl MissedPolicy {
    pub const RUN: Self = Self { delay_max: Duration::MAX };
    pub const SKIP: Self = Self { delay_max: ON_TIME_DELAY_MAX };
}

impl FromStr for MissedPolicy {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "run" => Ok(Self::RUN),
            "skip" => Ok(Self::SKIP),
            _ => {
                let delay = crate::time::parse_duration(text).filter(|delay| delay.as_secs() > 0);
                delay.map(|delay_max| Self { delay_max }).ok_or(())
            }
        }
    }
}

impl JobPolicy {
    /// Returns the policy of a scheduled job, or `None` for other services. The labels of Swarm override those of other
    /// schedulers.
    pub fn of(spec: &ServiceSpec, settings: JobLabelSettings) -> Option<Self> {
        let mut policy = match spec.labels.get(SCHEDULE_LABEL).filter(|_| spec.mode.is_job()) {
            Some(schedule) => Self {
                schedule: schedule.clone(),
                overlap: OverlapPolicy::default(),
                missed: MissedPolicy::RUN,
                mode: spec.mode,
            },
            None if settings == JobLabelSettings::default() => return None,
            None => foreign_job(spec).filter(|job| settings.uses(job.tool))?.policy.ok()?,
        };
        let label = |name: &str| spec.labels.get(name);
        if let Some(zone) = label(TIME_ZONE_LABEL).filter(|_| policy.schedule != SCHEDULE_OFF) {
            policy.schedule = format!("CRON_TZ={zone} {}", split_time_zone(&policy.schedule).1);
        }
        policy.overlap = label(OVERLAP_LABEL).and_then(|text| text.parse().ok()).unwrap_or(policy.overlap);
        policy.missed = label(MISSED_LABEL).and_then(|text| text.parse().ok()).unwrap_or(policy.missed);
        Some(policy)
    }
}

/// Checks that the labels `swarm.schedule*` fit the rest of the spec. The error is a message for users.
pub fn check_schedule_labels(spec: &ServiceSpec) -> Result<(), String> {
    if !spec.labels.contains_key(SCHEDULE_LABEL) {
        let option = spec.labels.keys().find(|label| label.starts_with(SCHEDULE_LABEL));
        return match option.filter(|_| foreign_job(spec).is_none()) {
            Some(label) => Err(format!("the label {label} needs the label {SCHEDULE_LABEL}")),
            None => Ok(()),
        };
    }
    match spec.mode {
        ServiceMode::Replicated { .. } | ServiceMode::Global => Err(format!(
            "only jobs can have the label {SCHEDULE_LABEL}: create the service with the mode replicated-job or global-job"
        )),
        ServiceMode::ReplicatedJob { completions, .. } if completions > RUN_TASKS_MAX => Err(format!(
            "too many tasks for a scheduled job: {completions}, at most {RUN_TASKS_MAX} are allowed"
        )),
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => Ok(()),
    }
}
