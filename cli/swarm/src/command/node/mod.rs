//! `swarm node`: manages the nodes of the cluster.

pub mod add;
mod df;
mod drain;
mod inspect;
mod ls;
mod ps;
mod reboot;
mod rm;
mod roles;
mod update;

use clap::Subcommand;
use serde_json::Value;

use super::edit::text;
use super::load::stats;
use crate::client::ApiClient;
use crate::exit::{CommandFailure, ExitReason};

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    #[command(visible_alias = "list")]
    Ls(ls::Args),
    Add(add::Args),
    Inspect(inspect::Args),
    Ps(ps::Args),
    Stats(stats::NodeArgs),
    Df(df::Args),
    Update(update::Args),
    Reboot(reboot::Args),
    /// Promote one or more nodes to manager
    Promote(roles::Args),
    /// Demote one or more nodes from manager
    Demote(roles::Args),
    #[command(visible_alias = "remove")]
    Rm(rm::Args),
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Ls(args) => ls::run(args, client).await,
        Command::Add(args) => add::run(args, client).await,
        Command::Inspect(args) => inspect::run(args, client).await,
        Command::Ps(args) => ps::run(args, client).await,
        Command::Stats(args) => stats::run_nodes(args, client).await,
        Command::Df(args) => df::run(args, client).await,
        Command::Update(args) => update::run(args, client).await,
        Command::Reboot(args) => reboot::run(args, client).await,
        Command::Promote(args) => roles::run(args, roles::RoleChange::Promote, client).await,
        Command::Demote(args) => roles::run(args, roles::RoleChange::Demote, client).await,
        Command::Rm(args) => rm::run(args, client).await,
    }
}

/// Replaces `self` by the ID of the connected node. Other references stay unchanged, because the daemon resolves them.
pub async fn resolve(client: &ApiClient, reference: &str) -> anyhow::Result<String> {
    if reference != "self" {
        return Ok(reference.into());
    }
    let info: Value = client.get("/info").await?;
    match text(&info, &["Swarm", "NodeID"]) {
        "" => {
            // The connected node is not part of a cluster. Send a request that fails for this reason, to return the
            // daemon's error message to the user.
            client.get_bytes("/nodes").await?;
            Err(CommandFailure::new(ExitReason::Failed, "this node has no node ID").into())
        }
        id => Ok(id.into()),
    }
}
