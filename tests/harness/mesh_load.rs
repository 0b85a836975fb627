//! Clients in a separate process, which send requests to published ports during a test.

use std::io::Read;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use serde::Deserialize;

/// Results of all clients, as printed by `mesh-peer`.
#[derive(Debug, Deserialize)]
pub struct MeshLoadResults {
    pub requests: u64,
    pub stale: u64,
    pub failed: u64,
    pub failures: Vec<String>,
    /// Number of responses by task and version.
    pub answers: std::collections::BTreeMap<String, u64>,
    pub longest_ms: u64,
}

/// Running process with clients. Dropping it kills the process.
pub struct MeshLoad(Child);

impl MeshLoad {
    /// Starts clients that send requests to these addresses in turn. The caller decides on which host `command` runs
    /// `mesh-peer`.
    pub fn start(
        mut command: Command,
        (one_shots, keep_alives): (u32, u32),
        addresses: &[SocketAddr],
    ) -> Self {
        command.args(["load", &one_shots.to_string(), &keep_alives.to_string()]);
        command.args(addresses.iter().map(SocketAddr::to_string));
        Self::spawn(command)
    }

    /// Starts a client that sends `times` requests, each on a new connection, and then exits.
    pub fn ask(mut command: Command, times: u32, address: SocketAddr) -> Self {
        command.args(["ask", &times.to_string(), &address.to_string()]);
        Self::spawn(command)
    }

    fn spawn(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(command.spawn().expect("`mesh-peer` starts"))
    }

    /// Waits until all requests in progress are complete, and returns the results.
    pub async fn finish(mut self) -> anyhow::Result<MeshLoadResults> {
        drop(self.0.stdin.take());
        let mut output = self.0.stdout.take().context("standard output is not piped")?;
        let reading = tokio::task::spawn_blocking(move || {
            let mut text = String::new();
            output.read_to_string(&mut text).map(|_| text)
        });
        let text = reading.await??;
        let results: MeshLoadResults = serde_json::from_str(&text)
            .with_context(|| format!("invalid output of the clients: {text:?}"))?;
        eprintln!(
            "{} requests, {} failed, {} on stale connections, {} tasks, longest {} ms",
            results.requests,
            results.failed,
            results.stale,
            results.answers.len(),
            results.longest_ms
        );
        Ok(results)
    }
}

impl Drop for MeshLoad {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl MeshLoadResults {
    pub fn expect_no_failure(&self) {
        assert_eq!(self.failed, 0, "{:#?}", self.failures);
        assert!(self.requests > 5, "only {} requests", self.requests);
    }
}
