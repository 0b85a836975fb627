//! `swarm network inspect`: displays networks as JSON or with a template.

use crate::client::{ApiClient, escape};
use crate::command::inspected::InspectedObjects;
use crate::output::inspect::InspectFormat;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Names, IDs or ID prefixes of the networks
    #[arg(required = true, value_name = "NETWORK")]
    pub networks: Vec<String>,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,

    /// Verbose output for diagnostics: services, tasks and their addresses
    #[arg(short, long)]
    pub verbose: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let query = if args.verbose { "?verbose=true" } else { "" };
    let request =
        async |network: &str| Ok(client.get_bytes(&format!("/networks/{}{query}", escape(network))).await?);
    let found = InspectedObjects::request(&args.networks, request).await;
    found.show(args.format.as_ref(), |_| Ok(()))
}
