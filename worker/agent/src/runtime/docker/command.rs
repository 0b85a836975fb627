//! Executes commands inside a container, such as readiness checks, pre-stop commands and backup commands.
//!
//! The engine offers neither a time limit for such commands nor a way to stop them. If a command takes too long, it is
//! killed by its process ID. This requires the necessary permissions, and the process must belong to the container.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bollard::container::LogOutput;
use bollard::exec::{StartExecOptions, StartExecResults};
use bollard::models::ExecConfig;
use futures_util::StreamExt;
use model::limits::{ENGINE_CALL_TIME_MAX, ENGINE_RETRY_MIN};
use model::wire::backups::TaskCommand;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::NamedVolumes;
use super::engine::{EngineCallError, EngineCallKind, EngineClient, NOT_FOUND};
use crate::runtime::{CommandResult, RunError};

/// Maximum size of the output that is kept of a command in a container. If the output is longer, only its end is kept.
const ENGINE_OUTPUT_BYTES_MAX: usize = 4 << 10;

pub async fn run(
    engine: &EngineClient,
    container: &str,
    command: &[String],
    limit: Duration,
) -> Result<CommandResult, RunError> {
    let config = ExecConfig {
        cmd: Some(command.to_vec()),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        ..ExecConfig::default()
    };
    let made = engine
        .call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
            client.create_exec(container, config).await
        })
        .await?;
    let carried_out = engine
        .call(EngineCallKind::Command, limit + ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
            let result = timeout(limit, carry_out(&client, &made.id)).await;
            if result.is_err() {
                end(&client, container, &made.id).await?;
            }
            result.ok().transpose()
        })
        .await?;
    carried_out
        .ok_or_else(|| RunError::Temporary(format!("the command did not exit within {limit:?}").into()))
}

async fn carry_out(client: &bollard::Docker, id: &str) -> Result<CommandResult, bollard::errors::Error> {
    let options = StartExecOptions::default();
    let mut end = Vec::new();
    // `input` is the sending half of the connection to the engine. Keep it open until the output of the command ends,
    // as `docker exec` does.
    if let StartExecResults::Attached { mut output, input } = client.start_exec(id, Some(options)).await? {
        while let Some(part) = output.next().await {
            keep_end(&mut end, &part?.into_bytes());
        }
        drop(input);
    }
    exited(client, id, &end).await
}

impl NamedVolumes {
    /// Runs a shell command in the container of a task, and adds the bytes of its standard input and output to `moved`. The
    /// result contains the end of its standard error. If `stop` completes first, kills the command and returns that value.
    pub async fn run_in_task<T>(
        &self,
        command: &TaskCommand,
        mut source: impl AsyncRead + Unpin,
        mut sink: impl AsyncWrite + Unpin,
        moved: &AtomicU64,
        stop: impl Future<Output = T>,
    ) -> Result<Result<CommandResult, T>, EngineCallError> {
        let missing =
            || EngineCallError::Refused { status: NOT_FOUND, message: "the task has no container".into() };
        let container = self.task_container(command.task).await?.ok_or_else(missing)?;
        let config = ExecConfig {
            // The first line is the ID of the process group, in which each command of the engine starts.
            cmd: Some(["sh", "-c", r#"echo $$; exec sh -c "$0""#, &command.line].map(String::from).into()),
            attach_stdin: Some(true),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..ExecConfig::default()
        };
        let start = async |client: bollard::Docker| {
            let id = client.create_exec(&container, config).await?.id;
            client
                .start_exec(&id, Some(StartExecOptions::default()))
                .await
                .map(|started| (client, id, started))
        };
        let (client, id, started) =
            self.engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, start).await?;
        let StartExecResults::Attached { mut output, mut input } = started else { return Err(missing()) };
        let mut errors = Vec::new();
        let mut first_line = Vec::new();
        // A command that stops reading has exited, and its exit code is the result.
        let feeding = async {
            let mut bytes = vec![0; 64 << 10];
            while let Ok(length @ 1..) = source.read(&mut bytes).await
                && input.write_all(&bytes[..length]).await.is_ok()
            {
                moved.fetch_add(length as u64, Relaxed);
            }
            let _ = input.shutdown().await;
            std::future::pending().await
        };
        let reading = async {
            while let Some(part) = output.next().await {
                match part? {
                    LogOutput::StdOut { mut message } => {
                        while !message.is_empty() && !first_line.ends_with(b"\n") {
                            keep_end(&mut first_line, &message.split_to(1));
                        }
                        moved.fetch_add(message.len() as u64, Relaxed);
                        sink.write_all(&message).await?;
                    }
                    other => keep_end(&mut errors, &other.into_bytes()),
                }
            }
            Ok::<_, bollard::errors::Error>(None)
        };
        let stopped = tokio::select! {
            read = reading => read,
            never = feeding => never,
            value = stop => Ok(Some(value)),
        };
        // Kill the command while its standard input is still open, so that it cannot mistake truncated input for
        // complete input.
        let kill = async {
            match String::from_utf8_lossy(&first_line).trim_end().parse::<u32>() {
                Ok(group @ 2..) => kill_group(&client, &container, group).await,
                Ok(_) | Err(_) => end(&client, &container, &id).await,
            }
        };
        let finish = async |_| match stopped {
            Ok(None) => exited(&client, &id, &errors).await.map(Ok),
            Ok(Some(value)) => kill.await.map(|()| Err(value)),
            Err(error) => kill.await.and(Err(error)),
        };
        self.engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, finish).await
    }
}

