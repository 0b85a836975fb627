//! Copies to a task: creates an archive, or reads it from standard input, and sends it to the task's node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use tokio::sync::{mpsc, oneshot};

use super::pack::pack;
use super::pieces::{PIECES_WAITING_MAX, PieceWriter};
use super::place::{CopyPlace, CopySource, ExistingTarget, is_content, path_in_container, place};
use super::progress::CopyProgress;
use super::{Args, ContainerPathStatus, archive_request, explain, link_target};
use crate::client::ApiClient;
use crate::command::exec::target;
use crate::exit::{CommandFailure, ExitReason};

pub async fn run(args: &Args, client: &ApiClient, task: &str, path: &str) -> anyhow::Result<ExitCode> {
    let source = match args.source.as_str() {
        "-" => None,
        source => Some(local_source(Path::new(source), args.follow_link)?),
    };
    let container = target::find(client, task).await?;
    let (path, existing) = existing_target(client, &container, task, path_in_container(path)).await?;
    let placed = match &source {
        Some((_, source)) => place(source, Path::new(&path), existing)
            .map_err(|error| CommandFailure::new(ExitReason::Failed, format!("{task}: {error}")))?,
        None => CopyPlace { folder: path.into(), name: None },
    };

    let folder = placed.folder.to_string_lossy().into_owned();
    let mut request = archive_request(&container, &folder) + "&noOverwriteDirNonDir=true";
    if args.archive {
        request.push_str("&copyUIDGID=true");
    }
    let (sender, pieces) = mpsc::channel(PIECES_WAITING_MAX);
    let (failure, mut failed) = oneshot::channel();
    let mut writer = PieceWriter::new(sender, CopyProgress::new(args.quiet));
    tokio::task::spawn_blocking(move || {
        let packed = match source {
            Some((root, _)) => pack(&root, placed.name.as_deref(), &mut writer),
            None => send_archive(&mut writer),
        };
        // If the archive could not be created, report this error and abort the request. If the request has failed
        // first, its own error is the cause, and is reported below.
        if let Err(error) = packed
            && !writer.is_closed()
        {
            let _ = failure.send(error);
            writer.abort();
        }
    });
    let sent = client.put_pieces(&request, pieces).await;
    if let Ok(error) = failed.try_recv() {
        return Err(error);
    }
    sent.map_err(|error| explain(error, task, &folder))?;
    Ok(ExitCode::SUCCESS)
}

/// Sends an archive from standard input.
fn send_archive(writer: &mut PieceWriter) -> anyhow::Result<()> {
    io::copy(&mut io::stdin(), writer).context("cannot read the archive from standard input")?;
    Ok(io::Write::flush(writer)?)
}

/// Returns the path of a local file or directory, and the properties that `place` needs. With `follow_link`, a symbolic
/// link stands for its target.
fn local_source(path: &Path, follow_link: bool) -> anyhow::Result<(PathBuf, CopySource)> {
    let failed = || format!("cannot copy {}", path.display());
    let found = if follow_link { fs::metadata(path) } else { fs::symlink_metadata(path) };
    let found = found.with_context(failed)?;
    let complete = fs::canonicalize(path);
    let name = match path.file_name() {
        _ if is_content(path.as_os_str()) => None,
        Some(name) => Some(name.to_owned()),
        // A path such as `..` contains no name, so use the name of the directory to which the path leads. The root
        // directory has no name, so only its content is copied.
        None => complete.as_ref().ok().and_then(|path| path.file_name()).map(ToOwned::to_owned),
    };
    let root = if follow_link { complete.with_context(failed)? } else { path.to_owned() };
    Ok((root, CopySource { name, is_folder: found.is_dir() }))
}

/// Returns the path in the container to copy to, and what exists at this path. If `path` is a symbolic link, returns
/// the target of the link.
async fn existing_target(
    client: &ApiClient,
    container: &str,
    task: &str,
    mut path: String,
) -> anyhow::Result<(String, ExistingTarget)> {
    let mut status = ContainerPathStatus::request(client, container, task, &path).await?;
    if let Some(link) = status.as_ref().and_then(ContainerPathStatus::link) {
        path = link_target(&path, link);
        status = ContainerPathStatus::request(client, container, task, &path).await?;
    }
    let existing = match status {
        None => ExistingTarget::Missing,
        Some(status) if status.is_folder() => ExistingTarget::Folder,
        Some(_) => ExistingTarget::File,
    };
    Ok((path, existing))
}
