//! `swarm join-token`: displays or rotates the tokens that new nodes need to join the cluster.

use model::engine_api::swarm::Swarm;
use serde_json::Value;

use super::NodeRoleArg;
use super::edit::{self, KeysToRotate, text};
use super::init::join_command;
use crate::client::ApiClient;
use crate::output::{print, print_line};

/// Manage join tokens
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm join-token worker
  swarm join-token -q manager
  swarm join-token --rotate worker      # the old token becomes invalid")]
pub struct Args {
    /// Role of the joining nodes
    #[arg(value_enum)]
    pub role: NodeRoleArg,

    /// Rotate join token
    #[arg(long)]
    pub rotate: bool,

    /// Only display token
    #[arg(short, long)]
    pub quiet: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let role = args.role.as_str();
    if args.rotate {
        let rotate = KeysToRotate {
            worker_token: args.role == NodeRoleArg::Worker,
            manager_token: args.role == NodeRoleArg::Manager,
            unlock_key: false,
        };
        edit::cluster(client, rotate, |_| {}).await?;
        if !args.quiet {
            print(&format!("Successfully rotated {role} join token.\n\n"))?;
        }
    }
    let swarm: Swarm = client.get("/swarm").await?;
    if args.quiet {
        let tokens = swarm.join_tokens.unwrap_or_default();
        print_line(if args.role == NodeRoleArg::Worker { &tokens.worker } else { &tokens.manager })?;
        return Ok(());
    }
    let info: Value = client.get("/info").await?;
    print(&join_command(client, swarm, text(&info, &["Swarm", "NodeID"]), role).await?)?;
    Ok(())
}
