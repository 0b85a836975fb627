//! Reads the labels `swarm.schedule*`, which determine when a job runs.
//!
//! Not here: the labels of other schedulers (`other_schedulers`), and the stored runs (`object::job_run`).

use std::str::FromStr;
use std::time::Duration;

use super::other_schedulers::{JobLabelSettings, foreign_job};
use super::table::{Label, LabelReader, LabelledObject, set};
use crate::object::schedule::{CronSchedule, split_time_zone};
use crate::object::time_zone::TimeZone;
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel, ServiceMode, ServiceSpec};

pub const SCHEDULE_LABEL: &str = "swarm.schedule";
pub const TIME_ZONE_LABEL: &str = "swarm.schedule.timezone";
pub const OVERLAP_LABEL: &str = "swarm.schedule.overlap";
pub const MISSED_LABEL: &str = "swarm.schedule.missed";
pub const TIMEOUT_LABEL: &str = "swarm.schedule.timeout";
/// Value of `swarm.schedule` for a job that only runs when a user requests it.
pub const SCHEDULE_OFF: &str = "off";

/// Maximum number of completions of a scheduled job. More are rejected, because each decision reads all tasks of a run.
pub(super) const RUN_TASKS_MAX: u64 = 1_000;
/// Delay up to which a run is on time. It covers the election of a leader.
pub const ON_TIME_DELAY_MAX: Duration = Duration::from_secs(60);

pub(super) const LABELS: &[Label] = &[
    Label {
        name: SCHEDULE_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a cron schedule, such as 0 3 * * * or @daily, or off",
        help: "runs a job on this schedule, instead of after each update",
        read: LabelReader::Whole(|policy, text| set(&mut policy.job.schedule, valid_schedule(text))),
    },
    Label {
        name: TIME_ZONE_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "the name of a time zone, such as Europe/Berlin",
        help: "selects the time zone of the schedule",
        read: LabelReader::Whole(|policy, text| set(&mut policy.job.time_zone, valid_time_zone(text))),
    },
    Label {
        name: OVERLAP_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "forbid, allow or replace",
        help: "determines what happens if a job is due while its previous run has not ended",
        read: LabelReader::Whole(|policy, text| set(&mut policy.job.overlap, text.parse().ok())),
    },
    Label {
        name: MISSED_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "run, skip or the longest delay, such as 2h",
        help: "determines whether a job still runs if its time has passed without a leader",
        read: LabelReader::Whole(|policy, text| set(&mut policy.job.missed, text.parse().ok())),
    },
    Label {
        name: TIMEOUT_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a duration, such as 30m",
        help: "stops a run that has not ended after this time, and counts it as failed",
        read: LabelReader::Whole(|policy, text| {
            set(&mut policy.job.timeout, crate::time::parse_duration(text).filter(|time| time.as_secs() > 0))
        }),
    },
];

/// The schedule and its time zone stay texts, because the service stores them with its runs.
#[derive(Debug, Default)]
pub struct JobLabels {
    pub(super) schedule: Option<String>,
    time_zone: Option<String>,
    overlap: Option<OverlapPolicy>,
    missed: Option<MissedPolicy>,
    /// Includes the time in which the tasks of a run wait for a node or an image.
    pub timeout: Option<Duration>,
}

impl JobLabels {
    /// Returns `true` if a job with these labels starts again without a request.
    pub fn repeats(&self) -> bool {
        self.schedule.as_ref().is_some_and(|schedule| schedule != SCHEDULE_OFF)
    }
}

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
        let labels = &spec.policy().job;
        let mut policy = match labels.schedule.as_ref().filter(|_| spec.mode.is_job()) {
            Some(schedule) => Self {
                schedule: schedule.clone(),
                overlap: OverlapPolicy::default(),
                missed: MissedPolicy::RUN,
                mode: spec.mode,
            },
            None if settings == JobLabelSettings::default() => return None,
            None => foreign_job(spec).filter(|job| settings.uses(job.tool))?.policy.ok()?,
        };
        if let Some(zone) = labels.time_zone.as_ref().filter(|_| policy.schedule != SCHEDULE_OFF) {
            policy.schedule = format!("CRON_TZ={zone} {}", split_time_zone(&policy.schedule).1);
        }
        policy.overlap = labels.overlap.unwrap_or(policy.overlap);
        policy.missed = labels.missed.unwrap_or(policy.missed);
        Some(policy)
    }
}

fn valid_schedule(text: &str) -> Option<String> {
    (text == SCHEDULE_OFF || text.parse::<CronSchedule>().is_ok()).then(|| text.into())
}

fn valid_time_zone(text: &str) -> Option<String> {
    text.parse::<TimeZone>().is_ok().then(|| text.into())
}
