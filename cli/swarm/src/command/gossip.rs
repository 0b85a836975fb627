//! `swarm gossip members`: lists the nodes with the state that gossip has detected.

use clap::Subcommand;
use model::engine_api::system::GossipMember;
use serde_json::{Value, json};

use crate::client::ApiClient;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{natural, print};

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Members(Args),
}

/// List nodes with their state: alive, suspect, down or left
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .ID .Hostname .Address .State .Role .Generation .RoundTrip .SeenBy

Examples:
  swarm gossip members
  swarm gossip members --all     # the views of the managers differ during a network partition")]
pub struct Args {
    /// Show the view of every manager instead of only the connected node
    #[arg(short, long)]
    pub all: bool,

    #[command(flatten)]
    pub list: ListFlags,
}

const COLUMNS: &[(&str, &str)] = &[
    ("ID", "ID"),
    ("Hostname", "HOSTNAME"),
    ("Address", "ADDRESS"),
    ("State", "STATE"),
    ("Role", "ROLE"),
    ("Generation", "GENERATION"),
    ("RoundTrip", "ROUND TRIP"),
    ("SeenBy", "SEEN BY"),
];

const ONE_VIEW: &str =
    "{{.ID}}\t{{.Hostname}}\t{{.Address}}\t{{.State}}\t{{.Role}}\t{{.Generation}}\t{{.RoundTrip}}";
const ALL_VIEWS: &str = "{{.SeenBy}}\t{{.ID}}\t{{.Hostname}}\t{{.Address}}\t{{.State}}\t{{.Role}}\t{{.Generation}}\t{{.RoundTrip}}";

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    let Command::Members(args) = command;
    let path = if args.all { "/swarm/x/gossip?all=1" } else { "/swarm/x/gossip" };
    let mut members: Vec<GossipMember> = client.get(path).await?;
    members.sort_by(|left, right| {
        natural::compare(&left.seen_by, &right.seen_by)
            .then_with(|| natural::compare(&left.hostname, &right.hostname))
            .then_with(|| left.node_id.cmp(&right.node_id))
    });
    let listing = Listing { columns: COLUMNS, table: if args.all { ALL_VIEWS } else { ONE_VIEW } };
    let rows: Vec<Value> = members.iter().map(row).collect();
    print(&listing.show(&args.list, false, &rows)?)?;
    Ok(())
}

fn row(member: &GossipMember) -> Value {
    json!({
        "ID": member.node_id,
        "Hostname": member.hostname,
        "Address": member.addr,
        "State": member.state,
        "Role": if member.manager { "manager" } else { "worker" },
        "Generation": member.generation,
        "RoundTrip": member.round_trip_ms.map_or_else(|| "-".to_owned(), |time| format!("{time:.2} ms")),
        "SeenBy": member.seen_by,
    })
}
