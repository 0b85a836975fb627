//! `swarm volume`: shows which node has the data of services, moves and backs up this data, and continues after the loss of
//! a node.

pub mod backup;
mod backup_content;
pub mod drain;
pub(crate) mod job;
mod recover;
pub mod target;

use std::collections::BTreeSet;

use clap::Subcommand;
use model::engine_api::volume::{VolumeCopySummary, VolumeOperationPhase, VolumeRequest};
use model::time::{Clock, Timestamp};
use serde_json::{Value, json};
use system::clock::SystemClock;

use crate::client::ApiClient;
use crate::load_view::rows::bytes;
use crate::output::listing::{ListFlags, Listing};
use crate::output::problem::printable;
use crate::output::{human, print, print_line};

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    #[command(visible_alias = "list")]
    Ls(ListVolumesArgs),
    Move(MoveArgs),
    Clone(CloneArgs),
    Backup(backup::BackUpVolumeArgs),
    Backups(backup::ListBackupsArgs),
    Restore(backup::RestoreVolumeArgs),
    /// Manage the places for backups
    Target {
        #[command(subcommand)]
        command: target::Command,
    },
    Cancel(CancelArgs),
    Release(recover::ReleaseArgs),
    Recover(recover::RecoverArgs),
    Accept(recover::AcceptArgs),
    #[command(visible_alias = "remove")]
    Rm(RemoveVolumeArgs),
}

/// List the volumes and folders with data of services
///
/// A task only runs on the node that has its data. This list shows the node of each copy, and the tasks that have used it.
/// Outdated copies remain on their nodes, but no task uses them any more.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Name .Kind .Node .NodeState .UsedBy .Size .LastBackup .Status")]
pub struct ListVolumesArgs {
    #[command(flatten)]
    pub list: ListFlags,

    /// Print names only
    #[arg(short, long)]
    pub quiet: bool,
}

/// Move a volume to another node
///
/// The data is copied while the service runs. Its tasks only stop for the last changes, and then start on the new node. All
/// volumes of these tasks move together. After an error, the tasks continue on the old node. After the move, the old node
/// keeps an outdated copy until you remove it.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm volume move shop_data --to node2")]
pub struct MoveArgs {
    /// Name of the volume
    pub volume: String,

    /// Name or ID of the new node [default: a node that can run the tasks]
    #[arg(long, value_name = "NODE")]
    pub to: Option<String>,

    #[command(flatten)]
    pub options: CopyOptions,
}

/// Create a new volume from an existing one
///
/// The data is copied while the service runs. Its containers are only paused for the last changes, so the new volume has the
/// same state as after a power failure. A service that mounts the new volume runs on its node.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm volume clone shop_data test_data --to node3")]
pub struct CloneArgs {
    /// Name of the existing volume
    pub volume: String,

    /// Name of the new volume
    pub name: String,

    /// Name or ID of the node for the new volume [default: the node of the existing volume]
    #[arg(long, value_name = "NODE")]
    pub to: Option<String>,

    #[command(flatten)]
    pub options: CopyOptions,
}

#[derive(Clone, Debug, clap::Args)]
pub struct CopyOptions {
    /// Node of the volume, if replicas on several nodes have a volume with this name
    #[arg(long, value_name = "NODE")]
    pub from: Option<String>,

    /// Exit immediately instead of waiting for the result
    #[arg(short, long)]
    pub detach: bool,

    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
}

/// Cancel a move, clone, backup or restore
///
/// The data stays on its node, and tasks that were stopped start there again.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm volume cancel shop_data")]
pub struct CancelArgs {
    /// Name of the volume
    pub volume: String,
}

/// Delete a copy of a volume
///
/// This deletes the data, and the stopped containers of tasks that have used it. The current copy can only be deleted if no
/// service uses it. For a folder, and for a node that has left the cluster, only the entry in `swarm volume ls` is removed.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm volume rm shop_data --node node1")]
pub struct RemoveVolumeArgs {
    /// Name of the volume, or absolute path of the folder
    pub volume: String,

    /// Name or ID of the node with the copy; required if there are several copies
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Name", "NAME"),
        ("Kind", "KIND"),
        ("Node", "NODE"),
        ("NodeState", "NODE STATE"),
        ("UsedBy", "USED BY"),
        ("Size", "SIZE"),
        ("LastBackup", "LAST BACKUP"),
        ("Status", "STATUS"),
    ],
    table: "{{.Name}}\t{{.Node}}\t{{.NodeState}}\t{{.UsedBy}}\t{{.Size}}\t{{.LastBackup}}\t{{.Status}}",
};

