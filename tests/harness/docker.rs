//! Docker's own clients, connected to a node's socket: the `docker` command and an SDK.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;

use crate::{require, run};

/// Runs the `docker` command against one socket, without the Docker settings of the user who runs the tests.
#[derive(Clone, Debug)]
pub struct DockerCommand {
    socket: PathBuf,
    settings: PathBuf,
}

#[derive(Clone, Debug)]
pub struct ProgramOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl DockerCommand {
    /// Returns a `docker` command for this socket.
    pub fn at(socket: &Path) -> DockerCommand {
        require::programs(&["docker"]);
        DockerCommand { socket: socket.into(), settings: run::folder() }
    }

    /// Returns the same `docker` command for another socket.
    pub fn with_socket(&self, socket: &Path) -> DockerCommand {
        DockerCommand { socket: socket.into(), settings: self.settings.clone() }
    }

    /// Prepares `docker` with these arguments, for tests that need more control than `run` offers.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("docker");
        command.arg("-H").arg(format!("unix://{}", self.socket.display())).args(arguments);
        for name in
            ["DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_API_VERSION", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"]
        {
            command.env_remove(name);
        }
        command.env("DOCKER_CONFIG", &self.settings).stdin(Stdio::null());
        command
    }

    pub async fn run(&self, arguments: &[&str]) -> anyhow::Result<ProgramOutput> {
        let mut command = tokio::process::Command::from(self.command(arguments));
        let output = tokio::time::timeout(Duration::from_secs(60), command.kill_on_drop(true).output())
            .await
            .with_context(|| format!("docker {arguments:?} did not exit in time"))??;
        Ok(ProgramOutput {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).trim_end().into(),
            stderr: String::from_utf8_lossy(&output.stderr).trim_end().into(),
        })
    }

    /// Runs `docker` and returns its standard output. A non-zero exit code is an error that contains the output.
    pub async fn run_successfully(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.run(arguments).await?;
        anyhow::ensure!(output.code == Some(0), "docker {arguments:?}: {output:?}");
        Ok(output.stdout)
    }
}

/// Connects a Docker SDK client to a node's socket, and negotiates the API version.
pub async fn sdk(socket: &Path) -> anyhow::Result<bollard::Docker> {
    let socket = socket.to_str().context("the socket path is not UTF-8")?;
    let docker = bollard::Docker::connect_with_unix(socket, 60, bollard::API_DEFAULT_VERSION)?;
    Ok(docker.negotiate_version().await?)
}
