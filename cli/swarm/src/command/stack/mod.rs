//! `swarm stack`: deploys the services, networks, secrets and configs of Compose files as a unit.
//!
//! `files` reads the Compose files, and `crate::stack` converts them to a request. `build` builds images, and `images`
//! resolves their digests. `changes` displays the response, and `wait` the progress of the services. `project` adds
//! the files of the project to the request, and `pack` reads them. `code` decides whether an image is built or kept,
//! `git` reads the commit, and `failure` reports a failed deployment.

mod add;
mod build;
mod build_output;
mod changes;
mod code;
mod config;
mod confirm;
mod deploy;
mod diff;
mod failure;
mod files;
mod git;
mod grant;
mod history;
mod images;
mod import;
mod local_files;
mod logs;
mod ls;
mod pack;
mod path_volume;
mod project;
mod ps;
mod rm;
mod rollback;
mod services;
mod share;
mod upload;
mod wait;

use clap::Subcommand;
use model::engine_api::stack::StackRevision;
use model::object::stack::STACK_LABEL;

use crate::client::{ApiClient, ClientError, escape};
use crate::exit::{CommandFailure, ExitReason};
use crate::parse::filter::FilterOption;
pub use add::run as run_add;
pub use config::run as run_config;
pub use files::service_of_project;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    #[command(visible_alias = "up")]
    Deploy(Box<deploy::Args>),
    Diff(diff::Args),
    Import(import::Args),
    Add(add::Args),
    #[command(visible_alias = "list")]
    Ls(ls::Args),
    Ps(ps::Args),
    Services(services::Args),
    Logs(logs::Args),
    History(history::Args),
    Rollback(rollback::Args),
    #[command(visible_aliases = ["down", "remove"])]
    Rm(rm::Args),
    Config(config::Args),
    Share(share::ShareArgs),
    Unshare(share::UnshareArgs),
    Shares(share::ListSharesArgs),
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Deploy(args) => deploy::run(*args, client).await,
        Command::Diff(args) => diff::run(args, client).await,
        Command::Import(args) => import::run(args, client).await,
        Command::Ls(args) => ls::run(args, client).await,
        Command::Ps(args) => ps::run(args, client).await,
        Command::Services(args) => services::run(args, client).await,
        Command::Logs(args) => logs::run(args, client).await,
        Command::History(args) => history::run(args, client).await,
        Command::Rollback(args) => rollback::run(args, client).await,
        Command::Rm(args) => rm::run(args, client).await,
        Command::Share(args) => share::change("share", args.objects, client).await,
        Command::Unshare(args) => share::change("unshare", args.objects, client).await,
        Command::Shares(args) => share::list(&args, client).await,
        Command::Add(args) => add::run(&args),
        Command::Config(args) => config::run(args).await,
    }
}

/// Returns the API path of a stack.
fn path(stack: &str) -> String {
    format!("/swarm/x/stacks/{}", escape(stack))
}

/// Returns the revisions of a stack without their differences, newest first. A stack that does not exist has none.
async fn revisions(client: &ApiClient, stack: &str) -> Result<Vec<StackRevision>, ClientError> {
    match client.get(&format!("{}/history?brief=1", path(stack))).await {
        Err(error) if error.exit() == ExitReason::NotFound => Ok(Vec::new()),
        found => found,
    }
}

/// Returns the filter for the services and tasks of a stack.
fn member_filter(stack: &str) -> FilterOption {
    FilterOption { key: "label".into(), value: format!("{STACK_LABEL}={stack}") }
}

/// Returns the error for a stack without services or tasks, with the text of Docker's client.
fn not_found(stack: &str) -> anyhow::Error {
    CommandFailure::new(ExitReason::NotFound, format!("Nothing found in stack: {stack}")).into()
}
