//! `swarm backup`: writes the cluster state to an encrypted file. `swarm backup inspect`: displays and verifies a
//! backup.

use std::fs::{self, File, OpenOptions};
use std::io::{BufReader, IsTerminal, Read, Write};
use std::num::NonZeroU32;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use model::limits::BACKUP_ROUNDS;
use model::object::sensitive::Sensitive;
use model::random::{Random, SystemRandom};
use serde_json::json;
use system::backup::{BackupHeader, BackupKey, BackupMeta, EncryptedBackup, KeySource};

use crate::client::ApiClient;
use crate::client::transfer::source;
use crate::output::inspect::{self, InspectFormat};
use crate::output::{note, print};
use crate::prompt;

/// Back up the cluster state
///
/// The backup is an encrypted, consistent snapshot, and includes the root CA key, join tokens, secrets and the
/// project files of stacks. The cluster remains available in the meantime. By default, a new key is generated for the
/// backup and displayed once. Use `swarm restore` to create a cluster from the backup.
#[derive(Clone, Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "\
Examples:
  swarm backup /backup/swarm-2026-11-20
  swarm backup --key-file backup.key /backup/swarm-nightly
  swarm backup --passphrase-file passphrase - | ssh vault 'cat > swarm.backup'
  swarm backup inspect /backup/swarm-2026-11-20"
)]
pub struct Args {
    #[command(subcommand)]
    pub command: Option<Command>,

    /// File to write the backup to, or - for STDOUT (an existing file is replaced when the backup is complete)
    #[arg(value_name = "FILE", required = true)]
    pub file: Option<PathBuf>,

    #[command(flatten)]
    pub key: BackupKeyFlags,
}

#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    Inspect(InspectBackupArgs),
}

/// Display and verify the contents of a backup
#[derive(Clone, Debug, clap::Args)]
pub struct InspectBackupArgs {
    /// Backup file, or - for STDIN
    #[arg(value_name = "FILE")]
    pub file: PathBuf,

    #[command(flatten)]
    pub key: BackupKeyFlags,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,
}

/// Options that select the key of a backup.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct BackupKeyFlags {
    /// File with a key that `swarm backup` has generated, or with the key of a backup target
    #[arg(long, value_name = "FILE", conflicts_with = "passphrase_file")]
    pub key_file: Option<PathBuf>,

    /// File with a passphrase in the first line
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
}

impl BackupKeyFlags {
    /// Returns the key of an existing backup. Reads it from the file that the options specify. Without these options,
    /// asks the user for the key or passphrase, or returns an error if `stdin_is_free` is `false`: standard input then
    /// contains the backup itself.
    pub fn read_key(&self, header: &BackupHeader, stdin_is_free: bool) -> anyhow::Result<BackupKey> {
        let is_passphrase = matches!(header.source, KeySource::Passphrase { .. });
        let text = match (&self.key_file, &self.passphrase_file) {
            (Some(_), _) if is_passphrase => {
                anyhow::bail!("this backup is encrypted with a passphrase: use --passphrase-file")
            }
            (_, Some(_)) if !is_passphrase => {
                anyhow::bail!("this backup is encrypted with a key: use --key-file")
            }
            (Some(file), _) | (None, Some(file)) => first_line(file)?,
            (None, None) if !stdin_is_free => {
                anyhow::bail!("STDIN contains the backup, not the key: use --key-file or --passphrase-file")
            }
            (None, None) if is_passphrase => prompt::read_secret("Enter passphrase: ")?,
            (None, None) => prompt::read_secret("Enter backup key: ")?,
        };
        Ok(BackupKey::from_text(&text, header)?)
    }
}

fn first_line(file: &Path) -> anyhow::Result<Sensitive> {
    prompt::first_line(file).with_context(|| format!("cannot read {}", file.display()))
}

/// Encryption key of a new backup, and how the key was obtained.
struct BackupEncryption {
    key: BackupKey,
    source: KeySource,
    /// `true` if the key was generated for this backup, so that it must be displayed to the user.
    is_new: bool,
}

