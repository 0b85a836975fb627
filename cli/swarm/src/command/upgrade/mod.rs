//! `swarm upgrade`: changes the version of all nodes (`plan`, `rolling`), and raises the feature level of the cluster.

mod plan;
mod rolling;

use model::engine_api::upgrade::UpgradeStatus;
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;

use crate::client::ApiClient;
use crate::output::inspect::{self, InspectFormat};
use crate::output::{human, print, print_text};

/// Upgrade all nodes to a new version
///
/// Downloads the newest release, and restarts one daemon after the other, with the leader last. Tasks and their
/// connections continue. Each node verifies the signature, and returns to its old program if the new one does not become
/// ready. The command stops at the first problem, and continues if you run it again.
///
/// The cluster keeps its feature level during this time, so you can still return to the old version. New features become
/// available when the upgrade is finished. This happens automatically 24 hours after all managers have the new version.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm upgrade
  swarm upgrade --to 1.2.0
  swarm upgrade --undo
  swarm upgrade --finish
  swarm upgrade --status --format '{{.Level}}'")]
pub struct Args {
    /// Version to install [default: the newest release]
    #[arg(long, value_name = "VERSION", group = "action")]
    pub to: Option<install::Version>,

    /// Return to the version before the last upgrade
    #[arg(long, group = "action")]
    pub undo: bool,

    /// Only show the feature level, and what prevents the next one
    #[arg(long, group = "action")]
    pub status: bool,

    /// Raise the feature level now. Afterwards, upgraded nodes no longer start with the old version
    #[arg(long, group = "action")]
    pub finish: bool,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long, requires = "action", conflicts_with_all = ["to", "undo"])]
    pub format: Option<InspectFormat>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    if args.undo {
        return rolling::undo(client).await;
    }
    if !args.status && !args.finish {
        rolling::upgrade(client, args.to).await?;
        let status: UpgradeStatus = client.get_with_retries("/swarm/x/upgrade").await?;
        return Ok(print_text(&status.summary().map(|text| text + "\n").unwrap_or_default())?);
    }
    let before: UpgradeStatus = client.get("/swarm/x/upgrade").await?;
    let status =
        if args.finish { client.post_for("/swarm/x/upgrade/finish", &()).await? } else { before.clone() };
    if let Some(format) = &args.format {
        return Ok(print(&inspect::show(format, &serde_json::to_value(status)?)?)?);
    }
    let mut text = String::new();
    if status.level > before.level {
        text += &format!("Raised the feature level from {} to {}.\n", before.level, status.level);
    }
    let settled =
        || format!("The cluster has feature level {}. No node supports a higher one.", status.level);
    text += &status.summary().unwrap_or_else(settled);
    if let Some(at) = Timestamp::from_rfc3339(&status.finish_at) {
        let left = human::duration(at.since(SystemClock.now())).to_lowercase();
        text += &format!("\nTime until the level rises: {left}");
    }
    Ok(print_text(&(text + "\n"))?)
}
