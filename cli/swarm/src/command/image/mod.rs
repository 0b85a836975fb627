//! `swarm image`: manages the images of all nodes, and copies images between nodes without a registry.

mod ls;
mod push;
mod rm;

use clap::Subcommand;

use crate::client::ApiClient;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// List the images of all nodes
    #[command(
        visible_alias = "list",
        after_help = "\
Columns for --format:
  .ID .Names .Size .Nodes .NodeCount

Examples:
  swarm image ls
  swarm image ls --format '{{.Names}}: {{.Nodes}}'"
    )]
    Ls(ls::Args),

    /// Copy an image to other nodes
    ///
    /// Sends the image from the connected manager to the other nodes, without a registry. Only layers that a node does
    /// not have are sent. This is not necessary before a deployment: nodes request the images of their tasks
    /// themselves.
    #[command(after_help = "\
Examples:
  swarm image push shop:1                          # to all nodes
  swarm image push --node n2 --node n3 shop:1")]
    Push(push::Args),

    /// Remove one or more images from all nodes
    ///
    /// Nodes with a container that uses the image keep it.
    #[command(visible_alias = "remove")]
    Rm(rm::Args),
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Ls(args) => ls::run(args, client).await,
        Command::Push(args) => push::run(args, client).await,
        Command::Rm(args) => rm::run(args, client).await,
    }
}
