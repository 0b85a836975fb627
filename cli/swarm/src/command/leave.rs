//! `swarm leave`: removes this node from its cluster.

use crate::client::ApiClient;
use crate::output::print_line;

/// Leave the cluster
///
/// Deletes the state of this node. A manager requires --force, because the cluster can lose its quorum. If possible,
/// demote a manager before it leaves.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Force this node to leave the cluster, ignoring warnings
    #[arg(short, long)]
    pub force: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let path = if args.force { "/swarm/leave?force=1" } else { "/swarm/leave" };
    client.post_empty(path).await?;
    print_line("Node left the swarm.")?;
    Ok(())
}
