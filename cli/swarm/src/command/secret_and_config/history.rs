//! `swarm secret history` and `swarm config history`: list the stored versions of a secret or config, newest first,
//! with the services that use them.

use model::engine_api::payload::PayloadVersion;
use model::object::PayloadKind;
use model::time::{Clock, Timestamp};
use serde_json::{Value, json};
use system::clock::SystemClock;

use super::path;
use crate::client::{ApiClient, escape};
use crate::output::listing::{ListFlags, Listing};
use crate::output::{human, print};
use crate::parse::size;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Name, ID or ID prefix of the secret or config
    pub name: String,

    #[command(flatten)]
    pub list: ListFlags,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Number", "NUMBER"),
        ("State", "STATE"),
        ("Created", "CREATED"),
        ("At", "AT"),
        ("Size", "SIZE"),
        ("Bytes", "BYTES"),
        ("Services", "SERVICES"),
        ("Tasks", "TASKS"),
    ],
    table: "{{.Number}}\t{{.State}}\t{{.Created}}\t{{.Size}}\t{{.Tasks}}\t{{.Services}}",
};

pub async fn run(args: Args, kind: PayloadKind, client: &ApiClient) -> anyhow::Result<()> {
    let path = format!("/swarm/x/{}/{}/history", path(kind), escape(&args.name));
    let versions: Vec<PayloadVersion> = client.get(&path).await?;
    let now = SystemClock.now();
    let rows: Vec<Value> = versions.iter().map(|version| row(version, now)).collect();
    print(&LISTING.show(&args.list, false, &rows)?)?;
    Ok(())
}

fn row(version: &PayloadVersion, now: Timestamp) -> Value {
    json!({
        "Number": version.number,
        "State": if version.newest { "newest" } else { "" },
        "Created": human::ago(&version.created_at, now),
        "At": version.created_at,
        "Size": size::show(i64::try_from(version.bytes).unwrap_or(i64::MAX)),
        "Bytes": version.bytes,
        "Services": version.services.join(", "),
        "Tasks": version.tasks,
    })
}
