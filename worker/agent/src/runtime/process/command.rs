//! Executes commands inside a process task: with its environment, working folder, user and limits, for as long as the
//! caller waits for the result.
//!
//! A helper process runs between the daemon and the command. If the daemon stops waiting or exits, the helper kills the
//! command and everything that it started.
//!
//! Not here: commands with input, which run for a client of the API (`session`).

use std::io::{self, BufRead};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Child, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow};
use model::limits::{PROCESS_COMMAND_OUTPUT_BYTES_MAX, PROCESS_KILL_WAIT};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signalfd::SignalFd;
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::ENTRY;
use super::process_tree;
use super::program::{self, Program, humantime};
use crate::runtime::{CommandResult, RunError};

/// Exit code of a command that could not be executed, as in shells.
const NOT_RUN: u8 = 126;

/// Executes a program in a helper process, and returns the program's exit code and the last part of its output. Fails
/// if the program does not exit within `limit`. `supervisor` is the path of the `swarm` executable, which also contains
/// the helper.
pub async fn run(supervisor: &Path, program: &Program, limit: Duration) -> Result<CommandResult, RunError> {
    let busy = |what: &str| {
        let what = what.to_owned();
        move |error: io::Error| RunError::Temporary(format!("{what}: {error}").into())
    };
    let mut child = tokio::process::Command::new(supervisor)
        .arg0("swarm")
        .args([ENTRY, "command"])
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(busy("cannot create a process for the command"))?;
    // Dropping this future closes the pipe, which tells the helper process to kill the command.
    let mut input = child.stdin.take().expect("stdin is piped");
    let mut output = child.stdout.take().expect("stdout is piped");
    let mut text = serde_json::to_vec(program).expect("a program can be serialized");
    text.push(b'\n');
    input.write_all(&text).await.map_err(busy("cannot send the command"))?;
    let mut kept = Vec::new();
    match tokio::time::timeout(limit, read_end(&mut output, &mut kept)).await {
        Ok(read) => read.map_err(busy("cannot read the output of the command"))?,
        Err(_) => {
            drop(input);
            let _ = tokio::time::timeout(PROCESS_KILL_WAIT * 2, child.wait()).await;
            return Err(RunError::Temporary(
                format!("the command did not exit within {}", humantime(limit)).into(),
            ));
        }
    }
    let status = child.wait().await.map_err(busy("cannot wait for the command"))?;
    let code = status.code().map_or(137, i64::from); // without a code, the helper process was killed
    Ok(CommandResult { code, output: String::from_utf8_lossy(&kept).into_owned() })
}

/// Reads the output to its end, but keeps only the last `PROCESS_COMMAND_OUTPUT_BYTES_MAX` bytes.
async fn read_end(output: &mut (impl AsyncReadExt + Unpin), kept: &mut Vec<u8>) -> io::Result<()> {
    let mut buffer = [0; PROCESS_COMMAND_OUTPUT_BYTES_MAX];
    loop {
        let length = output.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        kept.extend_from_slice(&buffer[..length]);
        let surplus = kept.len().saturating_sub(PROCESS_COMMAND_OUTPUT_BYTES_MAX);
        kept.drain(..surplus);
    }
}

/// Main function of the helper process: runs the program that it receives on standard input until the program exits or
/// standard input closes.
pub fn helper_main() -> ExitCode {
    match supervise() {
        Ok(code) => ExitCode::from(code),
        Err(reason) => {
            let _ = io::Write::write_all(&mut io::stdout(), format!("{reason:#}").as_bytes());
            ExitCode::from(NOT_RUN)
        }
    }
}

fn supervise() -> anyhow::Result<u8> {
    let mut line = Vec::new();
    let input = io::stdin();
    input.lock().read_until(b'\n', &mut line).context("cannot read the command")?;
    let program: Program = serde_json::from_slice(&line).context("cannot read the command")?;
    drop(line);
    let signals = process_tree::become_supervisor(c"swarm-command")?;
    let both = || io::stdout().as_fd().try_clone_to_owned().map(Stdio::from);
    let output = both().and_then(|stdout| Ok((stdout, both()?)));
    let (stdout, stderr) = output.context("cannot redirect the output")?;
    let child = program::spawn(&program, stdout, stderr)?;
    // Any event means that the daemon has closed the pipe.
    supervise_until_disconnected(&child, &signals, PollFd::new(input.as_fd(), PollFlags::POLLIN))
}

/// Waits until a command exits, the daemon disconnects, or a signal requests the end of this helper process. Then kills
/// everything that the command has started, and returns the exit code of the command. `connection` has an event when
/// the daemon disconnects.
pub fn supervise_until_disconnected(
    child: &Child,
    signals: &SignalFd,
    connection: PollFd<'_>,
) -> anyhow::Result<u8> {
    let first =
        Pid::from_raw(i32::try_from(child.id()).map_err(|_| anyhow!("the process ID is out of range"))?);
    let mut polled = [PollFd::new(signals.as_fd(), PollFlags::POLLIN), connection];
    let mut ending = None;
    let mut over = false;
    while ending.is_none() && !over {
        let reaped = process_tree::reap(first);
        ending = reaped.first;
        if ending.is_some() || reaped.empty {
            break;
        }
        let _ = poll(&mut polled, PollTimeout::NONE); // if it is interrupted, the loop checks everything again
        over = process_tree::asked_to_end(signals) || polled[1].any().unwrap_or(true);
    }
    process_tree::kill_and_reap_all(first, |pause| {
        let pause = PollTimeout::try_from(pause).unwrap_or(PollTimeout::ZERO);
        let _ = poll(&mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)], pause);
        process_tree::asked_to_end(signals);
    });
    let code = ending.map_or(137, process_tree::Ending::code);
    Ok(u8::try_from(code).unwrap_or(u8::MAX))
}
