//! Scheduled jobs that have failed or are late, and labels of other schedulers that cannot be used.

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::Service;
use model::object::job_run::{JobRunState, JobTrigger, ScheduleStatus};
use model::policy::job::ON_TIME_DELAY_MAX;
use model::policy::other_schedulers::{JobLabelSettings, foreign_job};
use model::time::Timestamp;
use store::Tables;

use super::advice::command;
use super::causes::{ServiceCause, problem, with_task};

/// None of these causes makes a command wait or fail: a deployment must be able to correct the job.
pub(crate) fn causes(tables: &Tables, service: &Service, now: Timestamp) -> Vec<ServiceCause> {
    let problems = match &service.schedule {
        Some(status) => [failed(tables, service, status), late(service, status, now)],
        None => [unusable_labels(tables, service), None],
    };
    let cause = |problem| ServiceCause { problem, is_lasting: true, needs_action: false, is_past: true };
    problems.into_iter().flatten().map(cause).collect()
}

/// Returns a problem until a later run has completed.
fn failed(tables: &Tables, service: &Service, status: &ScheduleStatus) -> Option<Problem> {
    let results = status
        .runs
        .iter()
        .rev()
        .filter(|run| matches!(run.state, JobRunState::Complete | JobRunState::Failed));
    let failures: Vec<_> = results.take_while(|run| run.state == JobRunState::Failed).collect();
    let (newest, oldest) = failures.first().zip(failures.last())?;
    let task = newest.task.and_then(|task| tables.tasks.get(task));
    let found = Problem {
        summary: format!("Run {} has failed: {}", newest.number, newest.reason),
        effect: format!("Repeat it with `swarm job run {}`.", service.name()),
        command: match task {
            Some(task) => command("Logs", format!("swarm task logs --tail 20 {}", task.id)),
            None => command("Inspect", history(service)),
        },
        ..problem(service, "job-failed", ProblemSeverity::Error, oldest.ended_at?)
    };
    Some(with_task(tables, task.map(|task| &**task), found))
}

/// Returns a problem if the newest scheduled time has not started a run, or if runs take longer than their interval.
fn late(service: &Service, status: &ScheduleStatus, now: Timestamp) -> Option<Problem> {
    let next = status.next_at()?;
    let newest = status.runs.last().and_then(|run| match run.trigger {
        JobTrigger::Schedule(time) => Some((run, time)),
        JobTrigger::User(_) => None,
    });
    let previous = status.runs.iter().rev().nth(1);
    let (summary, since) = match (newest, previous) {
        _ if now.since(next) > ON_TIME_DELAY_MAX => (format!("The run at {next} has not started"), next),
        (Some((run, time)), _) if !run.state.has_started() => {
            (format!("The run at {time} was {}: {}", run.state, run.reason), run.started_at)
        }
        (Some((run, time)), Some(previous))
            if previous.state == JobRunState::Replaced && run.ended_at.is_none() =>
        {
            (
                format!("Run {} was stopped, because it had not ended at {time}", previous.number),
                run.started_at,
            )
        }
        _ => return None,
    };
    let found = problem(service, "job-late", ProblemSeverity::Warning, since);
    Some(Problem { summary, command: command("Inspect", history(service)), ..found })
}

pub(crate) fn unusable_labels(tables: &Tables, service: &Service) -> Option<Problem> {
    let settings =
        Some(tables.cluster()?.job_labels).filter(|settings| *settings != JobLabelSettings::default())?;
    let job = foreign_job(service.spec()).filter(|job| settings.uses(job.tool))?;
    Some(Problem {
        summary: format!("The labels of {} are not used: {}", job.tool, job.policy.err()?),
        effect: "Swarm does not run the jobs in these labels.".into(),
        command: command("Read", "swarm help jobs".into()),
        ..problem(service, "job-labels-unsupported", ProblemSeverity::Warning, service.current.at)
    })
}

fn history(service: &Service) -> String {
    format!("swarm job history {}", service.name())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use JobRunState::*;
    use model::engine_api::problem::ServiceState;
    use model::object::job_run::JobRun;
    use model::object::{ServiceId, ServiceMode, ServiceSpec};

    use super::*;
    use crate::problems::ServiceJudge;
    use crate::problems::testing::{NOW, TestView, ago};
    use crate::services::problems::lasting;

    fn kinds(view: &mut TestView, service: &Service) -> String {
        view.tables.set(service.id, Some(Arc::new(service.clone())));
        let kinds: Vec<_> =
            view.problems(lasting::problems).into_iter().map(|problem| problem.kind).collect();
        kinds.join(" ")
    }

    #[test]
    fn failed_and_late_runs_are_problems_but_the_job_stays_scheduled() {
        #[rustfmt::skip]
        let cases: [(&[JobRunState], u64, &str); 10] = [ // history, seconds since the last handled time, problems
            (&[],                         0,     ""),
            (&[Failed, Complete],         0,     ""),
            (&[Complete, Failed, Running], 0,    "job-failed"),
            (&[Running, Skipped],         0,     "job-late"),
            (&[Failed, Missed],           0,     "job-failed job-late"),
            (&[Missed, Running],          0,     ""),
            (&[Replaced, Running],        0,     "job-late"),
            (&[Replaced, Complete],       0,     ""),
            (&[],                         3_600, ""),
            (&[],                         7_200, "job-late"),
        ];
        let mut view = TestView::new(1, 0);
        for (states, handled, expected) in cases {
            let run = |(number, state): (u64, &JobRunState)| JobRun {
                number,
                trigger: JobTrigger::Schedule(ago(60)),
                state: *state,
                started_at: ago(60),
                ended_at: (*state != Running).then_some(ago(30)),
                tasks: 0,
                task: None,
                exit_code: None,
                reason: String::new(),
            };
            let spec = ServiceSpec { mode: ServiceMode::GlobalJob, ..ServiceSpec::default() };
            let mut service = Service::new(ServiceId(1), spec, ago(86_400));
            let runs = (1..).zip(states).map(run).collect();
            let status = ScheduleStatus { schedule: "@hourly".into(), handled_until: ago(handled), runs };
            let next = status.next_at().unwrap().to_rfc3339();
            service.schedule = Some(Box::new(status));
            assert_eq!(kinds(&mut view, &service), expected, "{states:?} {handled}");
            let verdict = ServiceJudge::new(&view.tables, NOW, true).verdict(&service);
            assert_eq!(
                (verdict.state, verdict.needs_action, verdict.next_run),
                (ServiceState::Scheduled, false, next)
            );
            assert_eq!(verdict.causes.is_empty(), expected.is_empty(), "{states:?}");
        }
    }

    #[test]
    fn unsupported_labels_are_a_problem_if_the_cluster_uses_their_scheduler() {
        let mut spec = ServiceSpec::default();
        let labels = [("ofelia.enabled", "true"), ("ofelia.job-exec.dump.schedule", "@daily")];
        spec.task.container.labels = labels.map(|(name, value)| (name.into(), value.into())).into();
        let service = Service::new(ServiceId(1), spec, ago(60));
        let mut view = TestView::new(1, 0);
        assert_eq!(kinds(&mut view, &service), "");
        view.cluster(|cluster| cluster.job_labels.ofelia = true);
        assert_eq!(kinds(&mut view, &service), "job-labels-unsupported");
    }
}
