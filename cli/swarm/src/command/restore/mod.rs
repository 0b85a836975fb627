//! `swarm restore`: creates a cluster from a backup, with this node as the only manager.
//!
//! `lost_cluster` restores a cluster with its volumes from a backup target, and `plan` describes this to the user.

pub mod lost_cluster;
mod plan;

use std::path::PathBuf;

use model::engine_api::system::LocalNodeState;
use serde_json::Value;

use self::lost_cluster::RestoreTargetFlags;
use super::backup::{BackupKeyFlags, read_header};
use super::edit::text;
use super::init::{LocalNodeFlags, join_command};
use crate::client::{ApiClient, escape};
use crate::exit::CommandFailure;
use crate::output::{note, print};

/// Restore a cluster from a backup
///
/// The cluster keeps its ID, root CA, join tokens, secrets and services.
///
/// With --s3 or --folder, restores a cluster whose machines are all lost: installs Swarm on the new machines, shows the plan,
/// and restores the cluster with its built images and volumes. After an interruption, the same command continues.
///
/// With a file from `swarm backup`, this node becomes the only manager. Make sure that no manager of the old cluster is
/// running. If this node has the address of an old manager, it replaces that manager, and running workers reconnect by
/// themselves. Otherwise, workers must leave and join again.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm restore --key-file backup.key --s3 https://s3.example.com/bucket --access-key ID ssh://root@new1 ssh://root@new2
  swarm restore /backup/swarm-2026-11-20
  swarm restore --key-file backup.key --advertise-addr 10.0.0.1 /backup/swarm-nightly
  ssh vault 'cat swarm.backup' | swarm restore --passphrase-file passphrase -")]
pub struct Args {
    /// Backup file, or - for STDIN. With --s3 or --folder, the new machines [default: only this machine]
    #[arg(value_name = "FILE|ssh://[USER@]HOST[:PORT]", required_unless_present = "place")]
    pub operands: Vec<PathBuf>,

    #[command(flatten)]
    pub target: RestoreTargetFlags,

    #[command(flatten)]
    pub key: BackupKeyFlags,

    #[command(flatten)]
    pub place: LocalNodeFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    if args.target.is_selected() {
        return lost_cluster::run_here(&args, client).await;
    }
    let [file] = &args.operands[..] else {
        return Err(
            CommandFailure::usage("name one backup file, or a backup target with --s3 or --folder").into()
        );
    };
    let (header, input) = read_header(file)?;
    let key = args.key.read_key(&header, file.as_os_str() != "-")?.to_base64();
    args.place.ensure_daemon(client).await?;
    let info: Value = client.get("/info").await?;
    // Checks before the upload that the node is not part of a cluster, so that the backup is not sent in vain. The
    // daemon also checks this. A daemon that has just started reports `pending` until it has read its state from disk.
    // In this case, only the daemon's check applies.
    let state = text(&info, &["Swarm", "LocalNodeState"]);
    anyhow::ensure!(
        matches!(state.parse(), Ok(LocalNodeState::Inactive | LocalNodeState::Pending)),
        "This node is already part of a swarm. Use \"swarm leave\" to leave this swarm and restore the backup then."
    );
    let path = format!(
        "/swarm/x/restore?listenAddr={}&advertiseAddr={}&dataPathAddr={}&availability={}",
        escape(&args.place.listen_addr),
        escape(&args.place.advertise_addr),
        escape(&args.place.data_path_addr),
        args.place.availability(),
    );
    let id: String = client.upload(&path, &[("Swarm-Backup-Key", key.reveal())], input).await?;
    print(&format!("Swarm restored: current node ({id}) is now its only manager.\n\n"))?;
    note("Other nodes are down until they reconnect. Promote managers again, and remove missing nodes.");
    let swarm = client.get("/swarm").await?;
    print(&join_command(client, swarm, &id, "worker").await?)?;
    Ok(())
}
