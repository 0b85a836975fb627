//! Runs the programs that configure the kernel's network stack, such as `nft` and `ip`.

use std::ffi::OsStr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use model::object::node::{NodeProblem, NodeProblemKind};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

/// Maximum time for one run of a program.
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(10);

/// The programs that cluster networks need, with their Debian packages.
const NETWORK_PROGRAMS: [(&str, &str); 3] =
    [("nft", "nftables"), ("ip", "iproute2"), ("nsenter", "util-linux")];

/// Returns the problem if a program that cluster networks need is in none of the folders of `path`.
pub fn missing_network_programs(path: &OsStr) -> Option<NodeProblem> {
    let is_missing = |name: &str| !std::env::split_paths(path).any(|folder| folder.join(name).is_file());
    let packages: Vec<_> =
        NETWORK_PROGRAMS.iter().filter(|(name, _)| is_missing(name)).map(|(_, package)| *package).collect();
    let text = format!("this node cannot run tasks on cluster networks. Install {}", packages.join(" and "));
    (!packages.is_empty()).then_some(NodeProblem { kind: NodeProblemKind::NetworkPrograms, text })
}

/// Runs a program of the Debian package `package` with this input, and returns its output. The error text is shown to
/// users.
pub async fn run(command: &mut Command, package: &str, input: &str) -> anyhow::Result<String> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    let run = async {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        if let Some(mut pipe) = child.stdin.take() {
            pipe.write_all(input.as_bytes()).await?;
        }
        child.wait_with_output().await
    };
    let output = match timeout(PROGRAM_TIME_MAX, run).await {
        Err(_) => bail!("{name} timed out"),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => {
            bail!("{name} is not installed. Install the package {package}");
        }
        Ok(Err(error)) => return Err(error).context(name),
        Ok(Ok(output)) => output,
    };
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let reason = stderr.lines().find(|line| !line.trim().is_empty()).unwrap_or("unknown error");
    Err(anyhow!("{name}: {}", reason.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_problem_names_the_missing_packages() {
        let folder = tempfile::tempdir().unwrap();
        let problem = || missing_network_programs(folder.path().as_os_str()).map(|problem| problem.text);
        std::fs::write(folder.path().join("nsenter"), "").unwrap();
        assert!(problem().unwrap().ends_with("Install nftables and iproute2"));
        ["nft", "ip"].iter().for_each(|name| std::fs::write(folder.path().join(name), "").unwrap());
        assert_eq!(problem(), None);
    }
}
