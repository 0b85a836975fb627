//! Copies from a task: requests the archive of a path, and writes it to the disk or to standard output.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use bytes::Bytes;
use tokio::sync::mpsc;

use super::extract::extract;
use super::pieces::{PIECES_WAITING_MAX, PieceReader};
use super::place::{CopyPlace, CopySource, ExistingTarget, is_content, path_in_container, place};
use super::progress::CopyProgress;
use super::{Args, ContainerPathStatus, PATH_STATUS_HEADER, archive_request, explain, link_target};
use crate::client::ApiClient;
use crate::client::stream::ResponseStream;
use crate::command::exec::streams::write_output;
use crate::command::exec::target;
use crate::command::exec::terminal::TerminationSignals;
use crate::command::service::frames::LogOutput;
use crate::exit::{CommandFailure, ExitReason};
use crate::output::is_closed_pipe;

pub async fn run(args: &Args, client: &ApiClient, task: &str, path: &str) -> anyhow::Result<ExitCode> {
    let container = target::find(client, task).await?;
    let mut path = path_in_container(path);
    // Determine the name before the link is resolved: with `--follow-link`, the copy of the link's target gets the name
    // of the link.
    let name = Path::new(&path).file_name().filter(|_| !is_content(path.as_ref())).map(OsString::from);
    if args.follow_link
        && let Some(status) = ContainerPathStatus::request(client, &container, task, &path).await?
        && let Some(link) = status.link()
    {
        path = link_target(&path, link);
    }
    let stream = client.download(&archive_request(&container, &path), &[]).await;
    let stream = stream.map_err(|error| explain(error, task, &path))?;
    let progress = CopyProgress::new(args.quiet);
    if args.target == "-" {
        return match print(stream, progress).await {
            // Not a failure: the program that reads the archive has closed the pipe, for example `head` in `tar -t |
            // head -1`.
            Err(error) if is_closed_pipe(&error) => Ok(ExitCode::SUCCESS),
            result => result.map(|()| ExitCode::SUCCESS),
        };
    }

    let status = ContainerPathStatus::parse(stream.header(PATH_STATUS_HEADER))?;
    let source = CopySource { is_folder: status.is_folder(), name };
    let place = local_place(&source, Path::new(&args.target))?;
    // From here on, handle Ctrl-C, so that the program removes the incomplete file before it exits.
    let mut signals = TerminationSignals::register()?;
    let keep_owner = args.archive;
    let (sender, pieces) = mpsc::channel(PIECES_WAITING_MAX);
    let writing = tokio::task::spawn_blocking(move || extract(PieceReader::new(pieces), &place, keep_owner));
    let received = tokio::select! {
        received = receive(stream, &sender, progress) => received.map(|()| None),
        code = signals.next() => Ok(Some(ExitCode::from(code))),
    };
    if !matches!(received, Ok(None)) {
        // Send an error to the thread that writes the files, so that this thread stops and removes the incomplete file.
        let _ = sender.send(Err(io::Error::other("the copy was interrupted"))).await;
    }
    drop(sender);
    let written = writing.await?;
    match received? {
        Some(interrupted) => Ok(interrupted),
        None => written.map(|()| ExitCode::SUCCESS),
    }
}

/// Passes the archive from the daemon to the thread that writes the files. Stops at the end of the archive, or when the
/// writing thread has stopped.
async fn receive(
    mut stream: ResponseStream,
    sender: &mpsc::Sender<io::Result<Bytes>>,
    mut progress: CopyProgress,
) -> anyhow::Result<()> {
    while let Some(piece) = stream.chunk().await? {
        progress.add(piece.len());
        if sender.send(Ok(piece)).await.is_err() {
            break;
        }
    }
    Ok(())
}

async fn print(mut stream: ResponseStream, mut progress: CopyProgress) -> anyhow::Result<()> {
    while let Some(piece) = stream.chunk().await? {
        progress.add(piece.len());
        write_output(LogOutput::Stdout, piece.to_vec()).await?;
    }
    Ok(())
}

fn local_place(source: &CopySource, target: &Path) -> anyhow::Result<CopyPlace> {
    let shown = target.display();
    let failed = |text: String| CommandFailure::new(ExitReason::Failed, text);
    let existing = match fs::metadata(target) {
        Ok(found) if found.is_dir() => ExistingTarget::Folder,
        Ok(found) if found.is_file() => ExistingTarget::File,
        Ok(_) => return Err(failed(format!("{shown} is neither a directory nor a regular file")).into()),
        Err(error) if error.kind() == ErrorKind::NotFound => ExistingTarget::Missing,
        Err(error) => return Err(error).with_context(|| format!("cannot write to {shown}")),
    };
    let mut placed = place(source, target, existing)?;
    if existing == ExistingTarget::File {
        // If the target is a link to a file, write the new content to this file and keep the link.
        let file = fs::canonicalize(target).with_context(|| format!("cannot write to {shown}"))?;
        placed = place(source, &file, existing)?;
    }
    placed.folder = fs::canonicalize(&placed.folder).with_context(|| {
        format!("cannot write to {shown}: the directory {} is not accessible", placed.folder.display())
    })?;
    Ok(placed)
}
