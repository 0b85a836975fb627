//! Starts a program for a task with its limits, user, working folder and environment.
//!
//! The supervisor starts the `swarm` program as a launcher, which applies these settings to itself and is then replaced
//! by the task's program. The settings cannot be undone, so the supervisor must not apply them to itself. The
//! supervisor sends the program description through the launcher's standard input, where other users cannot read it. If
//! the program cannot start, the launcher returns the reason through the same socket. If the socket closes without a
//! message, the program is running.

use std::convert::Infallible;
use std::io::{self, BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};

use model::limits::PROCESS_START_TIME_MAX;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Gid, Uid};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

use super::ulimit;

/// Soft limit for the open files of a process task if its service does not set one. This is the default of Linux.
const PROCESS_OPEN_FILES: u64 = 1024;

/// A program and all settings that it runs with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// Name or path of the program, followed by its arguments.
    pub command: Vec<String>,
    /// Complete environment of the program. It does not inherit the supervisor's environment.
    pub env: Vec<(String, String)>,
    /// Working folder from the task's spec. The program's user must have access to it.
    pub folder: Option<PathBuf>,
    /// Working folder that was created for the task. Used if `folder` is `None`.
    pub work: PathBuf,
    /// User and groups of the program. `None` if it runs as the daemon's user.
    pub identity: Option<ProcessUser>,
    pub ulimits: Vec<ProcessUlimit>,
    /// The `cgroup.procs` files of the control groups that enforce the task's limits. The launcher joins the groups by
    /// writing to these files.
    pub groups: Vec<PathBuf>,
    /// The `cgroup.procs` file of a control group without limits, which only identifies the task's processes. The
    /// program also starts if it cannot join this group.
    #[serde(default, rename = "apart")]
    pub identifying_group: Option<PathBuf>,
    pub oom_score_adj: i64,
    pub no_new_privileges: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessUser {
    pub user: u32,
    pub group: u32,
    /// IDs of additional groups.
    pub groups: Vec<u32>,
}

/// A resource limit of a process. If `soft` or `hard` is `None`, this value is unlimited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessUlimit {
    pub name: String,
    pub soft: Option<u64>,
    pub hard: Option<u64>,
}

/// Why a program did not start.
#[derive(Debug, thiserror::Error)]
pub enum SpawnError {
    /// The machine could not create a process. A later attempt may succeed.
    #[error("cannot create a process for the task: {0}")]
    Busy(io::Error),
    /// A setting of the task cannot be applied, or the program cannot be executed.
    #[error("{0}")]
    Refused(String),
}

/// Starts `program` as the leader of a new process session. Returns when the program is running or could not be
/// started.
pub fn spawn(program: &Program, stdout: Stdio, stderr: Stdio) -> Result<Child, SpawnError> {
    let (ours, theirs) = UnixStream::pair().map_err(SpawnError::Busy)?;
    let mut child = Command::new("/proc/self/exe")
        .arg0("swarm")
        .args([super::ENTRY, "program"])
        .env_clear()
        .stdin(Stdio::from(OwnedFd::from(theirs)))
        .stdout(stdout)
        .stderr(stderr)
        .spawn()
        .map_err(SpawnError::Busy)?;
    let answer = send_program(&ours, program);
    let reason = match answer {
        Ok(reason) if reason.is_empty() => return Ok(child),
        Ok(reason) => reason,
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
            format!("the program did not start within {}", humantime(PROCESS_START_TIME_MAX))
        }
        // The launcher exited before it read the whole description, for example because it was killed. This counts as
        // the end of the task, with the exit code of the launcher.
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(child),
        Err(error) => error.to_string(),
    };
    let _ = child.kill();
    let _ = child.wait();
    Err(SpawnError::Refused(reason))
}

/// Formats a duration for messages, such as `10s` or `1500ms`.
pub fn humantime(duration: std::time::Duration) -> String {
    if duration.subsec_millis() == 0 {
        format!("{}s", duration.as_secs())
    } else {
        format!("{}ms", duration.as_millis())
    }
}

fn send_program(mut stream: &UnixStream, program: &Program) -> io::Result<String> {
    stream.set_write_timeout(Some(PROCESS_START_TIME_MAX))?;
    stream.set_read_timeout(Some(PROCESS_START_TIME_MAX))?;
    let text = serde_json::to_vec(program).expect("a program can be serialized");
    // A broken pipe means that the launcher exited before it read everything. The read below then determines the
    // result.
    match stream.write_all(&text).and_then(|()| stream.shutdown(Shutdown::Write)) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error),
        _ => {}
    }
    let mut reason = String::new();
    io::Read::read_to_string(&mut stream, &mut reason)?;
    Ok(reason)
}

