//! `swarm job ls` and `swarm job history`: list the scheduled jobs, and the runs of one job.

use model::engine_api::job::{JobList, JobRunStatus, ScheduledJob};
use model::engine_api::optional_word;
use model::time::{Clock, Timestamp};
use serde_json::{Value, json};
use system::clock::SystemClock;

use super::{PATH, path};
use crate::client::ApiClient;
use crate::command::selection::SelectorFlag;
use crate::command::service::ls;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{human, note, print, problem};

/// List scheduled jobs
///
/// Also reports the services whose labels for swarm-cronjob or Ofelia are not used, with the reason.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .ID .Name .Schedule .TimeZone .Overlap .Source .Next .NextAt .Last .LastState")]
pub struct ListJobsArgs {
    #[command(flatten)]
    pub selector: SelectorFlag,

    #[command(flatten)]
    pub list: ListFlags,
}

/// Show the runs of a scheduled job
///
/// Lists the last 20 runs, newest first. `swarm task logs TASK` shows the output of a recent run.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Number .State .Trigger .Started .StartedAt .EndedAt .Duration .ExitCode .Task .Reason")]
pub struct JobHistoryArgs {
    /// Name, ID or ID prefix of the job
    pub job: String,

    #[command(flatten)]
    pub list: ListFlags,
}

const JOBS: Listing<'_> = Listing {
    columns: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Schedule", "SCHEDULE"),
        ("TimeZone", "TIME ZONE"),
        ("Overlap", "OVERLAP"),
        ("Source", "SOURCE"),
        ("Next", "NEXT RUN"),
        ("NextAt", "NEXT RUN AT"),
        ("Last", "LAST RUN"),
        ("LastState", "STATE"),
    ],
    table: "{{.Name}}\t{{.Schedule}}\t{{.TimeZone}}\t{{.Next}}\t{{.Last}}\t{{.LastState}}",
};

const RUNS: Listing<'_> = Listing {
    columns: &[
        ("Number", "RUN"),
        ("State", "STATE"),
        ("Trigger", "TRIGGER"),
        ("Started", "STARTED"),
        ("StartedAt", "STARTED AT"),
        ("EndedAt", "ENDED AT"),
        ("Duration", "DURATION"),
        ("ExitCode", "EXIT CODE"),
        ("Task", "TASK"),
        ("Reason", "REASON"),
    ],
    table: "{{.Number}}\t{{.State}}\t{{.Trigger}}\t{{.Started}}\t{{.Duration}}\t{{.Task}}\t{{.Reason}}",
};

pub async fn jobs(args: ListJobsArgs, client: &ApiClient) -> anyhow::Result<()> {
    let mut list: JobList = client.get(PATH).await?;
    if args.selector.is_set() {
        let selected = ls::request(client, &args.selector.and(&[]), true).await?;
        list.jobs.retain(|job| selected.iter().any(|service| service.id == job.id));
    }
    let scheduled = list.jobs.iter().filter(|job| job.problem.is_empty());
    let rows: Vec<Value> = scheduled.map(|job| job_row(job, &args.list, SystemClock.now())).collect();
    print(&JOBS.show(&args.list, false, &rows)?)?;
    note_problems(&list.jobs);
    Ok(())
}

pub async fn history(args: JobHistoryArgs, client: &ApiClient) -> anyhow::Result<()> {
    let job: ScheduledJob = client.get(&path(&args.job)).await?;
    let rows: Vec<Value> = job.runs.iter().map(|run| run_row(run, &args.list, SystemClock.now())).collect();
    print(&RUNS.show(&args.list, false, &rows)?)?;
    note_problems(&[job]);
    Ok(())
}

pub fn note_problems(jobs: &[ScheduledJob]) {
    for job in jobs.iter().filter(|job| !job.problem.is_empty()) {
        note(&format!(
            "{} is not scheduled: {}. See `swarm help jobs`.",
            job.name,
            problem::printable(&job.problem)
        ));
    }
}

/// Returns how long a run took, such as `1m 5s`, or an empty text if it has not both started and ended.
pub fn duration(run: &JobRunStatus) -> String {
    let times = Timestamp::from_rfc3339(&run.started_at).zip(Timestamp::from_rfc3339(&run.ended_at));
    match times.map(|(start, end)| end.since(start).as_secs()) {
        None => String::new(),
        Some(seconds @ ..60) => format!("{seconds}s"),
        Some(seconds @ ..3600) => format!("{}m {}s", seconds / 60, seconds % 60),
        Some(seconds) => format!("{}h {}m", seconds / 3600, seconds / 60 % 60),
    }
}

fn job_row(job: &ScheduledJob, list: &ListFlags, now: Timestamp) -> Value {
    let last = job.runs.iter().find(|run| !run.started_at.is_empty());
    let next = Timestamp::from_rfc3339(&job.next_run).map(|next| {
        if next > now {
            format!("in {}", human::duration(next.since(now)).to_lowercase())
        } else {
            "due".into()
        }
    });
    json!({
        "ID": list.id(&job.id),
        "Name": job.name,
        "Schedule": job.schedule,
        "TimeZone": job.time_zone,
        "Overlap": job.overlap,
        "Source": job.source,
        "Next": next.unwrap_or_default(),
        "NextAt": job.next_run,
        "Last": last.map(|run| human::ago(&run.started_at, now)).unwrap_or_default(),
        "LastState": optional_word::text(last.map(|run| run.state)),
    })
}

fn run_row(run: &JobRunStatus, list: &ListFlags, now: Timestamp) -> Value {
    json!({
        "Number": run.number,
        "State": run.state,
        "Trigger": if run.scheduled_at.is_empty() { &run.user } else { &run.scheduled_at },
        "Started": human::ago(&run.started_at, now),
        "StartedAt": run.started_at,
        "EndedAt": run.ended_at,
        "Duration": duration(run),
        "ExitCode": run.exit_code.map(|code| code.to_string()).unwrap_or_default(),
        "Task": list.id(&run.task_id),
        "Reason": problem::printable(&run.reason),
    })
}
