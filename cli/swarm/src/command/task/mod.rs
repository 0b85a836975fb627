//! `swarm task`: lists and inspects tasks.

mod inspect;
mod ls;

use clap::Subcommand;

use super::service;
use crate::client::ApiClient;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    #[command(visible_alias = "list")]
    Ls(ls::Args),
    Inspect(inspect::Args),
    /// Fetch the logs of a task
    Logs(service::LogsArgs),
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Ls(args) => ls::run(args, client).await,
        Command::Inspect(args) => inspect::run(args, client).await,
        Command::Logs(args) => service::show_logs(args, client).await,
    }
}
