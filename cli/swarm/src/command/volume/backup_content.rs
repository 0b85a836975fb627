//! `swarm volume backups --verify` and `--extract`: downloads a backup, and decrypts it on this machine.
//!
//! The content of a backup is not trusted, so this module creates no files.

use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use bytes::{Buf, Bytes};
use model::object::backup_name::BackupName;
use model::wire::backups::BACKUP_CHUNK_BYTES;
use system::backup::age_key::{AGE_HEADER_BYTES_MAX, PrivateBackupKey};
use system::backup::tar_reader::TarReader;
use system::backup::tar_writer::{TarEntryKind, write_zeros};
use system::backup::volume_file;
use tokio::sync::mpsc;

use super::PATH;
use crate::client::{ApiClient, escape};
use crate::output::problem::printable;
use crate::output::{note, print_line};

pub enum ContentAction {
    Verify,
    Extract,
    ExtractFile(PathBuf),
}

/// The chunks of a download, for a thread that blocks.
struct DownloadReader {
    chunks: mpsc::Receiver<Bytes>,
    current: Bytes,
}

pub async fn read(
    client: &ApiClient,
    target: &str,
    name: BackupName,
    key: PrivateBackupKey,
    action: ContentAction,
) -> anyhow::Result<()> {
    let path = format!("{PATH}/backups/file?backup={}&target={}", escape(&name.to_string()), escape(target));
    let mut download = client.download(&path, &[]).await?;
    let (sender, chunks) = mpsc::channel(1);
    let file = DownloadReader { chunks, current: Bytes::new() };
    let reading = tokio::task::spawn_blocking(move || {
        carry_out(file, &name, &key, action).with_context(|| format!("cannot read {name}"))
    });
    while let Some(chunk) = download.chunk().await? {
        if sender.send(chunk).await.is_err() {
            break;
        }
    }
    drop(sender);
    reading.await?
}

fn carry_out(
    mut file: impl Read,
    name: &BackupName,
    key: &PrivateBackupKey,
    action: ContentAction,
) -> anyhow::Result<()> {
    let mut start = Vec::new();
    file.by_ref().take(AGE_HEADER_BYTES_MAX).read_to_end(&mut start)?;
    let mut content =
        volume_file::open(Read::chain(&start[..], file), &key.file_key(&start)?, &name.to_string())?;
    match action {
        ContentAction::Verify => verify(content, name.is_dump())?,
        ContentAction::Extract => drop(io::copy(&mut content, &mut io::stdout())?),
        ContentAction::ExtractFile(_) if name.is_dump() => bail!("a dump has no files: omit --file"),
        ContentAction::ExtractFile(path) => extract_file(content, &path, &mut io::stdout())?,
    }
    Ok(io::stdout().flush()?)
}

fn verify(mut content: impl Read, is_dump: bool) -> io::Result<()> {
    if is_dump {
        io::copy(&mut content, &mut io::sink())?;
    } else {
        let mut archive = TarReader::new(content);
        while let Some(entry) = archive.next_entry()? {
            print_line(&shown(&entry.path))?;
        }
    }
    note("The backup is complete and unchanged.");
    Ok(())
}

fn extract_file(content: impl Read, path: &Path, output: &mut dyn Write) -> anyhow::Result<()> {
    let mut archive = TarReader::new(content);
    let kind = loop {
        match archive.next_entry()? {
            Some(entry) if entry.path == path.as_os_str().as_bytes() => break entry.kind,
            Some(_) => {}
            None => bail!("the backup has no file {}: --verify lists its files", path.display()),
        }
    };
    if let TarEntryKind::HardLink(target) | TarEntryKind::SymbolicLink(target) = &kind {
        bail!("{} is a link to {}: extract that file instead", path.display(), shown(target));
    }
    let TarEntryKind::File { size, parts } = kind else {
        bail!("{} is not a regular file: omit --file, and pass the output to `tar x`", path.display());
    };
    let mut written = 0;
    for part in parts {
        write_zeros(output, part.start - written)?;
        for offset in part.clone().step_by(BACKUP_CHUNK_BYTES) {
            output.write_all(&archive.content((part.end - offset).min(BACKUP_CHUNK_BYTES as u64))?)?;
        }
        written = part.end;
    }
    Ok(write_zeros(output, size - written)?)
}

fn shown(path: &[u8]) -> String {
    printable(&String::from_utf8_lossy(path))
}

impl Read for DownloadReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.current = chunk;
        }
        (&mut self.current).reader().read(bytes)
    }
}
