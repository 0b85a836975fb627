//! `swarm service`: manages services.

mod autoscale;
mod convergence;
pub mod convergence_check;
mod create;
pub mod explain;
pub mod flags;
pub mod frames;
mod history;
pub mod image_flags;
mod inspect;
pub mod log_reader;
pub mod logs;
pub mod lookups;
pub mod ls;
mod pretty;
mod ps;
mod rebalance;
pub mod registry_auth;
mod rm;
mod rollback;
mod scale;
mod update;
mod wait;

pub use convergence::{observe, wait as wait_until_converged};
pub use logs::Args as LogsArgs;
pub use logs::run as show_logs;
pub use rollback::roll_back_to_previous;

use clap::Subcommand;

use super::load::stats;
use crate::client::ApiClient;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Create(Box<create::Args>),
    Update(Box<update::Args>),
    Scale(Box<scale::Args>),
    Rollback(rollback::Args),
    History(history::Args),
    Explain(explain::Args),
    Rebalance(rebalance::Args),
    #[command(visible_alias = "list")]
    Ls(ls::Args),
    Ps(ps::Args),
    Inspect(inspect::Args),
    Logs(logs::Args),
    Stats(stats::ServiceArgs),
    #[command(visible_alias = "remove")]
    Rm(rm::Args),
    Wait(wait::Args),
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Create(args) => create::run(*args, client).await,
        Command::Update(args) => update::run(*args, client).await,
        Command::Scale(args) => scale::run(*args, client).await,
        Command::Rollback(args) => rollback::run(args, client).await,
        Command::History(args) => history::run(args, client).await,
        Command::Explain(args) => explain::run(args, client).await,
        Command::Rebalance(args) => rebalance::run(args, client).await,
        Command::Ls(args) => ls::run(args, client).await,
        Command::Ps(args) => ps::run(args, client).await,
        Command::Inspect(args) => inspect::run(args, client).await,
        Command::Logs(args) => logs::run(args, client).await,
        Command::Stats(args) => stats::run_services(args, client).await,
        Command::Rm(args) => rm::run(args, client).await,
        Command::Wait(args) => wait::run(args, client).await,
    }
}
