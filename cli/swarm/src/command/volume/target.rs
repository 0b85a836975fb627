//! `swarm volume target`: manages the places for the backups of volumes, and creates their keys.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{ArgGroup, Subcommand};
use model::engine_api::volume::BackupTargetSpec;
use model::time::Clock;
use serde_json::{Value, json};
use system::backup::age_key::{PrivateBackupKey, PublicBackupKey};
use system::clock::SystemClock;
use zeroize::Zeroizing;

use crate::client::{ApiClient, escape};
use crate::output::listing::{ListFlags, Listing};
use crate::output::{human, note, print, print_line};
use crate::prompt;

/// Number of bytes that are read from a key file. The rest is ignored.
const KEY_FILE_BYTES_MAX: usize = 16 << 10;
const PATH: &str = "/swarm/x/volumes/targets";

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Keygen(KeygenArgs),
    Create(CreateTargetArgs),
    #[command(visible_alias = "list")]
    Ls(ListTargetsArgs),
    #[command(visible_alias = "remove")]
    Rm(RemoveTargetArgs),
}

/// Create a key for backups
///
/// Writes the private key to a new file, and prints the public key. Keep the file outside of the cluster. Without it, no
/// backup can be restored.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm volume target keygen backup.key")]
pub struct KeygenArgs {
    /// File for the private key
    pub file: PathBuf,
}

/// Add a place for backups
///
/// A target is a folder on a node, or an S3 bucket. Volumes use the target named default, unless the label
/// swarm.backup.target selects another one.
/// With --key-file, the target also gets backups of the cluster, which `swarm restore` needs after a loss of all machines.
#[derive(Clone, Debug, clap::Args)]
#[command(group = ArgGroup::new("place").required(true), group = ArgGroup::new("key").required(true), after_help = "\
Examples:
  swarm volume target create default --key-file backup.key --node node3 --folder /mnt/backups
  swarm volume target create offsite --key-file backup.key --s3 https://s3.example.com/bucket --access-key ID")]
pub struct CreateTargetArgs {
    /// Name of the target
    pub name: String,

    /// File with the private key, which does not leave this machine
    #[arg(long, value_name = "FILE", group = "key")]
    pub key_file: Option<PathBuf>,

    /// Public key that encrypts the backups
    #[arg(long, value_name = "KEY", group = "key")]
    pub public_key: Option<String>,

    /// Absolute path of an existing folder
    #[arg(long, value_name = "PATH", group = "place", requires = "node")]
    pub folder: Option<String>,

    /// Name or ID of the node with the folder
    #[arg(long, value_name = "NODE", requires = "folder")]
    pub node: Option<String>,

    #[command(flatten)]
    pub bucket: BucketFlags,

    /// Keep each backup for at least this number of days, regardless of the label swarm.backup.keep
    #[arg(long, value_name = "DAYS", default_value_t = 3)]
    pub keep_days: u32,

    /// When to back up the cluster, in addition to a backup after each deployment
    #[arg(long, value_name = "CRON", default_value = "@hourly", conflicts_with = "public_key")]
    pub cluster_schedule: String,
}

#[derive(Clone, Debug, clap::Args)]
pub struct BucketFlags {
    /// Address of an existing bucket, optionally with a folder: https://HOST/BUCKET/FOLDER
    #[arg(long, value_name = "URL", group = "place", requires = "access_key")]
    pub s3: Option<String>,

    /// ID of the access key for the bucket. The secret key is read from the terminal or from STDIN
    #[arg(long, value_name = "ID", requires = "s3")]
    pub access_key: Option<String>,

    /// Region of the bucket
    #[arg(long, default_value = "us-east-1")]
    pub region: String,
}

impl BucketFlags {
    /// Asks for the secret key, and returns a target for the bucket. The caller sets its name and its other settings.
    pub fn into_spec(self) -> anyhow::Result<BackupTargetSpec> {
        Ok(BackupTargetSpec {
            secret_key: self.s3.as_ref().map(|_| prompt::read_secret("Secret access key: ")).transpose()?,
            url: self.s3.unwrap_or_default(),
            access_key: self.access_key.unwrap_or_default(),
            region: self.region,
            ..BackupTargetSpec::default()
        })
    }
}

