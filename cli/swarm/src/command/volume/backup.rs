//! `swarm volume backup`, `backups` and `restore`.

use std::path::{Path, PathBuf};

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use model::engine_api::recovery::LostVolume;
use model::engine_api::volume::{StoredBackup, VolumeRequest};
use model::object::backup_name::BackupName;
use model::object::sensitive::Sensitive;
use model::time::Clock;
use serde_json::{Value, json};
use system::clock::SystemClock;

use super::backup_content::{self, ContentAction};
use super::recover::NodeIsOffFlag;
use super::target::read_key;
use super::{PATH, job};
use crate::client::{ApiClient, escape};
use crate::load_view::rows::bytes;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{human, note, print, print_line};

/// Back up a volume now
///
/// The labels of the volume and its service select the target and the mode. Other volumes of the same tasks with the same
/// labels are part of the backup. For scheduled backups, see `swarm help backups`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm volume backup shop_data
  swarm volume backup shop_data --target offsite --mode stop")]
pub struct BackUpVolumeArgs {
    /// Name of the volume
    pub volume: String,

    /// How to get consistent data [default: from the labels, or pause]
    #[arg(long, value_parser = ["command", "pause", "stop", "live"])]
    pub mode: Option<String>,

    #[command(flatten)]
    pub options: BackupJobFlags,
}

/// Replace the data of a volume with a backup
///
/// The service runs until the new content is complete. A temporary task imports a dump into an empty volume. The tasks then
/// stop while the content is replaced, and the previous content is kept in an outdated volume. If the node of the volume is
/// lost, the service continues on another node. The private key does not leave this machine.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm volume restore shop_data --key-file backup.key
  swarm volume restore shop_data --key-file backup.key --node-is-off
  swarm volume restore test_data BACKUP --key-file backup.key --node node2")]
pub struct RestoreVolumeArgs {
    /// Name of the volume; a new volume needs --node
    pub volume: String,

    /// Name from `swarm volume backups` [default: the newest backup of the volume]
    pub backup: Option<String>,

    /// File with the private key
    #[arg(long, value_name = "FILE")]
    pub key_file: PathBuf,

    /// Also restore devices, setuid and setgid programs, and file capabilities
    #[arg(long)]
    pub allow_privileged_files: bool,

    #[command(flatten)]
    pub confirmation: NodeIsOffFlag,

    #[command(flatten)]
    pub options: BackupJobFlags,
}

#[derive(Clone, Debug, clap::Args)]
pub struct BackupJobFlags {
    /// Name of the backup target [default: from the labels, or the target named default]
    #[arg(long, value_name = "NAME")]
    pub target: Option<String>,

    /// Node of the volume, if several nodes have one with this name. For a restore, also the node that replaces a lost one
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,

    /// Exit immediately instead of waiting for the result
    #[arg(short, long)]
    pub detach: bool,

    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
}

/// List, verify or extract backups
///
/// The list also contains the backups of other clusters. The newest backup is the last one. --verify and --extract download
/// a backup and decrypt it on this machine. They change no volume, and need the role admin.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm volume backups shop_data
  swarm volume backups --verify BACKUP --key-file backup.key
  swarm volume backups --extract BACKUP --file shop_data/app.ini --key-file backup.key

Columns for --format:
  .Name .Volumes .CreatedAt .Size")]
pub struct ListBackupsArgs {
    /// Only list the backups of this volume
    pub volume: Option<String>,

    /// Name of the backup target [default: from the labels, or the target named default]
    #[arg(long, value_name = "NAME")]
    pub target: Option<String>,

    /// Check that a backup is complete, and list its files
    #[arg(long, value_name = "BACKUP", group = "read", requires = "key_file")]
    pub verify: Option<String>,

    /// Write the tar archive or the dump in a backup to standard output
    #[arg(long, value_name = "BACKUP", group = "read", requires = "key_file")]
    pub extract: Option<String>,

    /// Only extract this file, with the path that --verify lists
    #[arg(long, value_name = "PATH", requires = "extract", conflicts_with = "verify")]
    pub file: Option<PathBuf>,

    /// File with the private key
    #[arg(long, value_name = "FILE", requires = "read")]
    pub key_file: Option<PathBuf>,

    #[command(flatten)]
    pub list: ListFlags,

    /// Print names only
    #[arg(short, long)]
    pub quiet: bool,
}

const LISTING: Listing<'_> = Listing {
    columns: &[("Name", "NAME"), ("Volumes", "VOLUMES"), ("CreatedAt", "CREATED"), ("Size", "SIZE")],
    table: "{{.Name}}\t{{.CreatedAt}}\t{{.Size}}",
};

