//! Scheduled jobs: decides when a run starts, and keeps the history of runs.
//!
//! Pure. All progress is stored in `Service::schedule`, so a new leader continues where the previous leader stopped.
//!
//! Not here: the tasks of a run (`modes::scheduled_job`).

use model::object::job_run::{JobRun, JobRunState, JobTrigger};
use model::object::service::JobStatus;
use model::object::{Service, ServiceSpec};
use model::policy::job::{JobPolicy, OverlapPolicy};
use model::time::Timestamp;
use store::Tables;

/// Number of ended runs in the history of a job. The run that has ended first is dropped.
const HISTORY_RUNS_MAX: usize = 20;
/// Number of runs in progress at which the overlap rule `allow` skips further runs.
const ACTIVE_RUNS_MAX: usize = 10;

/// Returns the policy of a service with this spec, or `None` if it is not a scheduled job.
pub fn policy(tables: &Tables, spec: &ServiceSpec) -> Option<JobPolicy> {
    JobPolicy::of(spec, tables.cluster().map(|cluster| cluster.job_labels).unwrap_or_default())
}

/// Makes a service a scheduled job or an ordinary service, after its spec or the settings of the cluster have changed.
pub fn apply_policy(service: &mut Service, policy: Option<&JobPolicy>, now: Timestamp) {
    let Some(policy) = policy else {
        service.schedule = None;
        service.job = service.job.filter(|_| service.spec().mode.is_job());
        return;
    };
    service.update = None;
    service.job.get_or_insert(JobStatus { iteration: 0, last_execution: now });
    let status = service.schedule.get_or_insert_default();
    if status.schedule != policy.schedule {
        // Past times of a new schedule were not missed.
        status.handled_until = status.handled_until.max(now);
        status.schedule.clone_from(&policy.schedule);
    }
}

/// Handles all scheduled times up to `now`. Only the newest one can start a run.
pub(crate) fn start_due_run(service: &mut Service, policy: &JobPolicy, now: Timestamp) {
    let Some(status) = &mut service.schedule else { return };
    let Some(cron) = status.cron() else { return };
    let handled = status.handled_until;
    let Some((first, newest)) = cron.next_after(handled).zip(cron.last_between(handled, now)) else { return };
    status.handled_until = newest;
    let is_too_late = now.since(newest) > policy.missed.delay_max;
    if first < newest || is_too_late {
        let reason = "the cluster had no leader at this time, or its clock has jumped";
        record_omission(service, JobRunState::Missed, first, reason.into(), now);
    }
    if !is_too_late
        && let Err(blocking) = start_run(service, policy.overlap, JobTrigger::Schedule(newest), now)
    {
        record_omission(service, JobRunState::Skipped, newest, format!("run {blocking} had not ended"), now);
    }
}

/// Starts a run of a scheduled job, and returns its number. The error is the number of the run that prevents the start.
pub fn start_run(
    service: &mut Service,
    overlap: OverlapPolicy,
    trigger: JobTrigger,
    now: Timestamp,
) -> Result<u64, u64> {
    let active = service.schedule.iter().flat_map(|status| status.active_runs());
    let active: Vec<u64> = active.map(|run| run.number).collect();
    let run = new_run(service, trigger, now);
    let number = run.number;
    match (overlap, active.first()) {
        (OverlapPolicy::Forbid, Some(oldest)) => return Err(*oldest),
        (OverlapPolicy::Allow, Some(oldest)) if active.len() >= ACTIVE_RUNS_MAX => return Err(*oldest),
        (OverlapPolicy::Forbid | OverlapPolicy::Allow, _) => {}
        (OverlapPolicy::Replace, _) => active.into_iter().for_each(|earlier| {
            edit_run(service, earlier, |run| {
                run.state = JobRunState::Replaced;
                run.ended_at = Some(now);
                run.reason = format!("stopped for run {number}");
            });
        }),
    }
    service.job = Some(JobStatus { iteration: number, last_execution: now });
    service.schedule.get_or_insert_default().runs.push(run);
    Ok(number)
}

/// Changes a run, and limits the history.
pub(crate) fn edit_run(service: &mut Service, number: u64, edit: impl FnOnce(&mut JobRun)) {
    let Some(status) = &mut service.schedule else { return };
    if let Some(run) = status.runs.iter_mut().find(|run| run.number == number) {
        edit(run);
    }
    limit_history(&mut status.runs);
}

/// Records that a scheduled time has not started a run. A series with the same reason is one entry, so that it does not
/// displace the runs from the history.
fn record_omission(
    service: &mut Service,
    state: JobRunState,
    time: Timestamp,
    reason: String,
    now: Timestamp,
) {
    let entry =
        JobRun { state, reason, ended_at: Some(now), ..new_run(service, JobTrigger::Schedule(time), now) };
    let runs = &mut service.schedule.get_or_insert_default().runs;
    match runs.last_mut().filter(|last| last.state == state && last.reason == entry.reason) {
        Some(last) => last.ended_at = Some(now),
        None => runs.push(entry),
    }
    limit_history(runs);
}

