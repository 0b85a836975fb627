//! Reads the labels of the schedulers swarm-cronjob and Ofelia.
//!
//! A service with an unsupported label is not scheduled at all, because its job could otherwise do something different.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::job::{JobPolicy, MissedPolicy, OverlapPolicy, RUN_TASKS_MAX, SCHEDULE_LABEL};
use crate::object::schedule::{CronSchedule, split_time_zone};
use crate::object::stack::STACK_LABEL;
use crate::object::words::words;
use crate::object::{ServiceMode, ServiceSpec};

const CRONJOB_PREFIX: &str = "swarm.cronjob.";
const OFELIA_PREFIX: &str = "ofelia.job-";

/// Why the labels of another scheduler cannot be converted to a job.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchedulerLabelError {
    #[error("the label swarm.cronjob.schedule is missing")]
    NoCronjobSchedule,
    #[error("the job has no schedule")]
    NoOfeliaSchedule,
    #[error("a scheduled job can have at most {RUN_TASKS_MAX} tasks")]
    TooManyTasks,
    #[error("unsupported labels or values: {}", .0.join(", "))]
    Unsupported(Vec<String>),
}

/// Which labels of other schedulers the cluster uses. By default it uses none, because jobs would run twice while the
/// other scheduler is still running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobLabelSettings {
    pub cronjob: bool,
    pub ofelia: bool,
}

impl JobLabelSettings {
    pub fn uses(self, tool: JobTool) -> bool {
        match tool {
            JobTool::Cronjob => self.cronjob,
            JobTool::Ofelia => self.ofelia,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobTool {
    Cronjob,
    Ofelia,
}

words!(JobTool, "scheduler", "swarm-cronjob or ofelia", Cronjob = "swarm-cronjob", Ofelia = "ofelia");

/// A job that the labels of another scheduler define.
#[derive(Clone, Debug, PartialEq)]
pub struct ForeignJob {
    pub tool: JobTool,
    /// The error lists the labels that are invalid or unsupported.
    pub policy: Result<JobPolicy, SchedulerLabelError>,
}

/// Labels of one scheduler, without their common prefix.
type ToolLabels<'a> = BTreeMap<&'a str, &'a str>;

/// Returns `None` if the service has no such labels, if they are disabled, or if it has the label `swarm.schedule`.
pub fn foreign_job(spec: &ServiceSpec) -> Option<ForeignJob> {
    if spec.labels.contains_key(SCHEDULE_LABEL) {
        return None;
    }
    let cronjob = with_prefix(&spec.labels, CRONJOB_PREFIX);
    if cronjob.get("enable").is_some_and(|value| flag(value) != Some(false)) {
        return Some(ForeignJob { tool: JobTool::Cronjob, policy: cronjob_policy(spec, &cronjob) });
    }
    // Ofelia reads the labels of containers.
    let labels = &spec.task.container.labels;
    let ofelia = with_prefix(labels, OFELIA_PREFIX);
    let is_enabled = labels.get("ofelia.enabled").is_some_and(|value| flag(value) == Some(true));
    (is_enabled && !ofelia.is_empty())
        .then(|| ForeignJob { tool: JobTool::Ofelia, policy: ofelia_policy(spec, &ofelia) })
}

fn cronjob_policy(spec: &ServiceSpec, labels: &ToolLabels<'_>) -> Result<JobPolicy, SchedulerLabelError> {
    let count = |text: &str| text.parse::<u64>().ok().filter(|count| (1..=RUN_TASKS_MAX).contains(count));
    check(CRONJOB_PREFIX, labels, |name, value| match name {
        "schedule" => value.parse::<CronSchedule>().is_ok(),
        "enable" | "skip-running" | "registry-auth" => flag(value).is_some(),
        "replicas" => count(value).is_some(),
        "query-registry" => flag(value) == Some(false),
        _ => false,
    })?;
    let schedule = labels.get("schedule").ok_or(SchedulerLabelError::NoCronjobSchedule)?;
    let skips = labels.get("skip-running").and_then(|value| flag(value)) == Some(true);
    let overlap = if skips { OverlapPolicy::Forbid } else { OverlapPolicy::Replace };
    policy(spec, schedule, overlap, labels.get("replicas").and_then(|value| count(value)).unwrap_or(1))
}

/// Supports one job of the type `job-run` that starts the container with the labels.
fn ofelia_policy(spec: &ServiceSpec, labels: &ToolLabels<'_>) -> Result<JobPolicy, SchedulerLabelError> {
    let job = labels.keys().find_map(|name| name.strip_prefix("run.")?.strip_suffix(".schedule"));
    let prefix = format!("run.{}.", job.unwrap_or_default());
    check(OFELIA_PREFIX, labels, |name, value| match name.strip_prefix(&prefix) {
        // Depending on the version of Ofelia, the first of five fields is the second or the minute.
        Some("schedule") => {
            split_time_zone(value).1.split_whitespace().count() != 5 && value.parse::<CronSchedule>().is_ok()
        }
        Some("no-overlap") => flag(value).is_some(),
        Some("container") => is_own_container(spec, value),
        _ => false,
    })?;
    let label = |name: &str| labels.get(&*format!("{prefix}{name}")).copied();
    let skips = label("no-overlap").and_then(flag) == Some(true);
    let overlap = if skips { OverlapPolicy::Forbid } else { OverlapPolicy::Allow };
    policy(spec, label("schedule").ok_or(SchedulerLabelError::NoOfeliaSchedule)?, overlap, 1)
}

/// Returns `true` for the name of the service, its key in the Compose file, and the name that Compose gives its container.
fn is_own_container(spec: &ServiceSpec, container: &str) -> bool {
    let stack = spec.labels.get(STACK_LABEL).map_or("", String::as_str);
    let key = spec.name.strip_prefix(&format!("{stack}_")).unwrap_or(&spec.name);
    container == spec.name || container == key || container == format!("{stack}-{key}-1")
}

fn policy(
    spec: &ServiceSpec,
    schedule: &str,
    overlap: OverlapPolicy,
    tasks: u64,
) -> Result<JobPolicy, SchedulerLabelError> {
    let mode = match spec.mode {
        ServiceMode::Replicated { .. } => {
            ServiceMode::ReplicatedJob { concurrent_max: tasks, completions: tasks }
        }
        ServiceMode::ReplicatedJob { completions, .. } if completions > RUN_TASKS_MAX => {
            return Err(SchedulerLabelError::TooManyTasks);
        }
        ServiceMode::ReplicatedJob { .. } => spec.mode,
        ServiceMode::Global | ServiceMode::GlobalJob => ServiceMode::GlobalJob,
    };
    // Neither scheduler catches up on missed runs.
    Ok(JobPolicy { schedule: schedule.into(), overlap, missed: MissedPolicy::SKIP, mode })
}

/// Returns an error with the names of all unsupported labels. It omits their values, because commands can contain
/// passwords.
fn check(
    prefix: &str,
    labels: &ToolLabels<'_>,
    is_supported: impl Fn(&str, &str) -> bool,
) -> Result<(), SchedulerLabelError> {
    let wrong = labels.iter().filter(|(name, value)| !is_supported(name, value));
    let names: Vec<String> = wrong.map(|(name, _)| format!("{prefix}{name}")).collect();
    if names.is_empty() { Ok(()) } else { Err(SchedulerLabelError::Unsupported(names)) }
}

fn with_prefix<'a>(labels: &'a BTreeMap<String, String>, prefix: &str) -> ToolLabels<'a> {
    labels.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?, value.as_str()))).collect()
}

