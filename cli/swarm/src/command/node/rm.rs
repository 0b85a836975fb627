//! `swarm node rm`: removes nodes from the cluster.

use crate::client::{ApiClient, escape};
use crate::exit::join_errors;
use crate::output::print_line;

/// Remove one or more nodes from the cluster
///
/// Demote a manager before you remove it. A node that is not down can only be removed with --force. The cluster no
/// longer accepts the certificate of a removed node.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Hostnames, IDs or ID prefixes of the nodes
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,

    /// Force remove a node from the cluster
    #[arg(short, long)]
    pub force: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut errors: Vec<anyhow::Error> = Vec::new();
    for reference in &args.nodes {
        let force = if args.force { "?force=1" } else { "" };
        match client.delete(&format!("/nodes/{}{force}", escape(reference))).await {
            Ok(()) => print_line(reference)?,
            Err(error) => errors.push(error.into()),
        }
    }
    join_errors(errors)
}