fn new_run(service: &Service, trigger: JobTrigger, now: Timestamp) -> JobRun {
    let recorded = service.schedule.as_ref().and_then(|status| status.runs.last()).map(|run| run.number);
    let newest = recorded.max(service.job.map(|job| job.iteration)).unwrap_or_default();
    JobRun {
        number: newest.saturating_add(1),
        trigger,
        state: JobRunState::Running,
        started_at: now,
        ended_at: None,
        tasks: 0,
        task: None,
        exit_code: None,
        reason: String::new(),
    }
}

fn limit_history(runs: &mut Vec<JobRun>) {
    let mut ended: Vec<_> = runs.iter().filter_map(|run| Some((run.ended_at?, run.number))).collect();
    ended.sort_unstable();
    ended.truncate(ended.len().saturating_sub(HISTORY_RUNS_MAX));
    runs.retain(|run| !ended.iter().any(|(_, number)| *number == run.number));
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::object::{ServiceId, ServiceMode};
    use model::policy::job::MissedPolicy;

    use super::*;

    fn minute(minutes: u64) -> Timestamp {
        Timestamp(0).plus(Duration::from_secs(60 * minutes))
    }

    fn hourly(overlap: &str, missed: &str) -> (Service, JobPolicy) {
        let (overlap, missed): (OverlapPolicy, MissedPolicy) =
            (overlap.parse().unwrap(), missed.parse().unwrap());
        let policy = JobPolicy { schedule: "@hourly".into(), overlap, missed, mode: ServiceMode::GlobalJob };
        let mut service = Service::new(ServiceId(1), ServiceSpec::default(), minute(10));
        apply_policy(&mut service, Some(&policy), minute(10));
        (service, policy)
    }

    /// Lists the state and the scheduled minute of each run.
    fn history(service: &Service) -> String {
        let describe = |run: &JobRun| match &run.trigger {
            JobTrigger::Schedule(time) => format!("{} {}", run.state, time.since(minute(0)).as_secs() / 60),
            JobTrigger::User(name) => name.clone(),
        };
        service.schedule.iter().flat_map(|status| &status.runs).map(describe).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn runs_follow_the_rules_for_overlapping_and_missed_runs() {
        #[rustfmt::skip]
        let cases: [(&str, &str, &[u64], &str); 10] = [ // overlap, missed, minutes of the decisions, history
            ("forbid",  "run",  &[10, 59],         ""),
            ("forbid",  "run",  &[60, 120, 180],   "running 60, skipped 120"),
            ("allow",   "run",  &[60, 120],        "running 60, running 120"),
            ("replace", "run",  &[60, 120],        "replaced 60, running 120"),
            ("allow",   "run",  &[60, 60, 30, 61], "running 60"), // the clock runs backwards
            ("allow",   "run",  &[230],            "missed 60, running 180"),
            ("allow",   "skip", &[61],             "running 60"),
            ("allow",   "skip", &[62, 120],        "missed 60, running 120"),
            ("allow",   "30m",  &[90],             "running 60"),
            ("allow",   "30m",  &[91, 230],        "missed 60"),
        ];
        for (overlap, missed, minutes, expected) in cases {
            let (mut service, policy) = hourly(overlap, missed);
            minutes.iter().for_each(|now| start_due_run(&mut service, &policy, minute(*now)));
            assert_eq!(history(&service), expected, "{overlap} {missed} {minutes:?}");
        }
    }

    #[test]
    fn new_schedule_starts_neither_past_nor_handled_times() {
        let (mut service, mut policy) = hourly("allow", "run");
        start_due_run(&mut service, &policy, minute(60));
        for (schedule, now, decided) in [("*/30 * * * *", 20, 60), ("*/10 * * * *", 85, 89)] {
            policy.schedule = schedule.into();
            apply_policy(&mut service, Some(&policy), minute(now));
            start_due_run(&mut service, &policy, minute(decided));
        }
        assert_eq!(history(&service), "running 60");
    }

    #[test]
    fn history_and_runs_in_progress_are_limited() {
        for (overlap, entries) in [("allow", ACTIVE_RUNS_MAX + 1), ("replace", HISTORY_RUNS_MAX + 1)] {
            let (mut service, policy) = hourly(overlap, "run");
            (1..50).for_each(|hour| start_due_run(&mut service, &policy, minute(60 * hour)));
            assert_eq!(service.schedule.unwrap().runs.len(), entries, "{overlap}");
        }
    }
}
