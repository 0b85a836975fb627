//! `swarm job logs`: prints the output of the last run of a job.

use model::engine_api::service::Service;

use crate::client::{ApiClient, escape};
use crate::command::service::log_reader::LogTarget;
use crate::command::service::logs::{LogFlags, print_logs};
use crate::exit::{CommandFailure, ExitReason};

/// Fetch the logs of the last run
///
/// If a container was removed or its node is lost, shows the last lines, which the managers have kept.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm job logs shop_dump")]
pub struct Args {
    /// Name, ID or ID prefix of the job
    pub job: String,

    #[command(flatten)]
    pub flags: LogFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let service: Service = client.get(&format!("/services/{}", escape(&args.job))).await?;
    let Some(job) = &service.job_status else {
        let name = &service.spec.name;
        let text = format!("service {name} is not a job. Show its logs with `swarm service logs {name}`");
        return Err(CommandFailure::new(ExitReason::Failed, text).into());
    };
    let mut target = LogTarget::of_service(&service);
    target.run = Some(job.job_iteration.index);
    print_logs(client, &args.flags, vec![target]).await
}
