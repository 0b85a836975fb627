//! `swarm entry`: shows and changes how clients reach the cluster after the failure of a machine.

use std::time::Duration;

use model::engine_api::entry::{EntryRequest, EntryStatus};

use crate::client::ApiClient;
use crate::exit::{CommandFailure, ExitReason};
use crate::output::print;
use crate::polling::{StatePolling, unless_interrupted};

const PATH: &str = "/swarm/x/entry";
/// How long the command waits until a change has taken effect.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(10);

/// Keep one address reachable when a machine fails
///
/// Changes the given settings, and shows the state. The exit code is 1 if the entry does not work. `swarm help https`
/// explains both settings.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm entry --address 192.168.1.100
  swarm entry --program /usr/local/bin/entry-hetzner.sh")]
pub struct Args {
    /// Unused addresses in the subnet of the nodes, separated by commas. An empty value removes them
    #[arg(long, value_name = "ADDRESSES")]
    pub address: Option<String>,

    /// Program on the managers that directs clients to the working nodes. An empty value removes it
    #[arg(long, value_name = "PATH")]
    pub program: Option<String>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let request = EntryRequest { addresses: args.address, program: args.program };
    if request != EntryRequest::default() {
        client.post(PATH, &request).await?;
        unless_interrupted(wait_until_settled(client), "swarm entry").await??;
    }
    let status: EntryStatus = client.get(PATH).await?;
    let lines = [
        ("Addresses:", status.addresses.join(",")),
        ("Node:", status.node),
        ("Program:", status.program),
        ("Published:", status.published.join(" ")),
    ];
    let line = |(name, value): (&str, String)| {
        format!("{name:<11}{}\n", if value.is_empty() { "none" } else { &value })
    };
    print(&lines.map(line).concat())?;
    if status.faults.is_empty() {
        return Ok(());
    }
    let text = format!("{}\n`swarm help https` explains the settings.", status.faults.join("\n"));
    Err(CommandFailure::new(ExitReason::Failed, text).into())
}

async fn wait_until_settled(client: &ApiClient) -> anyhow::Result<()> {
    let mut polling = StatePolling::new(Some(SETTLE_TIME_MAX));
    while polling.time_left() != Some(Duration::ZERO)
        && !client.get_with_retries::<EntryStatus>(PATH).await?.is_settled
    {
        polling.sleep(Duration::MAX).await;
    }
    Ok(())
}
