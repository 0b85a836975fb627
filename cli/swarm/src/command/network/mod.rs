//! `swarm network`: manages the networks of the cluster and of the connected node's Docker Engine.

mod create;
mod inspect;
mod ls;
mod rm;
mod update;

use clap::Subcommand;

use crate::client::ApiClient;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Create a network
    ///
    /// The driver overlay creates a network of the cluster. Its subnets do not overlap with other networks, and each
    /// service and task on the network has its own address. Other drivers create a network of the node's Docker Engine.
    #[command(after_help = "\
Examples:
  swarm network create front
  swarm network create --subnet 10.20.0.0/16 --ip-range 10.20.1.0/24 --gateway 10.20.0.1 back
  swarm network create --ipv6 --label team=web front
  swarm network create -d bridge local")]
    Create(Box<create::Args>),

    /// List networks
    #[command(
        visible_alias = "list",
        after_help = "\
Filters:
  id, name (substring), label, selector, driver, scope (swarm|local), type (custom|builtin), dangling (true: unused networks)

Columns for --format:
  .ID .Name .Driver .Scope .IPv4 .IPv6 .Internal .Subnets .Labels .CreatedAt

Examples:
  swarm network ls --filter scope=swarm
  swarm network ls --format 'table {{.Name}}\\t{{.Subnets}}'"
    )]
    Ls(ls::Args),

    /// Display detailed information on one or more networks
    #[command(after_help = "\
Examples:
  swarm network inspect front
  swarm network inspect --verbose front     # with services, tasks and their addresses
  swarm network inspect --format '{{.Addresses.Used}} of {{.Addresses.Total}}' front")]
    Inspect(inspect::Args),

    /// Remove one or more networks
    #[command(visible_alias = "remove")]
    Rm(rm::Args),

    /// Update the labels of a network
    ///
    /// Tasks and containers on the network are not affected.
    #[command(after_help = "\
Examples:
  swarm network update --label-add team=web front")]
    Update(update::Args),
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Create(args) => create::run(*args, client).await,
        Command::Ls(args) => ls::run(args, client).await,
        Command::Inspect(args) => inspect::run(args, client).await,
        Command::Rm(args) => rm::run(args, client).await,
        Command::Update(args) => update::run(args, client).await,
    }
}
