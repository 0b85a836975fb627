//! Identifies the processes of a lab, and sends signals to them.
//!
//! The kernel reuses process IDs. A process ID with the start time of the process is unique until the machine restarts.
//! After that, start times begin at zero again. Therefore, the process must also have the command line of a daemon of
//! the lab.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use model::time::Clock;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use system::clock::SystemClock;

/// Interval between two checks whether a process has ended.
pub(super) const CHECK_PERIOD: Duration = Duration::from_millis(10);
/// Interval between two checks whether a new process has its command line. This usually takes only microseconds.
const START_CHECK_PERIOD: Duration = Duration::from_millis(1);

/// Identifies one process, and never a later process with the same process ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    pub pid: u32,
    /// Start time of the process, in clock ticks since the start of the machine.
    pub started: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    Running,
    /// The process is stopped by a signal, such as SIGSTOP.
    Paused,
    /// The process does not exist, or it has ended and its parent has not waited for it.
    Gone,
}

impl ProcessId {
    /// Returns the process that currently has the process ID `pid`.
    pub fn of(pid: u32) -> Option<Self> {
        let (started, _) = read_stat(pid)?;
        Some(Self { pid, started })
    }

    /// Returns a process that was just started. Waits until its command line is available, because the other functions
    /// identify the process by the state directory in its command line.
    pub async fn of_started(pid: u32) -> Option<Self> {
        while arguments_of(pid).is_empty() {
            match read_stat(pid)? {
                (_, ProcessState::Gone) => break, // already ended, and has no command line any more
                (_, ProcessState::Running | ProcessState::Paused) => {
                    tokio::time::sleep(START_CHECK_PERIOD).await
                }
            }
        }
        Self::of(pid)
    }

    /// Returns the state of the process, or `Gone` if it is not the daemon that uses `state_dir`.
    pub fn state(self, state_dir: &Path) -> ProcessState {
        match read_stat(self.pid) {
            Some((started, state)) if started == self.started && is_daemon_of(self.pid, state_dir) => state,
            _ => ProcessState::Gone,
        }
    }