impl BackupEncryption {
    fn from_flags(flags: &BackupKeyFlags) -> anyhow::Result<Self> {
        if let Some(file) = &flags.key_file {
            let key = BackupKey::parse(first_line(file)?.reveal())
                .with_context(|| format!("cannot read {}", file.display()))?;
            return Ok(Self { key, source: KeySource::Generated, is_new: false });
        }
        if let Some(file) = &flags.passphrase_file {
            let passphrase = first_line(file)?;
            anyhow::ensure!(!passphrase.reveal().is_empty(), "{} contains no passphrase", file.display());
            let mut salt = [0; 16];
            SystemRandom.fill(&mut salt);
            let rounds = NonZeroU32::new(BACKUP_ROUNDS).context("the number of rounds is zero")?;
            let key = BackupKey::from_passphrase(&passphrase, &salt, rounds);
            return Ok(Self { key, source: KeySource::Passphrase { salt, rounds }, is_new: false });
        }
        Ok(Self { key: BackupKey::generate(&mut SystemRandom), source: KeySource::Generated, is_new: true })
    }

    /// Returns the message with a newly generated backup key, which the user must store.
    fn key_message(&self) -> String {
        format!(
            "To restore the backup, provide the following key:\n\n    {}\n\nRemember to store it in a password manager. \
             The key is not stored anywhere else,\nand the backup cannot be restored without it.\n",
            self.key.to_text().reveal()
        )
    }
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    if let Some(Command::Inspect(args)) = args.command {
        return inspect_file(&args);
    }
    let file = args.file.context("no file given for the backup")?;
    let to_stdout = file.as_os_str() == "-";
    anyhow::ensure!(
        !to_stdout || !std::io::stdout().is_terminal(),
        "cannot write the backup to a terminal: pass a file, or redirect STDOUT"
    );
    let sealing = BackupEncryption::from_flags(&args.key)?;
    if to_stdout {
        let incomplete = download_backup(client, &sealing, &mut std::io::stdout().lock()).await?;
        if sealing.is_new {
            note(sealing.key_message().trim_end());
        }
        return check_complete(&incomplete);
    }
    let unfinished = UnfinishedBackup::create(&file)?;
    let incomplete = download_backup(client, &sealing, &mut &unfinished.file).await?;
    let (meta, bytes) = unfinished.verify(&sealing.key)?;
    unfinished.finish(&file)?;
    print(&format!(
        "Backed up cluster {} at version {} to {} ({bytes} bytes).\n",
        meta.cluster,
        meta.version,
        file.display()
    ))?;
    if sealing.is_new {
        print(&format!("\n{}", sealing.key_message()))?;
    }
    check_complete(&incomplete)
}

fn check_complete(configs: &str) -> anyhow::Result<()> {
    anyhow::ensure!(
        configs.is_empty(),
        "the backup can be restored, but lacks large project files of these configs: {configs}. The manager has not \
         received them from the other managers. Repeat the backup later, or deploy the stacks again if the files are lost"
    );
    Ok(())
}

/// Returns the names of the configs whose large project files the backup lacks.
async fn download_backup(
    client: &ApiClient,
    sealing: &BackupEncryption,
    out: &mut impl Write,
) -> anyhow::Result<String> {
    let key = sealing.key.to_base64();
    let (salt, rounds);
    let mut headers = vec![("Swarm-Backup-Key", key.reveal())];
    if let KeySource::Passphrase { salt: bytes, rounds: number } = sealing.source {
        salt = BASE64.encode(bytes);
        rounds = number.to_string();
        headers.push(("Swarm-Backup-Salt", &salt));
        headers.push(("Swarm-Backup-Rounds", &rounds));
    }
    let mut stream = client.download("/swarm/x/backup", &headers).await?;
    while let Some(piece) = stream.chunk().await? {
        out.write_all(&piece).context("cannot write the backup")?;
    }
    out.flush().context("cannot write the backup")?;
    Ok(stream.header("Swarm-Backup-Incomplete").to_owned())
}

