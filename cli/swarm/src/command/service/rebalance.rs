//! `swarm service rebalance`: moves tasks, so that they are spread evenly over the nodes.

use serde_json::Value;

use super::convergence;
use super::flags::wait::WaitFlags;
use crate::client::{ApiClient, escape};
use crate::command::edit::text;
use crate::exit::join_errors;
use crate::output::print_line;
use crate::progress::WaitPurpose;

/// Spread the tasks of services evenly over the nodes
///
/// Moves tasks to nodes that run fewer tasks of the service, for example to new nodes. The update settings of the
/// service determine how many tasks move at the same time.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm service rebalance web")]
pub struct Args {
    /// Names, IDs or ID prefixes of the services
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,

    #[command(flatten)]
    pub wait: WaitFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut errors: Vec<anyhow::Error> = Vec::new();
    let mut begun = Vec::new();
    for reference in &args.services {
        match client.post_empty(&format!("/swarm/x/services/{}/rebalance", escape(reference))).await {
            Ok(()) => {
                print_line(reference)?;
                begun.push(reference);
            }
            Err(error) => errors.push(error.into()),
        }
    }
    for reference in begun {
        let service: Value = client.get(&format!("/services/{}", escape(reference))).await?;
        if let Err(error) =
            convergence::wait(client, &args.wait, text(&service, &["ID"]), WaitPurpose::Rebalance).await
        {
            errors.push(error);
        }
    }
    join_errors(errors)
}