/// Kills a shell command with all programs that it has started. `group` is an ID inside the container.
async fn kill_group(
    client: &bollard::Docker,
    container: &str,
    group: u32,
) -> Result<(), bollard::errors::Error> {
    let cmd = Some(vec!["sh".into(), "-c".into(), format!("kill -9 -{group} || kill -9 {group}")]);
    let config =
        ExecConfig { cmd, attach_stdout: Some(true), attach_stderr: Some(true), ..ExecConfig::default() };
    carry_out(client, &client.create_exec(container, config).await?.id).await.map(drop)
}

/// Waits for the exit code of a command whose output has ended with `end`.
async fn exited(
    client: &bollard::Docker,
    id: &str,
    end: &[u8],
) -> Result<CommandResult, bollard::errors::Error> {
    loop {
        let found = client.inspect_exec(id).await?;
        if let (Some(false), Some(code)) = (found.running, found.exit_code) {
            return Ok(CommandResult { code, output: String::from_utf8_lossy(end).into_owned() });
        }
        // The engine can register the exit of the command slightly later than the end of its output, so check again.
        sleep(ENGINE_RETRY_MIN / 10).await;
    }
}

/// Appends `part` and keeps only the last `ENGINE_OUTPUT_BYTES_MAX` bytes.
fn keep_end(kept: &mut Vec<u8>, part: &[u8]) {
    kept.extend_from_slice(part);
    let too_many = kept.len().saturating_sub(ENGINE_OUTPUT_BYTES_MAX);
    kept.drain(..too_many);
}

/// Kills a command that takes too long. If the engine is still starting the command, waits until it has a process ID.
async fn end(client: &bollard::Docker, container: &str, id: &str) -> Result<(), bollard::errors::Error> {
    let process = async {
        loop {
            let found = client.inspect_exec(id).await?;
            match found.pid.and_then(|pid| i32::try_from(pid).ok()).filter(|pid| *pid > 1) {
                Some(pid) if found.running == Some(true) => break Ok::<_, bollard::errors::Error>(Some(pid)),
                _ if found.exit_code.is_some() => break Ok(None),
                _ => sleep(ENGINE_RETRY_MIN / 10).await,
            }
        }
    };
    let Ok(found) = timeout(ENGINE_CALL_TIME_MAX / 2, process).await else { return Ok(()) };
    let Some(pid) = found? else { return Ok(()) };
    // Make sure that the process belongs to the container. If the engine runs in another PID namespace, this ID can
    // belong to an unrelated process.
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    if groups.contains(container) {
        let killed = kill(Pid::from_raw(pid), Signal::SIGKILL);
        debug!(container, pid, ?killed, "killed a command after its timeout");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_last_bytes_of_output_are_kept() {
        let mut kept = Vec::new();
        keep_end(&mut kept, &vec![b'a'; ENGINE_OUTPUT_BYTES_MAX + 5]);
        keep_end(&mut kept, b"end");
        assert_eq!(kept.len(), ENGINE_OUTPUT_BYTES_MAX);
        assert!(kept.ends_with(b"aend"));
    }
}
