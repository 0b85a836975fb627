//! `swarm job run`: starts a run of a job, waits for its end, and returns its exit code.

use std::process::ExitCode;
use std::time::Duration;

use model::engine_api::job::{JobRunStatus, JobStarted, ScheduledJob};
use model::engine_api::service::Service;
use model::object::job_run::JobRunState;

use super::{lists, path};
use crate::client::{ApiClient, ClientError, escape};
use crate::command::service::convergence_check::print_last_lines;
use crate::command::service::flags::wait::WaitFlags;
use crate::command::service::{explain, wait_until_converged};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::{note, print_line, problem};
use crate::polling::{StatePolling, unless_interrupted};
use crate::progress::WaitPurpose;

/// Run a job now
///
/// Waits until the run has ended, and shows its result and the last lines of its output. The exit code is that of the
/// first failed task, or 1 if the run has failed for another reason. The job's rule for overlapping runs applies.
#[derive(Clone, Debug, clap::Args)]
#[command(
    mut_arg("detach", |flag| flag.help("Exit immediately, and print the number of the run")),
    mut_arg("wait", |flag| flag.help("Wait for the end of the run (default)")),
    mut_arg("timeout", |flag| flag.help("Stop waiting after this time, with exit code 3 (ms|s|m|h)"))
)]
#[command(after_help = "\
Example:
  swarm job run shop_dump")]
pub struct Args {
    /// Name, ID or ID prefix of the job
    pub job: String,

    #[command(flatten)]
    pub wait: WaitFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<ExitCode> {
    let service: Service = client.get(&format!("/services/{}", escape(&args.job))).await?;
    let JobStarted { number, has_history } =
        client.post_for(&format!("{}/run", path(&service.id)), &()).await?;
    if !args.wait.waits() {
        print_line(&number.to_string())?;
        return Ok(ExitCode::SUCCESS);
    }
    if !has_history {
        wait_until_converged(client, &args.wait, &service.id, WaitPurpose::Wait).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let name = &service.spec.name;
    let check = format!("swarm job history {name}");
    let run = unless_interrupted(wait(client, &args.wait, &service, number), &check).await??;
    let run = run.ok_or_else(|| {
        CommandFailure::new(ExitReason::TimedOut, format!("run {number} continues. Check it with `{check}`"))
    })?;
    if !args.wait.quiet && !run.task_id.is_empty() {
        print_last_lines(client, &service, &run.task_id).await;
    }
    if run.state == JobRunState::Complete {
        print_line(&format!("Run {number} of {name} completed in {}", lists::duration(&run)))?;
        return Ok(ExitCode::SUCCESS);
    }
    let reason = problem::printable(&run.reason);
    note(&format!("Run {number} of {name} failed after {}: {reason}", lists::duration(&run)));
    let code = run.exit_code.and_then(|code| u8::try_from(code).ok()).filter(|code| *code > 0);
    Ok(code.map_or(ExitReason::Failed.into(), ExitCode::from))
}

/// Returns the run after its end, or `None` after `--timeout`. Prints why its tasks do not start.
async fn wait(
    client: &ApiClient,
    flags: &WaitFlags,
    service: &Service,
    number: u64,
) -> anyhow::Result<Option<JobRunStatus>> {
    let mut polling = StatePolling::new(flags.timeout());
    let mut reported = String::new();
    loop {
        match observe(client, &service.id).await {
            Ok((job, obstacle)) => {
                polling.note_response();
                let run = job.runs.into_iter().find(|run| run.number == number);
                let run = run
                    .ok_or_else(|| anyhow::anyhow!("run {number} is no longer in the history of the job"))?;
                if !run.ended_at.is_empty() {
                    return Ok(Some(run));
                }
                if let Some(obstacle) = obstacle.filter(|obstacle| *obstacle != reported && !flags.quiet) {
                    note(&obstacle);
                    reported = obstacle;
                }
            }
            Err(error) if polling.tolerates(&error) => {}
            Err(error) => return Err(error.into()),
        }
        if polling.pause(Duration::MAX, &service.spec.name).await.is_err() {
            return Ok(None);
        }
    }
}

/// Returns the job, and the most important problem of its current tasks.
async fn observe(client: &ApiClient, id: &str) -> Result<(ScheduledJob, Option<String>), ClientError> {
    let causes = explain::request(client, id, Some(0)).await?.verdict.causes;
    let obstacle = causes.into_iter().find(|cause| !cause.kind.starts_with("job-"));
    Ok((client.get(&path(id)).await?, obstacle.map(|cause| cause.summary)))
}
