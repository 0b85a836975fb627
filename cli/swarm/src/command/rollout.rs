//! `swarm rollout`: shows and controls the update of a service.

use clap::Subcommand;
use model::engine_api::optional_word;
use model::engine_api::service::{Explanation, Service};
use model::object::service::UpdateState;
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;

use super::service::flags::wait::WaitFlags;
use super::service::{explain, roll_back_to_previous, wait_until_converged};
use crate::client::{ApiClient, escape};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::{human, print_line, print_text};
use crate::progress::WaitPurpose;
use crate::progress::service::failed_update;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Status(StatusArgs),
    Promote(PromoteArgs),
    Pause(PauseArgs),
    Resume(ResumeArgs),
    Abort(AbortArgs),
}

/// Show the progress of an update
///
/// For a canary or blue-green rollout, also shows the old and the new tasks, and the numbers of the gates. These numbers
/// can be 15 seconds old.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm rollout status web")]
pub struct StatusArgs {
    /// Name, ID or ID prefix of the service
    pub service: String,
}

/// End the current step of a rollout
///
/// The canary or blue-green rollout continues, even if it is paused or its gates have too little traffic. If the old tasks
/// are only kept for a rollback, they are stopped.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm rollout promote web")]
pub struct PromoteArgs {
    /// Name, ID or ID prefix of the service
    pub service: String,

    #[command(flatten)]
    pub wait: WaitFlags,
}

/// Roll back the update in progress
///
/// Old tasks that still run receive all traffic immediately. Unlike `swarm service rollback`, this command fails if no
/// update is in progress.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm rollout abort web")]
pub struct AbortArgs {
    /// Name, ID or ID prefix of the service
    pub service: String,

    #[command(flatten)]
    pub wait: WaitFlags,
}

/// Pause the update of a service
///
/// Tasks that are already being replaced are still replaced. All other tasks keep running with their specification
/// until you resume the update, roll the service back or change settings of its tasks. This also works for a rollback.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm rollout pause web")]
pub struct PauseArgs {
    /// Name, ID or ID prefix of the service
    pub service: String,
}

/// Resume a paused update of a service
///
/// The update continues where it was paused, by a user or after a failure. Earlier failures no longer count.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm rollout resume web")]
pub struct ResumeArgs {
    /// Name, ID or ID prefix of the service
    pub service: String,

    #[command(flatten)]
    pub wait: WaitFlags,
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Status(args) => {
            let seen = explain::request(client, &args.service, Some(0)).await?;
            Ok(print_text(&status(&seen, SystemClock.now()))?)
        }
        Command::Promote(args) => {
            request(client, &args.service, "promote").await?;
            let service: Service = client.get(&format!("/services/{}", escape(&args.service))).await?;
            wait_until_converged(client, &args.wait, &service.id, WaitPurpose::Apply).await
        }
        Command::Abort(args) => abort(client, &args).await,
        Command::Pause(args) => request(client, &args.service, "pause").await,
        Command::Resume(args) => {
            request(client, &args.service, "resume").await?;
            let service: Service = client.get(&format!("/services/{}", escape(&args.service))).await?;
            wait_until_converged(client, &args.wait, &service.id, WaitPurpose::Wait).await
        }
    }
}

async fn abort(client: &ApiClient, args: &AbortArgs) -> anyhow::Result<()> {
    let Explanation { name, update_status, .. } = explain::request(client, &args.service, Some(0)).await?;
    let state = update_status.and_then(|update| update.state);
    if !matches!(state, Some(UpdateState::Updating | UpdateState::Paused)) {
        let text = format!(
            "service {name} has no update in progress. Revert a completed update with `swarm service rollback {name}`"
        );
        return Err(CommandFailure::new(ExitReason::Conflict, text).into());
    }
    roll_back_to_previous(client, &args.service, &args.wait).await
}

fn status(seen: &Explanation, now: Timestamp) -> String {
    let name = &seen.name;
    let Some(update) = &seen.update_status else { return format!("{name}: no update\n") };
    let mut lines = vec![format!("{name}: {}", optional_word::text(update.state)), update.message.clone()];
    if let Some(rollout) = &seen.rollout {
        if rollout.message != update.message {
            lines.push(rollout.message.clone());
        }
        lines.push(format!("Since: {}", human::ago(&rollout.since, now).to_lowercase()));
        lines.push(format!("Tasks: {} old, {} new", rollout.old_tasks, rollout.new_tasks));
        lines.extend(rollout.gates.iter().map(|gate| format!("Gate:  {gate}")));
        if rollout.is_worse {
            lines.push(format!("Next:  swarm rollout abort {name}"));
        } else if rollout.can_promote {
            lines.push(format!("Next:  swarm rollout promote {name}, or swarm rollout abort {name}"));
        }
    } else if let Some(progress) = &seen.update_progress {
        lines.push(format!(
            "Tasks: {} of {} updated",
            progress.updated_tasks, seen.service_status.desired_tasks
        ));
    }
    lines.extend(failed_update(seen).map(|cause| cause.summary.clone()));
    lines.join("\n") + "\n"
}

async fn request(client: &ApiClient, service: &str, action: &str) -> anyhow::Result<()> {
    client.post_empty(&format!("/swarm/x/services/{}/{action}", escape(service))).await?;
    print_line(service)?;
    Ok(())
}
