//! Runs a command with input inside a process task, optionally on a terminal, for as long as the client is connected.
//!
//! ```text
//! daemon ── description, then the input ──▶ launcher, which becomes the command
//!        ◀─ output, errors ──────────────── command
//!        ◀─ exit code ───────────────────── helper, the parent of the launcher
//! ```
//!
//! The command uses the pipes of the daemon directly, so it waits whenever the client is slower. The helper only watches
//! the pipe of the output. When the daemon closes this pipe or exits, the helper kills the command and everything that
//! it has started.
//!
//! Not here: the terminal itself (`terminal`), what the client may request (`access`).

use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::Context;
use futures_util::FutureExt;
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, Uid, fchown};
use serde::{Deserialize, Serialize};
use system::process_tasks::{CommandSession, ProcessTaskError, TerminalSize};
use tokio::io::AsyncWriteExt;
use tokio::process::Child;

use super::folder::TaskFolder;
use super::process_tree;
use super::program::{self, LaunchError, Program};
use super::terminal::{self, Terminal, TerminalOutput};
use super::{ENTRY, command, live};

/// Exit code of a command that exists but cannot be executed, as in shells.
const NOT_EXECUTABLE: u8 = 126;
/// Exit code of a command that does not exist, as in shells.
const NOT_FOUND: u8 = 127;

/// Description of a command. The launcher receives it on standard input, followed by the input of the command.
#[derive(Serialize, Deserialize)]
struct SessionLaunch {
    program: Program,
    /// Path of the terminal on which the command runs. `None` if the client did not request a terminal.
    terminal: Option<PathBuf>,
}

/// Starts a command inside a running task, for `docker exec`. If the command cannot be executed, its output contains the
/// reason.
pub async fn start(
    supervisor: &Path,
    program: Program,
    size: Option<TerminalSize>,
    task: TaskFolder,
) -> Result<CommandSession, ProcessTaskError> {
    let failed = |error: io::Error| ProcessTaskError::Failed(format!("cannot start the command: {error}"));
    let terminal = size.map(Terminal::open).transpose().map_err(failed)?;
    let mut child = tokio::process::Command::new(supervisor)
        .arg0("swarm")
        .args([ENTRY, "session"])
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(if terminal.is_some() { Stdio::null() } else { Stdio::piped() })
        .spawn()
        .map_err(failed)?;
    let mut input = child.stdin.take().expect("stdin is piped");
    let output = child.stdout.take().expect("stdout is piped");
    let errors = child.stderr.take();
    let path = terminal.as_ref().map(|terminal| terminal.path.clone());
    let launch =
        serde_json::to_vec(&SessionLaunch { program, terminal: path }).expect("it can be serialized");
    let length = u32::try_from(launch.len())
        .map_err(|_| ProcessTaskError::Invalid("the command is too long".into()))?;
    input.write_all(&[&length.to_be_bytes(), launch.as_slice()].concat()).await.map_err(failed)?;
    let pid = child.id().unwrap_or_default();
    let exit = wait(child, task).boxed();
    Ok(match terminal {
        Some(terminal) => {
            let (keys, screen) = terminal.split().map_err(failed)?;
            CommandSession {
                pid,
                input: Box::new(keys),
                output: Box::new(TerminalOutput::new(screen, output).map_err(failed)?),
                errors: None,
                resize: Some(terminal.resizer()),
                exit,
            }
        }
        None => CommandSession {
            pid,
            input: Box::new(input),
            output: Box::new(output),
            errors: errors.map(|errors| Box::new(errors) as _),
            resize: None,
            exit,
        },
    })
}

/// Waits until the helper exits, and returns the exit code of the command. Ends the helper when the task ends.
async fn wait(mut child: Child, task: TaskFolder) -> i64 {
    let status = tokio::select! {
        status = child.wait() => status,
        _ = live::wait_for_end(&task) => {
            let helper = child.id().and_then(|pid| i32::try_from(pid).ok());
            if let Some(helper) = helper {
                let _ = kill(Pid::from_raw(helper), Signal::SIGTERM); // fails if the helper has just exited
            }
            child.wait().await
        }
    };
    status.ok().and_then(|status| status.code()).map_or(137, i64::from) // without a code, the helper was killed
}

/// Main function of the helper process, which starts the launcher and waits until the command exits. Kills the command
/// if the client disconnects first.
pub fn helper_main() -> ExitCode {
    match supervise() {
        Ok(code) => ExitCode::from(code),
        Err(reason) => {
            let _ = writeln!(io::stderr(), "{reason:#}");
            ExitCode::from(NOT_EXECUTABLE)
        }
    }
}

fn supervise() -> anyhow::Result<u8> {
    let signals = process_tree::become_supervisor(c"swarm-command")?;
    let child = Command::new("/proc/self/exe")
        .arg0("swarm")
        .args([ENTRY, "session-program"])
        .env_clear()
        .spawn()
        .context("cannot create a process for the command")?;
    // Close the input in this helper process, so that only the command has it open. The daemon then notices when the
    // command closes its input.
    let nothing = File::open("/dev/null").context("cannot open /dev/null")?;
    nix::unistd::dup2_stdin(&nothing).context("cannot close standard input")?;
    // Request no events, so that `poll` only reports when the daemon, which reads this pipe, has closed it.
    let output = io::stdout();
    command::supervise_until_disconnected(&child, &signals, PollFd::new(output.as_fd(), PollFlags::empty()))
}

/// Main function of the launcher, which becomes the command.
pub fn launcher_main() -> ExitCode {
    let Err(error) = launch();
    // End the message with `\r\n`, as the Docker Engine does.
    let _ = write!(io::stderr(), "{}\r\n", error.reason);
    ExitCode::from(if error.is_missing { NOT_FOUND } else { NOT_EXECUTABLE })
}

fn launch() -> Result<Infallible, LaunchError> {
    let SessionLaunch { program, terminal } =
        read_launch().map_err(|error| format!("cannot read the command: {error}"))?;
    nix::unistd::setsid().map_err(|error| format!("cannot start a new session: {error}"))?;
    if let Some(path) = terminal {
        terminal::attach(&path)
            .map_err(|error| format!("cannot open the terminal {}: {error}", path.display()))?;
    }
    if let Some(identity) = &program.identity {
        // Make the command's user the owner of its standard streams. Some programs open `/dev/stdout` or the path of
        // their terminal, which is only possible with access to the file behind it.
        let user = Some(Uid::from_raw(identity.user));
        let _ = fchown(io::stdin(), user, None); // if this fails, the inherited streams still work
        let _ = fchown(io::stdout(), user, None);
        let _ = fchown(io::stderr(), user, None);
    }
    program::become_program(&program)
}

/// Reads the description of the command from standard input, but not the input of the command, which follows it.
fn read_launch() -> io::Result<SessionLaunch> {
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?); // has no buffer, unlike `Stdin`
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let mut text = Vec::new();
    input.take(u32::from_be_bytes(length).into()).read_to_end(&mut text)?;
    Ok(serde_json::from_slice(&text)?)
}