/// Main function of the launcher: reads a program description from standard input and becomes that program.
pub fn run() -> ExitCode {
    // Standard input is the socket to the parent process. Keep a copy of it to report an error, because the program
    // itself gets an empty standard input. The copy closes when the program starts.
    let Ok(stream) = io::stdin().as_fd().try_clone_to_owned() else { return ExitCode::FAILURE };
    let stream = UnixStream::from(stream);
    let reason = match exec_received_program(&stream) {
        Ok(never) => match never {},
        Err(error) => error.reason,
    };
    let _ = (&stream).write_all(reason.as_bytes());
    ExitCode::FAILURE
}

fn exec_received_program(stream: &UnixStream) -> Result<Infallible, LaunchError> {
    let nothing =
        std::fs::File::open("/dev/null").map_err(|error| format!("cannot open /dev/null: {error}"))?;
    nix::unistd::dup2_stdin(&nothing).map_err(|error| format!("cannot close standard input: {error}"))?;
    let mut text = Vec::new();
    BufReader::new(stream)
        .read_until(0, &mut text)
        .map_err(|error| format!("invalid program description: {error}"))?;
    let program: Program =
        serde_json::from_slice(&text).map_err(|error| format!("invalid program description: {error}"))?;
    drop(text);
    nix::unistd::setsid().map_err(|error| format!("cannot start a new session: {error}"))?;
    become_program(&program)
}

/// Why the launcher could not become the program.
pub struct LaunchError {
    pub reason: String,
    /// `true` if the program or its interpreter does not exist.
    pub is_missing: bool,
}

impl From<String> for LaunchError {
    fn from(reason: String) -> Self {
        Self { reason, is_missing: false }
    }
}

/// Applies the settings of the program to this process, and replaces the process with the program. The caller must have
/// called `setsid` before.
pub fn become_program(program: &Program) -> Result<Infallible, LaunchError> {
    prepare(program)?;
    let (name, arguments) =
        program.command.split_first().ok_or_else(|| String::from("there is no program to run"))?;
    let environment = program.env.iter().map(|(name, value)| (name, value));
    let error = Command::new(name).args(arguments).env_clear().envs(environment).exec();
    Err(LaunchError { reason: exec_error(name, &error), is_missing: error.kind() == io::ErrorKind::NotFound })
}

/// Applies the settings of the program to this process. They remain in effect when the program replaces the launcher.
fn prepare(program: &Program) -> Result<(), LaunchError> {
    stop_ignoring_signals().map_err(|error| format!("cannot reset signal handling: {error}"))?;
    for group in &program.groups {
        std::fs::write(group, "0").map_err(|error| format!("cannot enter {}: {error}", group.display()))?;
    }
    if let Some(group) = &program.identifying_group {
        let _ = std::fs::write(group, "0"); // if this fails, firewall rules cannot identify the task
    }
    adjust_oom_score(program.oom_score_adj)?;
    lower_open_files().map_err(|error| format!("cannot set the default limit for open files: {error}"))?;
    for ulimit in &program.ulimits {
        let resource =
            ulimit::resource(&ulimit.name).ok_or_else(|| format!("unknown ulimit '{}'", ulimit.name))?;
        let value = |amount: Option<u64>| amount.unwrap_or(RLIM_INFINITY);
        setrlimit(resource, value(ulimit.soft), value(ulimit.hard))
            .map_err(|error| format!("cannot set ulimit {}: {error}", ulimit.name))?;
    }
    // The supervisor blocks some signals. The launcher has inherited this signal mask, but the program must receive all
    // signals.
    SigSet::empty().thread_set_mask().map_err(|error| format!("cannot unblock signals: {error}"))?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    // Enter the task's own folder before switching to its user, who may not have access to the folders above it.
    enter(&program.work)?;
    if let Some(identity) = &program.identity {
        become_user(identity)?;
    }
    if let Some(folder) = &program.folder {
        enter(folder)?;
    }
    if program.no_new_privileges {
        nix::sys::prctl::set_no_new_privs()
            .map_err(|error| format!("cannot disable new privileges: {error}"))?;
    }
    Ok(())
}

