//! Runs the programs that configure the kernel's network stack, such as `nft` and `ip`.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

/// Maximum time for one run of a program.
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(10);

/// Runs a program of the Debian package `package` with this input, and returns its output. The error text is shown to
/// users.
pub async fn run(command: &mut Command, package: &str, input: &str) -> Result<String, String> {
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
        Err(_) => return Err(format!("{name} timed out")),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(format!("{name} is not installed. Install the package {package}"));
        }
        Ok(Err(error)) => return Err(format!("{name}: {error}")),
        Ok(Ok(output)) => output,
    };
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let reason = stderr.lines().find(|line| !line.trim().is_empty()).unwrap_or("unknown error");
    Err(format!("{name}: {}", reason.trim()))
}
