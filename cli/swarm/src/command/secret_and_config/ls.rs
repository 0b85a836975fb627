//! `swarm secret ls` and `swarm config ls`: list secrets or configs.

use model::engine_api::payload::Payload;
use model::object::PayloadKind;
use model::time::{Clock, Timestamp};
use serde_json::{Value, json};
use system::clock::SystemClock;

use super::path;
use crate::client::ApiClient;
use crate::command::selection::SelectorFlag;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{human, natural, print};
use crate::parse::filter::{FilterOption, with_filters};

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Filter the output (same key: OR, different keys or labels: AND)
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<FilterOption>,

    #[command(flatten)]
    pub selector: SelectorFlag,

    #[command(flatten)]
    pub list: ListFlags,

    /// Only display IDs
    #[arg(short, long)]
    pub quiet: bool,
}

const SECRETS: Listing<'_> = Listing {
    columns: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("CreatedAt", "CREATED"),
        ("UpdatedAt", "UPDATED"),
        ("Labels", "LABELS"),
        ("Version", "VERSION"),
    ],
    table: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
};

const CONFIGS: Listing<'_> = Listing {
    columns: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("CreatedAt", "CREATED"),
        ("UpdatedAt", "UPDATED"),
        ("Labels", "LABELS"),
        ("Version", "VERSION"),
    ],
    table: "{{.ID}}\t{{.Name}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
};

pub async fn run(args: Args, kind: PayloadKind, client: &ApiClient) -> anyhow::Result<()> {
    let all = with_filters(&format!("/{}", path(kind)), &args.selector.and(&args.filters));
    let mut payloads: Vec<Payload> = client.get(&all).await?;
    payloads.sort_by(|left, right| natural::compare(&left.spec.name, &right.spec.name));
    let now = SystemClock.now();
    let rows: Vec<Value> = payloads.iter().map(|payload| row(payload, kind, now)).collect();
    let listing = match kind {
        PayloadKind::Secret => SECRETS,
        PayloadKind::Config => CONFIGS,
    };
    print(&listing.show(&args.list, args.quiet, &rows)?)?;
    Ok(())
}

fn row(payload: &Payload, kind: PayloadKind, now: Timestamp) -> Value {
    let mut row = json!({
        "ID": payload.id,
        "Name": payload.spec.name,
        "CreatedAt": human::ago(&payload.created_at, now),
        "UpdatedAt": human::ago(&payload.updated_at, now),
        "Labels": human::labels(&payload.spec.labels),
        "Version": payload.version_number,
    });
    if kind == PayloadKind::Secret {
        let driver = payload.spec.driver.as_ref().map_or("", |driver| &driver.name);
        row["Driver"] = driver.into();
    }
    row
}
