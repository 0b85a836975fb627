//! `swarm node update`: changes the role, availability and labels of a node.

use std::time::Duration;

use serde_json::Value;

use super::drain::{self, DrainWait};
use crate::client::ApiClient;
use crate::command::cluster_flags::member;
use crate::command::edit::{self, EditOutcome};
use crate::command::selection::{SelectedObject, SelectionFlags, change_in_turn};
use crate::command::service::flags::health::non_negative_duration;
use crate::command::volume::drain::{data_warning, move_volumes};
use crate::command::{AvailabilityArg, NodeRoleArg};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::{note, print_line};
use crate::parse::duration::Nanoseconds;
use crate::parse::pair;

/// Update a node
///
/// With --wait, the exit code is 0 when all tasks of the node run on other nodes, 1 if some of them cannot run there,
/// and 3 after --timeout. Tasks that have not moved are listed with the reason.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm node update --availability drain --wait node1
  swarm node update --availability drain --move-volumes node1
  swarm node update --label-add disk=ssd --label-add rack=7 node1
  swarm node update --availability pause -l rack=7
  swarm node update --label-rm disk node1")]
pub struct Args {
    /// Hostname, ID or ID prefix of the node
    #[arg(required_unless_present = "selectors", conflicts_with = "selectors")]
    pub node: Option<String>,

    #[command(flatten)]
    pub selection: SelectionFlags,

    /// Availability of the node
    #[arg(long, value_enum)]
    pub availability: Option<AvailabilityArg>,

    /// Add or update a node label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair::label)]
    pub label_add: Vec<(String, String)>,

    /// Remove a node label (can be repeated)
    #[arg(long, value_name = "KEY")]
    pub label_rm: Vec<String>,

    /// Role of the node
    #[arg(long, value_enum)]
    pub role: Option<NodeRoleArg>,

    /// Wait until the tasks of the node run on other nodes; requires --availability drain
    #[arg(long)]
    pub wait: bool,

    /// First move the volumes of tasks to other nodes; requires --availability drain
    #[arg(long)]
    pub move_volumes: bool,

    /// Suppress progress output
    #[arg(short, long, requires = "wait")]
    pub quiet: bool,

    /// Stop waiting after this time, with exit code 3 (ms|s|m|h) [default: until the node is drained or cannot be
    /// drained]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration, requires = "wait")]
    pub timeout: Option<Nanoseconds>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    if args.wait && args.availability != Some(AvailabilityArg::Drain) {
        return Err(CommandFailure::usage("--wait requires --availability drain").into());
    }
    if args.move_volumes && args.availability != Some(AvailabilityArg::Drain) {
        return Err(CommandFailure::usage("--move-volumes requires --availability drain").into());
    }
    let nodes = args.selection.nodes(client, args.node.as_slice()).await?;
    change_in_turn(&nodes, async |node| update(&args, node, client).await).await
}

async fn update(args: &Args, node: &SelectedObject, client: &ApiClient) -> anyhow::Result<()> {
    if args.move_volumes {
        // The volumes move first, because a drained node would stop their tasks for the whole copy.
        let moved = move_volumes(client, &node.reference, args.quiet).await;
        moved.inspect_err(|_| note("The availability of the node was not changed."))?;
    }
    let warning = match args.availability {
        Some(AvailabilityArg::Drain) => data_warning(client, &node.reference).await?,
        _ => None,
    };
    let id = edit::node(client, &node.reference, |_, spec| change(args, spec).map(|()| EditOutcome::Changed))
        .await?;
    print_line(&node.name)?;
    warning.iter().for_each(|warning| note(warning));
    match id {
        Some(id) if args.wait => {
            let timeout = args.timeout.map(|Nanoseconds(time)| Duration::from_nanos(time.unsigned_abs()));
            drain::wait(client, DrainWait { node: &node.name, id: &id, timeout, quiet: args.quiet }).await
        }
        Some(_) | None => Ok(()),
    }
}

fn change(args: &Args, spec: &mut Value) -> anyhow::Result<()> {
    if let Some(role) = args.role {
        *member(spec, &["Role"]) = role.as_str().into();
    }
    if let Some(availability) = args.availability {
        *member(spec, &["Availability"]) = availability.as_str().into();
    }
    for (key, value) in &args.label_add {
        *member(spec, &["Labels", key]) = value.as_str().into();
    }
    for key in &args.label_rm {
        let labels = member(spec, &["Labels"]).as_object_mut();
        if labels.and_then(|labels| labels.remove(key)).is_none() {
            let text = format!("key {key} doesn't exist in node's labels");
            return Err(CommandFailure::new(ExitReason::Failed, text).into());
        }
    }
    Ok(())
}
