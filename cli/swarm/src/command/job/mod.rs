//! `swarm job`: lists and runs scheduled jobs, and selects the labels of other schedulers.

mod lists;
mod logs;
mod run;

use std::process::ExitCode;

use clap::Subcommand;
use model::engine_api::job::{JobList, JobSettingsRequest};

use crate::client::{ApiClient, escape};
use crate::output::print;

const PATH: &str = "/swarm/x/jobs";

/// List and run scheduled jobs
///
/// `swarm service create --schedule` and the label swarm.schedule create such a job. Without a command, `swarm job`
/// changes the given settings, and shows all of them. `swarm help jobs` explains the labels.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Also run jobs from the labels for swarm-cronjob. Remove that scheduler first
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub cronjob_labels: Option<bool>,

    /// Also run jobs from the labels for Ofelia. Remove that scheduler first
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub ofelia_labels: Option<bool>,

    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    #[command(visible_alias = "list")]
    Ls(lists::ListJobsArgs),
    History(lists::JobHistoryArgs),
    Logs(logs::Args),
    Run(run::Args),
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<ExitCode> {
    let request =
        JobSettingsRequest { cronjob_labels: args.cronjob_labels, ofelia_labels: args.ofelia_labels };
    if request != JobSettingsRequest::default() {
        client.post(PATH, &request).await?;
    }
    match args.command {
        Some(Command::Ls(args)) => lists::jobs(args, client).await?,
        Some(Command::History(args)) => lists::history(args, client).await?,
        Some(Command::Logs(args)) => logs::run(args, client).await?,
        Some(Command::Run(args)) => return run::run(args, client).await,
        None => {
            let list: JobList = client.get(PATH).await?;
            let cronjob = list.cronjob_labels;
            let ofelia = list.ofelia_labels;
            print(&format!("swarm-cronjob labels: {cronjob}\nOfelia labels:        {ofelia}\n"))?;
            lists::note_problems(&list.jobs);
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn path(job: &str) -> String {
    format!("{PATH}/{}", escape(job))
}
