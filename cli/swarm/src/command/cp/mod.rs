//! `swarm cp`: copies files and directories between this machine and a task on any node.
//!
//! - `place`: decides where a copy is created, by the rules of `docker cp`.
//! - `download`: copies from a task. `extract`: writes the received archive to the disk.
//! - `upload`: copies to a task. `pack`: reads the files and creates the archive.
//! - `pieces`: passes data between the connection and the thread that uses the disk. `progress`: shows the progress.
//!
//! Data is transferred in small pieces, so that a copy of any size needs the same memory.

mod download;
mod extract;
mod pack;
mod pieces;
mod place;
mod progress;
mod upload;

use std::path::Path;
use std::process::ExitCode;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::engine_api::ApiErrorKind;
use model::error_chain::Report;
use serde::Deserialize;

use self::place::path_in_container;
use super::exec::target;
use crate::client::{ApiClient, ClientError, escape};
use crate::exit::{CommandFailure, ExitReason};

/// Response header of the API that describes the copied path, as a JSON document in base64.
const PATH_STATUS_HEADER: &str = "X-Docker-Container-Path-Stat";
/// Bit in `ContainerPathStatus::mode` that marks a directory, as defined by Go's package `os`.
const MODE_FOLDER: u32 = 1 << 31;
/// Bit in `ContainerPathStatus::mode` that marks a symbolic link.
const MODE_SYMLINK: u32 = 1 << 27;

/// Copy files/folders between a task and the local filesystem
///
/// The task can run on any node. For a service, one of its healthy tasks is selected, and the name of this task is
/// printed to standard error. Use - as the source to read a tar archive from standard input, and as the target to write
/// a tar archive to standard output.
///
/// The rules are the same as in `docker cp`: an existing directory receives the copy under its own name, a missing
/// target is the new name of the copy, and `DIR/.` copies only the content of a directory.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "swarm cp [OPTIONS] TASK:PATH PATH|-\n       swarm cp [OPTIONS] PATH|- TASK:PATH")]
#[command(after_help = "\
Examples:
  swarm cp web.1:/var/log/nginx .                 # creates ./nginx
  swarm cp site/. web.1:/usr/share/nginx/html     # copies the content of site
  swarm cp db:/backup.sql - | tar -xO             # selects a healthy task of the service db

Local paths that contain a colon must start with ./ or /.")]
pub struct Args {
    /// Path to copy: TASK:PATH, a local path, or - for a tar archive
    #[arg(value_name = "SOURCE")]
    pub source: String,

    /// Path to copy to: a local path, TASK:PATH, or - for a tar archive
    #[arg(value_name = "TARGET")]
    pub target: String,

    /// Archive mode (copy all uid/gid information)
    #[arg(short, long)]
    pub archive: bool,

    /// Always follow symbol link in SOURCE
    #[arg(short = 'L', long)]
    pub follow_link: bool,

    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<ExitCode> {
    match (task_path(&args.source), task_path(&args.target)) {
        (Some((task, "")), _) | (_, Some((task, ""))) => {
            Err(CommandFailure::usage(format!("no path given after {task}:")).into())
        }
        (Some((task, path)), None) => download::run(&args, client, task, path).await,
        (None, Some((task, path))) => upload::run(&args, client, task, path).await,
        (Some(_), Some(_)) => {
            let text = "cannot copy from one task to another. Copy to a local path first";
            Err(CommandFailure::usage(text).into())
        }
        (None, None) => {
            let text = "either SOURCE or TARGET must be a path in a task, such as web.1:/etc/hosts";
            Err(CommandFailure::usage(text).into())
        }
    }
}

/// Splits `TASK:PATH`. Returns `None` for a local path: a path without a colon, or one that starts with `/` or `.`.
fn task_path(text: &str) -> Option<(&str, &str)> {
    let (task, path) = text.split_once(':')?;
    (!task.is_empty() && !text.starts_with(['/', '.'])).then_some((task, path))
}

/// Type of a path in a container, and the target if it is a symbolic link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerPathStatus {
    mode: u32,
    link_target: String,
}

