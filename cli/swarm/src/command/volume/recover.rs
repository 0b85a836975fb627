//! `swarm volume release`, `recover` and `accept`: select the data with which a service continues.

use model::engine_api::volume::{VolumeCopySummary, VolumeRequest};
use model::time::Clock;
use system::clock::SystemClock;

use super::PATH;
use crate::client::ApiClient;
use crate::output::{human, note, print_line};

/// Start a service without its lost data
///
/// The tasks that use the volume start with an empty volume. If only some replicas have lost their data, or are on
/// drained nodes, the others keep theirs. Nothing is deleted: `swarm volume recover` makes a released copy the current one again.
/// A replicated database that has no primary task needs --node-is-off, because its other members can lack the last writes.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm volume release shop_data")]
pub struct ReleaseArgs {
    /// Name of the volume, or absolute path of the folder
    pub volume: String,

    #[command(flatten)]
    pub confirmation: NodeIsOffFlag,
}

/// Use the copy of a volume on another node
///
/// Tasks that use the volume then run on this node, which must have a copy of the same data. The previous copy becomes
/// outdated, but is not deleted. If a machine has joined the cluster again as a new node, use --all.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm volume recover shop_data
  swarm volume recover shop_data --node node2
  swarm volume recover --all --node node2")]
pub struct RecoverArgs {
    /// Name of the volume, or absolute path of the folder
    #[arg(required_unless_present = "all")]
    pub volume: Option<String>,

    /// Recover all volumes, folders and backup targets of a machine that has joined again
    #[arg(long, requires = "node", conflicts_with = "volume")]
    pub all: bool,

    /// Name or ID of the node that has the data [default: the node with the standby copy]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,

    #[command(flatten)]
    pub confirmation: NodeIsOffFlag,
}

/// Use data that you have put on a node
///
/// A task waits if its volume or folder contains other or older data than the service has used, for example after you have
/// copied files into a new volume. This command makes the present content the current data. Other copies become outdated,
/// but are not deleted.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm volume accept shop_data
  swarm volume accept /srv/db --node node2")]
pub struct AcceptArgs {
    /// Name of the volume, or absolute path of the folder
    pub volume: String,

    /// Name or ID of the node with the data [default: the node of the current copy]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,

    #[command(flatten)]
    pub confirmation: NodeIsOffFlag,
}

#[derive(Clone, Debug, clap::Args)]
pub struct NodeIsOffFlag {
    /// Confirm that the lost machine is turned off, so that no task writes to its copy
    #[arg(long)]
    pub node_is_off: bool,
}

pub async fn release(args: ReleaseArgs, client: &ApiClient) -> anyhow::Result<()> {
    let request = request(args.volume, None, &args.confirmation);
    client.post(&format!("{PATH}/release"), &request).await?;
    Ok(print_line(&request.name)?)
}

pub async fn recover(args: RecoverArgs, client: &ApiClient) -> anyhow::Result<()> {
    let request = request(args.volume.unwrap_or_default(), args.node, &args.confirmation);
    if !args.all {
        return select(client, "recover", &request).await;
    }
    let names: Vec<String> = client.post_for(&format!("{PATH}/recover-all"), &request).await?;
    Ok(names.iter().try_for_each(|name| print_line(name))?)
}

pub async fn accept(args: AcceptArgs, client: &ApiClient) -> anyhow::Result<()> {
    select(client, "accept", &request(args.volume, args.node, &args.confirmation)).await
}

fn request(name: String, node: Option<String>, confirmation: &NodeIsOffFlag) -> VolumeRequest {
    let node_is_off = confirmation.node_is_off;
    VolumeRequest { name, node: node.unwrap_or_default(), node_is_off, ..VolumeRequest::default() }
}

async fn select(client: &ApiClient, action: &str, request: &VolumeRequest) -> anyhow::Result<()> {
    let copies: Vec<VolumeCopySummary> = client.post_for(&format!("{PATH}/{action}"), request).await?;
    for VolumeCopySummary { name, hostname, copied_at, .. } in copies {
        print_line(&name)?;
        if !copied_at.is_empty() {
            let ago = human::ago(&copied_at, SystemClock.now()).to_lowercase();
            note(&format!(
                "The data on {hostname} was copied {ago}, at {copied_at}. Later changes are missing."
            ));
        }
    }
    Ok(())
}