    /// Sends a signal to the process, unless it has ended or is not the daemon that uses `state_dir`.
    pub fn signal(self, state_dir: &Path, signal: Signal) -> io::Result<()> {
        if self.state(state_dir) == ProcessState::Gone {
            return Ok(());
        }
        let pid = i32::try_from(self.pid).map_err(io::Error::other)?;
        match kill(Pid::from_raw(pid), signal) {
            Ok(()) | Err(Errno::ESRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until the process has ended. Returns `false` if this takes longer than `time_max`.
    pub async fn wait_until_gone(self, state_dir: &Path, time_max: Duration) -> bool {
        let start = SystemClock.monotonic();
        while self.state(state_dir) != ProcessState::Gone {
            if SystemClock.monotonic().since(start) > time_max {
                return false;
            }
            tokio::time::sleep(CHECK_PERIOD).await;
        }
        true
    }
}

/// Returns all processes whose state directory is inside `folder`. This includes daemons that are not in the lab's
/// record, because the command that started them was killed.
pub fn daemons_within(folder: &Path) -> io::Result<Vec<(ProcessId, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let arguments = arguments_of(pid);
        let is_traffic =
            arguments.split(|byte| *byte == 0).nth(1) == Some(daemon::traffic_process::ENTRY.as_bytes());
        let Some(state_dir) = state_dir_in(&arguments).filter(|_| !is_traffic) else { continue };
        let state_dir = Path::new(OsStr::from_bytes(state_dir));
        if state_dir.starts_with(folder)
            && let Some(process) = ProcessId::of(pid)
        {
            found.push((process, state_dir.to_path_buf()));
        }
    }
    Ok(found)
}

fn is_daemon_of(pid: u32, state_dir: &Path) -> bool {
    state_dir_in(&arguments_of(pid)) == Some(state_dir.as_os_str().as_bytes())
}

/// Returns the command line of a process, with a zero byte after each argument. It is empty if the process does not
/// exist.
fn arguments_of(pid: u32) -> Vec<u8> {
    fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default()
}

/// Returns the value of the option `--state-dir` in a command line.
fn state_dir_in(arguments: &[u8]) -> Option<&[u8]> {
    let mut arguments = arguments.split(|byte| *byte == 0);
    arguments.find(|argument| *argument == b"--state-dir")?;
    arguments.next()
}

/// Returns the start time and the state of a process.
fn read_stat(pid: u32) -> Option<(u64, ProcessState)> {
    parse_stat(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

fn parse_stat(stat: &str) -> Option<(u64, ProcessState)> {
    // Reads only the fields after the last `)`. The program's name before it is in parentheses, and can contain spaces
    // and parentheses itself.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let state = match *fields.first()? {
        "T" | "t" => ProcessState::Paused,
        "Z" | "X" | "x" => ProcessState::Gone,
        _ => ProcessState::Running,
    };
    // The start time is field 22 of the file, and the list begins with field 3.
    Some((fields.get(19)?.parse().ok()?, state))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Child, Command, Stdio};

    /// Starts a process with the command line of a daemon. It ends when its standard input is closed.
    fn fake_daemon(state_dir: &Path) -> Child {
        Command::new("sh")
            .args(["-c", "read line", "swarm", "--state-dir"])
            .arg(state_dir)
            .stdin(Stdio::piped())
            .spawn()
            .expect("sh starts")
    }

    const SOON: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn signal_changes_state_of_daemon() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let state_dir = folder.path().join("manager1/state");
        let mut child = fake_daemon(&state_dir);
        let process = ProcessId::of_started(child.id()).await.expect("it runs");
        assert_eq!(process.state(&state_dir), ProcessState::Running);
        process.signal(&state_dir, Signal::SIGSTOP).expect("send the signal");
        while process.state(&state_dir) != ProcessState::Paused {
            tokio::time::sleep(CHECK_PERIOD).await;
        }
        assert!(!process.wait_until_gone(&state_dir, Duration::ZERO).await);
        assert_eq!(
            daemons_within(folder.path()).expect("list the processes"),
            [(process, state_dir.clone())]
        );
        assert_eq!(daemons_within(&folder.path().join("manager")).expect("list the processes"), []);

        process.signal(&state_dir, Signal::SIGKILL).expect("send the signal");
        assert!(
            process.wait_until_gone(&state_dir, SOON).await,
            "a dead process that waits for its parent is gone"
        );
        child.wait().expect("it ended");
        process.signal(&state_dir, Signal::SIGKILL).expect("nothing to do");
    }

    #[tokio::test]
    async fn reused_process_id_gets_no_signal() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let mut child = fake_daemon(folder.path());
        let process = ProcessId::of_started(child.id()).await.expect("it runs");
        let earlier = ProcessId { started: process.started - 1, ..process };
        assert_eq!(earlier.state(folder.path()), ProcessState::Gone);
        assert_eq!(process.state(Path::new("/other")), ProcessState::Gone);
        earlier.signal(folder.path(), Signal::SIGKILL).expect("nothing to do");
        process.signal(Path::new("/other"), Signal::SIGKILL).expect("nothing to do");
        assert_eq!(child.try_wait().expect("check the process"), None, "the process is running");
        drop(child.stdin.take());
        child.wait().expect("it ends");
    }

    #[test]
    fn parse_stat_accepts_any_program_name() {
        let tail = "1 1 1 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 987 0 0";
        for name in ["swarm", "a b", "a) S 1 (b", ")"] {
            for (letter, state) in
                [("S", ProcessState::Running), ("T", ProcessState::Paused), ("Z", ProcessState::Gone)]
            {
                assert_eq!(parse_stat(&format!("42 ({name}) {letter} {tail}")), Some((987, state)), "{name}");
            }
        }
        for torn in ["", "42", "42 (swarm", "42 (swarm) S 1"] {
            assert_eq!(parse_stat(torn), None);
        }
    }
}
