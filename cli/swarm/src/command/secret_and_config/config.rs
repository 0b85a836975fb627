//! `swarm config`: subcommands and their help.

use clap::Subcommand;
use model::object::PayloadKind;

use super::{create, history, inspect, ls, rm, rotate};
use crate::client::ApiClient;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Create a config from a file or STDIN
    #[command(after_help = "\
Examples:
  swarm config create nginx.conf ./nginx.conf
  swarm config create motd - < motd.txt
  swarm config create --template-driver golang site ./site.tmpl
  swarm service create --config source=nginx.conf,target=/etc/nginx/nginx.conf --name web nginx")]
    Create(create::Args),

    /// Replace the content of a config
    ///
    /// Services that use the config are updated with their own update settings. If the update fails, it is always
    /// rolled back, regardless of the failure action. Services that use the config with refresh=SIGNAL get the new
    /// content without a restart.
    #[command(after_help = "\
Examples:
  swarm config rotate nginx.conf ./nginx.conf
  swarm config rotate --detach motd - < motd.txt")]
    Rotate(rotate::Args),

    /// Show the versions of a config
    #[command(after_help = "\
Columns for --format:
  .Number .State .Created .At .Size .Bytes .Services .Tasks")]
    History(history::Args),

    /// List configs
    #[command(
        visible_alias = "list",
        after_help = "\
Filters:
  id, name, names (exact name), label, selector

Columns for --format:
  .ID .Name .CreatedAt .UpdatedAt .Labels .Version

Examples:
  swarm config ls --filter label=team=web -q
  swarm config ls --format 'table {{.Name}}\\t{{.UpdatedAt}}'"
    )]
    Ls(ls::Args),

    /// Display detailed information on one or more configs
    #[command(after_help = "\
Examples:
  swarm config inspect --pretty nginx.conf
  swarm config inspect --format '{{.VersionNumber}}' nginx.conf")]
    Inspect(inspect::Args),

    /// Remove one or more configs
    #[command(visible_alias = "remove")]
    Rm(rm::Args),
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    let kind = PayloadKind::Config;
    match command {
        Command::Create(args) => create::run(args, None, PayloadKind::Config, client).await,
        Command::Rotate(args) => rotate::run(args, kind, client).await,
        Command::History(args) => history::run(args, kind, client).await,
        Command::Ls(args) => ls::run(args, kind, client).await,
        Command::Inspect(args) => inspect::run(args, kind, client).await,
        Command::Rm(args) => rm::run(args, kind, client).await,
    }
}
