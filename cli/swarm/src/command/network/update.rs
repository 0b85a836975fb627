//! `swarm network update`: changes the labels of a network.

use model::engine_api::network::UpdateRequest;

use crate::client::{ApiClient, escape};
use crate::exit::CommandFailure;
use crate::output::print_line;
use crate::parse::pair;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Name, ID or ID prefix of the network
    pub network: String,

    /// Add or update a network label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair::label)]
    pub label_add: Vec<(String, String)>,

    /// Remove a network label (can be repeated)
    #[arg(long, value_name = "KEY")]
    pub label_rm: Vec<String>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let Args { network, label_add, label_rm } = args;
    if label_add.is_empty() && label_rm.is_empty() {
        return Err(CommandFailure::usage("nothing to update: pass --label-add or --label-rm").into());
    }
    let request = UpdateRequest { label_add: label_add.into_iter().collect(), label_rm };
    client.post(&format!("/swarm/x/networks/{}/update", escape(&network)), &request).await?;
    Ok(print_line(&network)?)
}
