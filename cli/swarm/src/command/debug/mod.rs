//! `swarm debug bundle`: creates an archive with diagnostics.
//!
//! - `hidden`: removes private values from the API's responses. `tar`: writes the archive.

mod hidden;
mod tar;

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use anyhow::Context;
use bytes::Bytes;
use model::engine_api::system::DebugInfo;
use model::error_chain::Report;
use model::time::Clock;
use serde_json::Value;
use system::clock::SystemClock;

use crate::client::{ApiClient, ClientError};
use crate::output::print;

#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    Bundle(Args),
}

/// Create a diagnostics archive
///
/// The archive contains the versions, nodes, services, tasks, Raft and gossip state, mesh connections and metrics, the
/// end of the daemon's log, and crash reports. It includes names and addresses. It does not include secrets, keys and
/// tokens, or the values of services' environment variables, arguments, labels and driver options.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm debug bundle
  swarm debug bundle --output /tmp/n1.tar && tar -xOf /tmp/n1.tar log.txt")]
pub struct Args {
    /// File to write the archive to; an existing file is replaced [default: ./swarm-debug-TIME.tar]
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

/// Files of the archive that contain a response of the API: the name of the file, the path of the request, and `true`
/// if the response can contain private values of users, which are removed.
const API_FILES: [(&str, &str, bool); 9] = [
    ("version.json", "/version", false),
    ("info.json", "/info", true),
    ("nodes.json", "/nodes", false),
    ("services.json", "/services", true),
    ("tasks.json", "/tasks", true),
    ("raft.json", "/swarm/x/raft", false),
    ("gossip.json", "/swarm/x/gossip", false),
    ("mesh.json", "/swarm/x/mesh", false),
    ("metrics.txt", "/swarm/x/metrics", false),
];

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    let Command::Bundle(args) = command;
    let time = SystemClock.now();
    // Stop here if no daemon responds. Otherwise, all requests would fail, and the archive would be empty.
    client.ping().await?;
    let mut files: Vec<(String, Bytes)> = Vec::new();
    let mut missing = Vec::new();
    for (name, path, is_private) in API_FILES {
        match download(client, path, is_private).await {
            Ok(bytes) => files.push((name.into(), bytes)),
            Err(error) => missing.push(format!("{name}: {}\n", Report(&error))),
        }
    }
    match client.get::<DebugInfo>("/swarm/x/debug").await {
        Ok(debug) => {
            files.push(("build.txt".into(), format!("{} {}\n", debug.version, debug.build).into()));
            files.push(("log.txt".into(), (debug.log.join("\n") + "\n").into()));
            // Replace slashes, although the daemon sends names without slashes: another server at this address could
            // otherwise place files outside of `crashes` when a user extracts the archive.
            let name = |name: &str| format!("crashes/{}", name.replace('/', "_"));
            files.extend(debug.crashes.into_iter().map(|file| (name(&file.name), file.text.into())));
        }
        Err(error) => missing.push(format!("log.txt, crashes: {}\n", Report(&error))),
    }
    if !missing.is_empty() {
        files.push(("missing.txt".into(), missing.concat().into()));
    }
    let path = args.output.unwrap_or_else(|| {
        let seconds = time.to_rfc3339().chars().take(19).collect::<String>();
        format!("swarm-debug-{}.tar", seconds.replace(':', "-")).into()
    });
    let archive = tar::archive(time, &files)?;
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let written = options.open(&path).and_then(|mut file| file.write_all(&archive));
    written.with_context(|| format!("cannot write {}", path.display()))?;
    let unanswered = match missing.len() {
        0 => String::new(),
        count => format!("{count} parts could not be collected. See missing.txt in the archive.\n"),
    };
    print(&format!(
        "Wrote {} ({} files, {} bytes).\n{unanswered}The archive contains names and addresses. Check it before you share it.\n",
        path.display(),
        files.len(),
        archive.len()
    ))?;
    Ok(())
}

async fn download(client: &ApiClient, path: &str, is_private: bool) -> Result<Bytes, ClientError> {
    if !is_private {
        return client.get_bytes(path).await;
    }
    let mut document: Value = client.get(path).await?;
    hidden::hide(&mut document);
    Ok(format!("{document:#}\n").into())
}