/// Restores the default action of signals that the daemon ignores because of how it was started: `nohup` ignores
/// SIGHUP, and a script ignores SIGINT and SIGQUIT for commands in the background. Programs inherit ignored signals,
/// and a shell cannot even trap them, so the tasks of such a daemon would never receive these signals.
///
/// Setting the default action directly requires `unsafe`. This function sets a handler with tokio instead: a signal
/// with a handler gets its default action when the next program starts.
fn stop_ignoring_signals() -> io::Result<()> {
    let ignored = ignored_signals(&std::fs::read_to_string("/proc/self/status")?);
    if ignored.is_empty() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _entered = runtime.enter();
    for number in ignored {
        let _ = signal(SignalKind::from_raw(number)); // fails for signals that the C library uses itself
    }
    Ok(())
}

/// Parses the numbers of the ignored signals from the content of `/proc/self/status`. Leaves out SIGPIPE: every Rust
/// program ignores it, and `Command` restores its default action for the programs that it starts.
fn ignored_signals(status: &str) -> Vec<i32> {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    (1..=64).filter(|number| mask >> (number - 1) & 1 == 1 && *number != Signal::SIGPIPE as i32).collect()
}

/// Restores the usual soft limit for open files. The daemon has a much higher one, with which programs that use
/// `select` fail. The program itself or the service's `--ulimit nofile` can raise the limit.
fn lower_open_files() -> nix::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft > PROCESS_OPEN_FILES {
        setrlimit(Resource::RLIMIT_NOFILE, PROCESS_OPEN_FILES, hard)?;
    }
    Ok(())
}

/// Sets the program's OOM score adjustment. The program must not inherit the daemon's protection from the OOM killer.
fn adjust_oom_score(wanted: i64) -> Result<(), LaunchError> {
    const FILE: &str = "/proc/self/oom_score_adj";
    let now = std::fs::read_to_string(FILE).ok().and_then(|text| text.trim().parse::<i64>().ok());
    if wanted == 0 && now.is_none_or(|now| now >= 0) {
        return Ok(());
    }
    std::fs::write(FILE, wanted.to_string())
        .map_err(|error| format!("cannot set OOM score adjustment {wanted}: {error}").into())
}

fn enter(folder: &Path) -> Result<(), LaunchError> {
    std::env::set_current_dir(folder)
        .map_err(|error| format!("cannot enter folder {}: {error}", folder.display()).into())
}

fn become_user(identity: &ProcessUser) -> Result<(), LaunchError> {
    let groups: Vec<Gid> = identity.groups.iter().copied().map(Gid::from_raw).collect();
    nix::unistd::setgroups(&groups).map_err(|error| format!("cannot set the additional groups: {error}"))?;
    nix::unistd::setgid(Gid::from_raw(identity.group))
        .map_err(|error| format!("cannot switch to group {}: {error}", identity.group))?;
    nix::unistd::setuid(Uid::from_raw(identity.user))
        .map_err(|error| format!("cannot switch to user {}: {error}", identity.user).into())
}

/// Explains why a program could not be executed. A missing program is distinguished from a missing interpreter.
fn exec_error(name: &str, error: &io::Error) -> String {
    let is_path = name.contains('/');
    match error.kind() {
        io::ErrorKind::NotFound if is_path && Path::new(name).exists() => {
            format!("exec: \"{name}\": its interpreter does not exist")
        }
        io::ErrorKind::NotFound if is_path => format!("exec: \"{name}\": no such file"),
        io::ErrorKind::NotFound => format!("exec: \"{name}\": executable file not found in $PATH"),
        io::ErrorKind::PermissionDenied if is_path && Path::new(name).is_dir() => {
            format!("exec: \"{name}\": is a folder")
        }
        io::ErrorKind::PermissionDenied => format!("exec: \"{name}\": permission denied"),
        _ => format!("exec: \"{name}\": {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_kernels_mask() {
        #[rustfmt::skip]
        let cases: [(&str, &[i32]); 4] = [
            ("SigBlk:\tffffffffffffffff\nSigIgn:\t0000000000001007\nSigCgt:\t0", &[1, 2, 3]),
            ("SigIgn:\t8000000000000000", &[64]),
            ("SigIgn:\tnonsense", &[]),
            ("", &[]),
        ];
        for (status, ignored) in cases {
            assert_eq!(ignored_signals(status), ignored, "{status}");
        }
    }
}
