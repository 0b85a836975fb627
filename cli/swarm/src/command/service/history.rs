//! `swarm service history`: lists the stored specs of a service.

use model::engine_api::service::SpecVersion;
use model::time::{Clock, Timestamp};
use serde_json::{Value, json};
use system::clock::SystemClock;

use crate::client::{ApiClient, escape};
use crate::output::listing::{ListFlags, Listing};
use crate::output::{human, print};

/// Show the history of a service
///
/// Lists the current and earlier specifications, newest first. Use `swarm service rollback --to NUMBER` to return to
/// one of them.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Number .State .Since .At .Author .Worked .Tasks .Image .Changes

Examples:
  swarm service history web
  swarm service history --format '{{.Number}} {{.Image}}' web")]
pub struct Args {
    /// Name, ID or ID prefix of the service
    pub service: String,

    #[command(flatten)]
    pub list: ListFlags,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Number", "NUMBER"),
        ("State", "STATE"),
        ("Since", "SINCE"),
        ("At", "AT"),
        ("Author", "AUTHOR"),
        ("Worked", "WORKED"),
        ("Tasks", "TASKS"),
        ("Image", "IMAGE"),
        ("Changes", "CHANGES"),
    ],
    table: "{{.Number}}\t{{.State}}\t{{.Since}}\t{{.Author}}\t{{.Worked}}\t{{.Tasks}}\t{{.Image}}\t{{.Changes}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let path = format!("/swarm/x/services/{}/history", escape(&args.service));
    let versions: Vec<SpecVersion> = client.get(&path).await?;
    let now = SystemClock.now();
    let rows: Vec<Value> = versions.iter().map(|version| row(version, now)).collect();
    print(&LISTING.show(&args.list, false, &rows)?)?;
    Ok(())
}

fn row(version: &SpecVersion, now: Timestamp) -> Value {
    let state = match (version.current, version.previous) {
        (true, _) => "current",
        (false, true) => "previous",
        (false, false) => "",
    };
    json!({
        "Number": version.number,
        "State": state,
        "Since": human::ago(&version.at, now),
        "At": version.at,
        "Author": version.author,
        "Worked": if version.worked { "yes" } else { "no" },
        "Tasks": version.tasks,
        "Image": version.image.split('@').next().unwrap_or_default(),
        "Changes": version.changes.join("; "),
    })
}
