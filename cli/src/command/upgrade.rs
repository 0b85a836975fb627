//! `swarm upgrade`: displays the progress of an upgrade, and raises the feature level of the cluster.

use common::clock::SystemClock;
use model::engine_api::upgrade::UpgradeStatus;
use model::time::{Clock, Timestamp};

use crate::client::ApiClient;
use crate::output::inspect::{self, InspectFormat};
use crate::output::{human, print, print_text};

/// Show or finish an upgrade of the cluster
///
/// To upgrade, install the new version on one machine after the other. The cluster keeps its feature level during this
/// time, so you can still return to the old version. New features become available when the upgrade is finished. This
/// happens automatically 24 hours after all managers have the new version.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm upgrade
  swarm upgrade --finish
  swarm upgrade --format '{{.Level}}'")]
pub struct Args {
    /// Raise the feature level now. Afterwards, upgraded nodes no longer start with the old version
    #[arg(long)]
    pub finish: bool,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let before: UpgradeStatus = client.get("/swarm/x/upgrade").await?;
    let status = match args.finish {
        true => client.post_for("/swarm/x/upgrade/finish", &()).await?,
        false => before.clone(),
    };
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
