//! Runs `swarm dashboard`, which serves the pages of the dashboard to browsers on this machine.

use std::path::Path;
use std::process::Stdio;

use anyhow::Context;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::binary;
use crate::cluster::SOON;

/// Running dashboard. Dropping it ends the process.
pub struct DashboardProcess {
    process: Child,
    address: String,
}

impl DashboardProcess {
    /// Starts the dashboard of a daemon, and waits until it accepts connections.
    pub async fn start(socket: &Path) -> anyhow::Result<Self> {
        let mut command = Command::new(binary::swarm());
        command.arg("--host").arg(format!("unix://{}", socket.display()));
        Self::run(command).await
    }

    /// Starts the dashboard with this command, which selects the cluster.
    pub async fn run(mut command: Command) -> anyhow::Result<Self> {
        let mut process = command
            .args(["dashboard", "--no-open"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdout = process.stdout.take().context("the process has an output")?;
        let mut lines = BufReader::new(stdout).lines();
        let line = tokio::time::timeout(SOON, lines.next_line()).await.context("no address in time")??;
        let line = line.context("the dashboard has exited")?;
        let address = line.split(' ').find(|word| word.starts_with("http://")).context(line.clone())?;
        Ok(Self { process, address: address.into() })
    }

    /// Returns the address of a page. `path` is empty for the overview.
    pub fn page(&self, path: &str) -> String {
        format!("{}{path}", self.address)
    }

    /// Returns the text of a page without a browser: its HTML without tags.
    pub async fn text(&self, path: &str) -> anyhow::Result<String> {
        let page = self.page(path);
        let (host, path) = page.trim_start_matches("http://").split_once('/').context("no path")?;
        let mut stream = TcpStream::connect(host).await?;
        stream.write_all(format!("GET /{path} HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes()).await?;
        let mut html = String::new();
        tokio::time::timeout(SOON, stream.read_to_string(&mut html)).await??;
        let text: String = html.split('<').filter_map(|part| Some(part.split_once('>')?.1)).collect();
        Ok(text.replace("&#34;", "\"").replace("&#39;", "'"))
    }

    pub fn process_id(&self) -> Option<u32> {
        self.process.id()
    }

    pub async fn kill(&mut self) -> anyhow::Result<()> {
        Ok(self.process.kill().await?)
    }
}