const PATH: &str = "/swarm/x/volumes";

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    let (name, node, action) = match command {
        Command::Ls(args) => return ls(&args, client).await,
        Command::Move(args) => return copy(client, args.volume, None, args.to, args.options).await,
        Command::Clone(args) => {
            return copy(client, args.volume, Some(args.name), args.to, args.options).await;
        }
        Command::Recover(args) => return recover::recover(args, client).await,
        Command::Accept(args) => return recover::accept(args, client).await,
        Command::Backup(args) => return backup::back_up(args, client).await,
        Command::Backups(args) => return backup::backups(args, client).await,
        Command::Restore(args) => return backup::restore(args, client).await,
        Command::Target { command } => return target::run(command, client).await,
        Command::Cancel(args) => (args.volume, None, "cancel"),
        Command::Release(args) => return recover::release(args, client).await,
        Command::Rm(args) => (args.volume, args.node, "remove"),
    };
    let request = VolumeRequest { name, node: node.unwrap_or_default(), ..VolumeRequest::default() };
    client.post(&format!("{PATH}/{action}"), &request).await?;
    Ok(print_line(&request.name)?)
}

/// Returns a warning for each service of a stack whose image declares a volume that its Compose file does not name,
/// and for each other container that can write to its data.
pub async fn data_warnings(client: &ApiClient, stack: &str) -> anyhow::Result<BTreeSet<String>> {
    let copies: Vec<VolumeCopySummary> = client.get(PATH).await?;
    let in_use =
        copies.iter().filter(|copy| !copy.unbound.is_empty() && copy.name.starts_with(&format!("{stack}_")));
    let warnings = in_use.flat_map(|copy| {
        let service = copy.name.rsplit_once('.').map_or("", |(service, _)| service);
        copy.anonymous_volumes.keys().map(move |path| {
            printable(&format!(
                "warning: {service} stores {path} in an anonymous volume, which backups and copies do not contain. \
                 If its node is lost or drained, it starts without this data. Mount a named volume there, or set the label \
                 swarm.volume.lost to wait or empty. This label of the service does not affect named volumes"
            ))
        })
    });
    let of_stack =
        copies.iter().filter(|copy| copy.used_by.iter().any(|user| user.starts_with(&format!("{stack}_"))));
    let foreign = of_stack.flat_map(|copy| {
        let VolumeCopySummary { kind, name, hostname, .. } = copy;
        copy.foreign_writers.iter().map(move |container| {
            printable(&format!(
                "warning: the container {container} on {hostname} can also write to the {kind} {name}"
            ))
        })
    });
    Ok(warnings.chain(foreign).collect())
}

/// Moves a volume, or clones it if there is a new name.
async fn copy(
    client: &ApiClient,
    name: String,
    new_name: Option<String>,
    to: Option<String>,
    options: CopyOptions,
) -> anyhow::Result<()> {
    let (action, result) = new_name.clone().map_or(("move", name.clone()), |new_name| ("clone", new_name));
    let [node, to, new_name] = [options.from, to, new_name].map(Option::unwrap_or_default);
    let id =
        job::start(client, action, &VolumeRequest { name, node, to, new_name, ..VolumeRequest::default() })
            .await?;
    if !options.detach {
        job::wait(client, &id, options.quiet).await?;
    }
    Ok(print_line(&result)?)
}

fn status(copy: &VolumeCopySummary, now: Timestamp) -> String {
    let state = match (copy.standby, copy.outdated) {
        (true, _) => "standby",
        (false, true) => "outdated",
        (false, false) => "current",
    };
    match copy.job.as_ref().filter(|job| !copy.outdated && job.phase != VolumeOperationPhase::Done) {
        Some(job) if job.phase == VolumeOperationPhase::Failed => {
            format!("{state}, last {} failed: {}", job.kind, job.error)
        }
        Some(job) => format!("{state}, {}: {}", job.kind, job::describe(job)),
        None if !copy.outdated && !copy.backup_error.is_empty() => {
            format!("{state}, last backup failed: {}", copy.backup_error)
        }
        None if copy.copied_at.is_empty() => state.into(),
        None => format!("{state}, copied {}", human::ago(&copy.copied_at, now).to_lowercase()),
    }
}

async fn ls(args: &ListVolumesArgs, client: &ApiClient) -> anyhow::Result<()> {
    let copies: Vec<VolumeCopySummary> = client.get(&format!("{PATH}?size={}", !args.quiet)).await?;
    let row = |copy: &VolumeCopySummary| {
        json!({
            "Name": copy.name,
            "Kind": copy.kind,
            "Node": copy.hostname,
            "NodeState": copy.node_state,
            "UsedBy": copy.used_by.join(", "),
            "Size": copy.size_bytes.map_or("-".into(), bytes),
            "LastBackup": match copy.last_backup_at.as_str() {
                "" => "-".into(),
                at => human::ago(at, SystemClock.now()),
            },
            "Status": status(copy, SystemClock.now()),
        })
    };
    let rows: Vec<Value> = copies.iter().map(row).collect();
    print(&LISTING.show(&args.list, args.quiet, &rows)?)?;
    Ok(())
}
