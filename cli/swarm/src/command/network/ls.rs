//! `swarm network ls`: lists the networks of the cluster and of the node's Docker Engine.

use model::engine_api::network::Network;
use serde_json::{Value, json};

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

    /// Only display network IDs
    #[arg(short, long)]
    pub quiet: bool,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("ID", "NETWORK ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("IPv4", "IPV4"),
        ("IPv6", "IPV6"),
        ("Internal", "INTERNAL"),
        ("Subnets", "SUBNETS"),
        ("Labels", "LABELS"),
        ("CreatedAt", "CREATED AT"),
    ],
    table: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut networks: Vec<Network> =
        client.get(&with_filters("/networks", &args.selector.and(&args.filters))).await?;
    networks.sort_by(|left, right| natural::compare(&left.name, &right.name));
    let rows: Vec<Value> = networks.iter().map(|network| row(network, &args.list)).collect();
    print(&LISTING.show(&args.list, args.quiet, &rows)?)?;
    Ok(())
}

fn row(network: &Network, list: &ListFlags) -> Value {
    let subnets: Vec<&str> = network.ipam.config.iter().map(|config| config.subnet.as_str()).collect();
    json!({
        "ID": list.id(&network.id),
        "Name": network.name,
        "Driver": network.driver,
        "Scope": network.scope,
        "IPv4": network.enable_ipv4.to_string(),
        "IPv6": network.enable_ipv6.to_string(),
        "Internal": network.internal.to_string(),
        "Subnets": subnets.join(", "),
        "Labels": human::labels(&network.labels),
        "CreatedAt": network.created,
    })
}