pub async fn back_up(args: BackUpVolumeArgs, client: &ApiClient) -> anyhow::Result<()> {
    let request = VolumeRequest { mode: args.mode.unwrap_or_default(), ..args.options.request(args.volume) };
    args.options.run(client, "backup", &request).await
}

pub async fn restore(args: RestoreVolumeArgs, client: &ApiClient) -> anyhow::Result<()> {
    let key = read_key(&args.key_file)?;
    let mut request =
        VolumeRequest { backup: args.backup.unwrap_or_default(), ..args.options.request(args.volume) };
    let backup: StoredBackup = client.post_for(&format!("{PATH}/restore/prepare"), &request).await?;
    let file_key = key
        .file_key(&BASE64.decode(&backup.header)?)
        .with_context(|| format!("cannot decrypt {}", backup.name))?;
    if !args.options.quiet {
        note(&format!(
            "Restoring {}, created {}.",
            backup.name,
            human::ago(&backup.created_at, SystemClock.now()).to_lowercase()
        ));
    }
    if BackupName::parse(&backup.name).is_some_and(|name| name.is_dump()) && !args.options.quiet {
        note(
            "The dump is imported into an empty volume. Whatever it lacks, such as other databases, will be missing.",
        );
    }
    request.node_is_off = args.confirmation.node_is_off;
    request.file_key = Some(Sensitive::new(BASE64.encode(file_key.reveal())));
    request.backup = backup.name;
    request.target = backup.target;
    request.allow_privileged_files = args.allow_privileged_files;
    args.options.run(client, "restore", &request).await
}

/// Restores a volume of a lost cluster, or waits for the restore that an earlier command has started. Does not wait for a volume
/// of operators, because they choose the command that imports a dump.
pub async fn restore_lost(
    client: &ApiClient,
    volume: &LostVolume,
    target: &str,
    key_file: &Path,
) -> anyhow::Result<()> {
    if !volume.job.is_empty() {
        if !volume.is_sandboxed {
            job::wait(client, &volume.job, false).await?;
        }
        return Ok(());
    }
    let args = RestoreVolumeArgs {
        volume: volume.name.clone(),
        backup: Some(volume.backup.clone()),
        key_file: key_file.into(),
        allow_privileged_files: false,
        confirmation: NodeIsOffFlag { node_is_off: true },
        options: BackupJobFlags {
            target: Some(target.into()),
            node: Some(volume.node.clone()),
            detach: volume.is_sandboxed,
            quiet: false,
        },
    };
    restore(args, client).await
}

pub async fn backups(args: ListBackupsArgs, client: &ApiClient) -> anyhow::Result<()> {
    let (Some(key_file), Some(backup)) = (&args.key_file, args.verify.as_ref().or(args.extract.as_ref()))
    else {
        return ls(&args, client).await;
    };
    let action = match args.file {
        Some(path) => ContentAction::ExtractFile(path),
        None if args.extract.is_some() => ContentAction::Extract,
        None => ContentAction::Verify,
    };
    let target = args.target.unwrap_or_default();
    let name = BackupName::parse(backup).context("invalid name of a backup: see `swarm volume backups`")?;
    backup_content::read(client, &target, name, read_key(key_file)?, action).await
}

async fn ls(args: &ListBackupsArgs, client: &ApiClient) -> anyhow::Result<()> {
    let [volume, target] =
        [&args.volume, &args.target].map(|name| escape(name.as_deref().unwrap_or_default()));
    let backups: Vec<StoredBackup> =
        client.get(&format!("{PATH}/backups?volume={volume}&target={target}")).await?;
    let row = |backup: &StoredBackup| {
        json!({
            "Name": backup.name,
            "Volumes": backup.volumes.join(", "),
            "CreatedAt": human::ago(&backup.created_at, SystemClock.now()),
            "Size": bytes(backup.size_bytes),
        })
    };
    let rows: Vec<Value> = backups.iter().map(row).collect();
    Ok(print(&LISTING.show(&args.list, args.quiet, &rows)?)?)
}

impl BackupJobFlags {
    fn request(&self, name: String) -> VolumeRequest {
        let [node, target] = [self.node.clone(), self.target.clone()].map(Option::unwrap_or_default);
        VolumeRequest { name, node, target, ..VolumeRequest::default() }
    }

    async fn run(&self, client: &ApiClient, action: &str, request: &VolumeRequest) -> anyhow::Result<()> {
        let id = job::start(client, action, request).await?;
        let volumes =
            if self.detach { vec![request.name.clone()] } else { job::wait(client, &id, self.quiet).await? };
        Ok(volumes.iter().try_for_each(|name| print_line(name))?)
    }
}
