//! `swarm network rm`: removes networks that are not in use.

use crate::client::{ApiClient, escape};
use crate::exit::{ExitReason, join_errors};
use crate::output::print_line;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Names, IDs or ID prefixes of the networks
    #[arg(required = true, value_name = "NETWORK")]
    pub networks: Vec<String>,

    /// Do not error if the network does not exist
    #[arg(short, long)]
    pub force: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut errors: Vec<anyhow::Error> = Vec::new();
    for network in &args.networks {
        match client.delete(&format!("/networks/{}", escape(network))).await {
            Ok(()) => print_line(network)?,
            Err(error) if args.force && error.exit() == ExitReason::NotFound => {}
            Err(error) => errors.push(error.into()),
        }
    }
    join_errors(errors)
}