/// Parses a boolean like Go, in which both schedulers are written.
fn flag(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the service `shop_dump`, whose container has the same labels.
    fn spec(labels: &str) -> ServiceSpec {
        let mut spec = ServiceSpec { name: "shop_dump".into(), ..ServiceSpec::default() };
        let pairs = labels.split(';').filter_map(|label| label.split_once('='));
        spec.labels =
            pairs.chain([(STACK_LABEL, "shop")]).map(|(name, value)| (name.into(), value.into())).collect();
        spec.task.container.labels = spec.labels.to_map();
        spec
    }

    #[test]
    fn labels_are_used_completely_or_reported() {
        const CRONJOB: &str = "swarm.cronjob.enable=true;swarm.cronjob.schedule=0 0 3 * * *";
        const OFELIA: &str = "ofelia.enabled=true;ofelia.job-run.a.schedule=@every 5m";
        #[rustfmt::skip]
        let cases = [ // labels, further labels, end of the result
            (CRONJOB, "",                                                         "0 0 3 * * *, replace, 1"),
            (CRONJOB, "swarm.cronjob.skip-running=true;swarm.cronjob.replicas=3", "0 0 3 * * *, forbid, 3"),
            (CRONJOB, "swarm.cronjob.enable=false",                               "no job"),
            (CRONJOB, "swarm.schedule=@daily",                                    "no job"),
            (CRONJOB, "swarm.cronjob.schedule=daily",                             "values: swarm.cronjob.schedule"),
            (CRONJOB, "swarm.cronjob.capabilities=A;swarm.cronjob.query-registry=true", "values: swarm.cronjob.capabilities, swarm.cronjob.query-registry"),
            ("",      "swarm.cronjob.enable=true",                                "swarm.cronjob.schedule is missing"),
            (OFELIA,  "",                                                         "@every 5m, allow, 1"),
            (OFELIA,  "ofelia.job-run.a.no-overlap=true;ofelia.job-run.a.container=shop-dump-1", "@every 5m, forbid, 1"),
            (OFELIA,  "ofelia.enabled=false",                                     "no job"),
            (OFELIA,  "ofelia.job-run.a.container=db",                            "values: ofelia.job-run.a.container"),
            (OFELIA,  "ofelia.job-run.a.image=alpine",                            "values: ofelia.job-run.a.image"),
            (OFELIA,  "ofelia.job-run.a.schedule=0 3 * * *",                      "values: ofelia.job-run.a.schedule"),
            (OFELIA,  "ofelia.job-run.b.schedule=@daily",                         "values: ofelia.job-run.b.schedule"),
            (OFELIA,  "ofelia.job-exec.b.schedule=@daily",                        "values: ofelia.job-exec.b.schedule"),
        ];
        for (labels, further, expected) in cases {
            let found = match foreign_job(&spec(&format!("{labels};{further}"))).map(|job| job.policy) {
                Some(Ok(JobPolicy {
                    schedule,
                    overlap,
                    mode: ServiceMode::ReplicatedJob { completions, .. },
                    ..
                })) => {
                    format!("{schedule}, {overlap}, {completions}")
                }
                Some(other) => other.unwrap_err().to_string(),
                None => "no job".into(),
            };
            assert!(found.ends_with(expected), "{further}: {found}");
        }
    }

    #[test]
    fn labels_need_the_setting_of_their_scheduler() {
        let spec =
            spec("swarm.cronjob.enable=1;swarm.cronjob.schedule=@daily;swarm.schedule.timezone=Asia/Tokyo");
        let schedule =
            |cronjob, ofelia| Some(JobPolicy::of(&spec, JobLabelSettings { cronjob, ofelia })?.schedule);
        assert_eq!((schedule(false, false), schedule(false, true)), (None, None));
        assert_eq!(schedule(true, false).as_deref(), Some("CRON_TZ=Asia/Tokyo @daily"));
    }
}