impl ContainerPathStatus {
    fn parse(header: &str) -> Result<Self, CommandFailure> {
        let invalid = |reason: String| {
            let text = format!("the header {PATH_STATUS_HEADER} of the response is invalid: {reason}");
            CommandFailure::new(ExitReason::Failed, text)
        };
        let document = STANDARD.decode(header).map_err(|error| invalid(error.to_string()))?;
        serde_json::from_slice(&document).map_err(|error| invalid(Report(&error).to_string()))
    }

    fn is_folder(&self) -> bool {
        self.mode & MODE_FOLDER != 0
    }

    /// Returns the target of a symbolic link, or `None` if the path is not a symbolic link.
    fn link(&self) -> Option<&str> {
        (self.mode & MODE_SYMLINK != 0).then_some(self.link_target.as_str())
    }

    /// Requests the type of a path in a task. Returns `None` if the path does not exist.
    async fn request(
        client: &ApiClient,
        container: &str,
        task: &str,
        path: &str,
    ) -> anyhow::Result<Option<Self>> {
        let request = archive_request(container, path);
        let header = match client.head(&request, PATH_STATUS_HEADER).await {
            Ok(header) => header,
            // The response to a HEAD request contains no error message, so send a GET request to find out why the first
            // request failed.
            Err(ClientError::ErrorResponse { .. }) => match client.download(&request, &[]).await {
                Ok(response) => response.header(PATH_STATUS_HEADER).to_owned(),
                Err(error) if is_missing_path(&error) => return Ok(None),
                Err(error) => return Err(explain(error, task, path)),
            },
            Err(error) => return Err(error.into()),
        };
        Ok(Some(Self::parse(&header)?))
    }
}

/// Returns the API path for the archive of a path in a container.
fn archive_request(container: &str, path: &str) -> String {
    format!("/containers/{}/archive?path={}", escape(container), escape(path))
}

/// Returns the absolute path to which a symbolic link at `path` refers. `link` is the content of the link, and can be
/// relative.
fn link_target(path: &str, link: &str) -> String {
    let folder = Path::new(path).parent().unwrap_or(Path::new("/"));
    path_in_container(&folder.join(link).to_string_lossy())
}

fn is_missing_path(error: &ClientError) -> bool {
    matches!(error, ClientError::ErrorResponse { kind: ApiErrorKind::NoSuchFile, .. })
}

/// Converts an error from the daemon or the Docker Engine into a message that also says what users can do next.
fn explain(error: ClientError, task: &str, path: &str) -> anyhow::Error {
    if !is_missing_path(&error) {
        return target::explain(error, task);
    }
    let text = format!("{task} has no file or directory {path}. `swarm exec {task} ls` lists the files");
    CommandFailure::new(ExitReason::NotFound, text).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_separates_the_task_from_its_path() {
        #[rustfmt::skip]
        let cases = [
            ("web.1:/etc/hosts", Some(("web.1", "/etc/hosts"))), ("web:a:b", Some(("web", "a:b"))), ("web:", Some(("web", ""))),
            ("-", None), ("a", None), ("./a:b", None), ("/a:b", None), (":/a", None), ("", None),
        ];
        for (text, expected) in cases {
            assert_eq!(task_path(text), expected, "{text}");
        }
    }

    #[test]
    fn path_status_is_parsed() {
        let parse = |json: &str| ContainerPathStatus::parse(&STANDARD.encode(json));
        let folder = parse(r#"{"name":"a","size":4096,"mode":2147484141,"linkTarget":""}"#).expect("valid");
        assert_eq!((folder.is_folder(), folder.link()), (true, None));
        let link = parse(r#"{"name":"a","mode":134218239,"linkTarget":"/b"}"#).expect("valid");
        assert_eq!((link.is_folder(), link.link()), (false, Some("/b")));
        for invalid in ["", "[", r#"{"mode":-1}"#] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