/// An incomplete backup, in a file with a temporary name. `finish` gives the file its final name. Dropping the value
/// before that deletes the file.
struct UnfinishedBackup {
    path: PathBuf,
    file: File,
}

impl UnfinishedBackup {
    fn create(file: &Path) -> anyhow::Result<Self> {
        let mut name = file.as_os_str().to_owned();
        name.push(format!(".unfinished-{}", std::process::id()));
        let path = PathBuf::from(name);
        let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let file = created.with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self { path, file })
    }

    /// Reads and decrypts the complete backup again, to make sure that it can be restored. Returns its metadata and the
    /// size of the file in bytes.
    fn verify(&self, key: &BackupKey) -> anyhow::Result<(BackupMeta, u64)> {
        let read = || -> anyhow::Result<(BackupMeta, u64)> {
            let input = BufReader::new(File::open(&self.path)?);
            let reader = EncryptedBackup::read(input)?.open(key)?;
            let meta = reader.meta().clone();
            reader.check()?;
            Ok((meta, self.file.metadata()?.len()))
        };
        read().context("cannot verify the new backup")
    }

    fn finish(&self, file: &Path) -> anyhow::Result<()> {
        let folder = match file.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => folder,
            _ => Path::new("."),
        };
        self.file
            .sync_all()
            .and_then(|()| fs::rename(&self.path, file))
            .and_then(|()| File::open(folder)?.sync_all())
            .with_context(|| format!("cannot rename the new backup to {}", file.display()))
    }
}

impl Drop for UnfinishedBackup {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path); // does nothing if `finish` has renamed the file
    }
}

/// Reads the header of a backup. Also returns a reader for the complete backup including its header, because standard
/// input cannot be read again.
pub fn read_header(file: &Path) -> anyhow::Result<(BackupHeader, Box<dyn Read + Send + Sync>)> {
    let named = || format!("cannot read {}", file.display());
    let mut input = source(file).with_context(named)?;
    let mut start = Vec::new();
    input.by_ref().take(BackupHeader::BYTES as u64).read_to_end(&mut start).with_context(named)?;
    let header = *EncryptedBackup::read(&start[..]).with_context(named)?.header();
    Ok((header, Box::new(std::io::Cursor::new(start).chain(input))))
}

fn inspect_file(args: &InspectBackupArgs) -> anyhow::Result<()> {
    let (header, input) = read_header(&args.file)?;
    let key = args.key.read_key(&header, args.file.as_os_str() != "-")?;
    let named = || format!("cannot read {}", args.file.display());
    let reader =
        EncryptedBackup::read(BufReader::new(input)).with_context(named)?.open(&key).with_context(named)?;
    let meta = reader.meta().clone();
    let bytes = reader.check().with_context(named)?;
    let sealed_with = match header.source {
        KeySource::Generated => "key",
        KeySource::Passphrase { .. } => "passphrase",
    };
    if let Some(format) = &args.format {
        let value = json!({
            "ClusterID": meta.cluster.to_string(), "Version": meta.version.0, "TakenAt": meta.taken_at.to_string(),
            "NodeID": meta.node.to_string(), "SwarmVersion": meta.program, "SealedWith": sealed_with,
            "StateBytes": bytes, "Nodes": meta.counts.nodes, "Services": meta.counts.services,
            "Tasks": meta.counts.tasks, "Secrets": meta.counts.secrets, "Configs": meta.counts.configs,
        });
        print(&inspect::show(format, &value)?)?;
        return Ok(());
    }
    let counts = meta.counts;
    print(&format!(
        "Cluster:   {}\nVersion:   {}\nTaken:     {}\nTaken by:  {} (swarm {})\nEncrypted: with a {sealed_with}\n\
         State:     {bytes} bytes, verified\nNodes:     {}\nServices:  {}\nTasks:     {}\nSecrets:   {}\nConfigs:   {}\n",
        meta.cluster,
        meta.version,
        meta.taken_at,
        meta.node,
        meta.program,
        counts.nodes,
        counts.services,
        counts.tasks,
        counts.secrets,
        counts.configs,
    ))?;
    Ok(())
}
