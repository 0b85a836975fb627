//! `swarm secret`: subcommands and their help.

use clap::Subcommand;
use model::object::PayloadKind;

use super::{create, history, inspect, ls, rm, rotate};
use crate::client::ApiClient;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Create a secret from a file or STDIN as content
    #[command(after_help = "\
Examples:
  swarm secret create db-password password.txt
  openssl rand -hex 32 | swarm secret create token -
  swarm secret create db-password --generate --length 24 --alphabet hex
  swarm secret create --driver vault db-password
  swarm service create --secret db-password --name db postgres")]
    Create(create::SecretArgs),

    /// Replace the value of a secret
    ///
    /// Services that use the secret are updated with their own update settings. If the update fails, it is always
    /// rolled back, regardless of the failure action. Services that use the secret with refresh=SIGNAL get the new
    /// value without a restart.
    #[command(after_help = "\
Examples:
  swarm secret rotate db-password password.txt
  swarm secret rotate db-password --generate
  swarm secret rotate --detach tls-key key.pem")]
    Rotate(rotate::Args),

    /// Show the versions of a secret
    #[command(after_help = "\
Columns for --format:
  .Number .State .Created .At .Size .Bytes .Services .Tasks")]
    History(history::Args),

    /// List secrets
    #[command(
        visible_alias = "list",
        after_help = "\
Filters:
  id, name, names (exact name), label, selector

Columns for --format:
  .ID .Name .Driver .CreatedAt .UpdatedAt .Labels .Version

Examples:
  swarm secret ls --filter label=team=web -q
  swarm secret ls --format 'table {{.Name}}\\t{{.UpdatedAt}}'"
    )]
    Ls(ls::Args),

    /// Display detailed information on one or more secrets
    #[command(after_help = "\
Examples:
  swarm secret inspect --pretty db-password
  swarm secret inspect --format '{{.VersionNumber}}' db-password")]
    Inspect(inspect::Args),

    /// Remove one or more secrets
    #[command(visible_alias = "remove")]
    Rm(rm::Args),
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    let kind = PayloadKind::Secret;
    match command {
        Command::Create(args) => {
            create::run(args.common, args.driver.as_deref(), PayloadKind::Secret, client).await
        }
        Command::Rotate(args) => rotate::run(args, kind, client).await,
        Command::History(args) => history::run(args, kind, client).await,
        Command::Ls(args) => ls::run(args, kind, client).await,
        Command::Inspect(args) => inspect::run(args, kind, client).await,
        Command::Rm(args) => rm::run(args, kind, client).await,
    }
}