/// List the places for backups
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Name .Location .ClusterBackup .PublicKey")]
pub struct ListTargetsArgs {
    #[command(flatten)]
    pub list: ListFlags,

    /// Print names only
    #[arg(short, long)]
    pub quiet: bool,
}

/// Remove a place for backups
///
/// Its backups are not deleted. Scheduled backups fail until a target with this name exists again.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm volume target rm offsite")]
pub struct RemoveTargetArgs {
    /// Name of the target
    pub name: String,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Name", "NAME"),
        ("Location", "LOCATION"),
        ("ClusterBackup", "CLUSTER BACKUP"),
        ("PublicKey", "PUBLIC KEY"),
    ],
    table: "{{.Name}}\t{{.Location}}\t{{.ClusterBackup}}\t{{.PublicKey}}",
};

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Keygen(args) => keygen(&args.file),
        Command::Create(args) => create(args, client).await,
        Command::Ls(args) => ls(&args, client).await,
        Command::Rm(args) => {
            client.delete(&format!("{PATH}/{}", escape(&args.name))).await?;
            Ok(print_line(&args.name)?)
        }
    }
}

pub fn read_key(path: &Path) -> anyhow::Result<PrivateBackupKey> {
    let read = || {
        let mut text = Zeroizing::new(String::with_capacity(KEY_FILE_BYTES_MAX));
        File::open(path)?.take(KEY_FILE_BYTES_MAX as u64).read_to_string(&mut text)?;
        anyhow::Ok(PrivateBackupKey::parse(&text)?)
    };
    read().with_context(|| format!("cannot read {}", path.display()))
}

fn keygen(path: &Path) -> anyhow::Result<()> {
    let key = PrivateBackupKey::generate();
    let write = || {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        writeln!(file, "# public key: {}\n{}", key.public_text(), key.to_text().reveal())?;
        file.sync_all()
    };
    write().with_context(|| format!("cannot create {}", path.display()))?;
    note(&format!("Keep {} outside of the cluster. Backups cannot be restored without it.", path.display()));
    Ok(print_line(&key.public_text())?)
}

async fn create(args: CreateTargetArgs, client: &ApiClient) -> anyhow::Result<()> {
    let key = args.key_file.as_deref().map(read_key).transpose()?;
    let public_key = key.as_ref().map(PrivateBackupKey::public_text).or(args.public_key).unwrap_or_default();
    // Validate the key locally, so that a private key that was passed by mistake is never sent to the cluster.
    PublicBackupKey::parse(&public_key)?;
    let spec = BackupTargetSpec {
        name: args.name,
        public_key,
        node: args.node.unwrap_or_default(),
        folder: args.folder.unwrap_or_default(),
        keep_days: args.keep_days,
        cluster_key: key.map(|key| key.cluster_key().to_text()),
        cluster_schedule: args.cluster_schedule,
        ..args.bucket.into_spec()?
    };
    client.post(PATH, &spec).await?;
    Ok(print_line(&spec.name)?)
}

async fn ls(args: &ListTargetsArgs, client: &ApiClient) -> anyhow::Result<()> {
    let targets: Vec<BackupTargetSpec> = client.get(PATH).await?;
    let row = |target: &BackupTargetSpec| {
        let location = if target.url.is_empty() {
            format!("{}:{}", target.node, target.folder)
        } else {
            target.url.clone()
        };
        let backup = human::ago(&target.last_cluster_backup_at, SystemClock.now());
        json!({ "Name": target.name, "Location": location, "ClusterBackup": backup, "PublicKey": target.public_key })
    };
    let rows: Vec<Value> = targets.iter().map(row).collect();
    Ok(print(&LISTING.show(&args.list, args.quiet, &rows)?)?)
}
