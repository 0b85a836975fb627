//! Manages the processes of a task from its supervisor: all descendants of the supervisor, even if they leave its
//! session.
//!
//! The supervisor is a child subreaper: when a process ends, its children become children of the supervisor. A
//! daemonized process therefore cannot escape, and the task has ended completely when the supervisor has no more
//! children.

use std::time::Duration;

use anyhow::Context;
use model::limits::{PROCESS_KILL_POLL, PROCESS_KILL_WAIT};
use model::time::Clock;
use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgid};
use system::clock::SystemClock;

use crate::machine::procfs;

/// Signals that a supervisor receives as events. They are blocked in the supervisor, but not in the program that it
/// starts.
const EVENTS: [Signal; 5] =
    [Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT];

/// Turns this process into a supervisor. Must be called before this process starts other ones. Returns a file
/// descriptor from which the supervisor reads the signals that it receives.
pub fn become_supervisor(name: &std::ffi::CStr) -> anyhow::Result<SignalFd> {
    let _ = nix::unistd::setsid(); // fails if this process already leads a session, which is sufficient
    let _ = nix::sys::prctl::set_name(name); // the name that `ps` shows
    std::env::set_current_dir("/").context("cannot leave the current folder")?;
    nix::sys::prctl::set_child_subreaper(true).context("cannot become a subreaper")?;
    let mut events = SigSet::empty();
    EVENTS.into_iter().for_each(|signal| events.add(signal));
    events.thread_block().context("cannot block signals")?;
    SignalFd::with_flags(&events, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
        .context("cannot receive signals")
}

/// Reads all pending signals. Returns `true` if one of them requests the end of this process.
pub fn asked_to_end(signals: &SignalFd) -> bool {
    let mut must_end = false;
    while let Ok(Some(signal)) = signals.read_signal() {
        must_end |= signal.ssi_signo != Signal::SIGCHLD as u32;
    }
    must_end
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Code(i32),
    Signal(Signal),
}

impl Ending {
    pub fn code(self) -> i64 {
        match self {
            Ending::Code(code) => code.into(),
            Ending::Signal(signal) => 128 + i64::from(signal as i32),
        }
    }
}

/// Result of reaping processes that have exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reaped {
    /// How the process `first` ended, if it was reaped in this call. `first` is the first process of the task or
    /// command.
    pub first: Option<Ending>,
    /// `true` if the supervisor has no more child processes.
    pub empty: bool,
}

/// Reaps all child processes that have exited.
pub fn reap(first: Pid) -> Reaped {
    let mut reaped = Reaped { first: None, empty: false };
    loop {
        let (pid, ending) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) => (pid, Ending::Code(code)),
            Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, Ending::Signal(signal)),
            Ok(WaitStatus::StillAlive) => return reaped,
            Ok(_) | Err(Errno::EINTR) => continue,
            // A real-time signal killed a child, and `nix` cannot represent such signals. The ID of the child is lost,
            // too. If the first process no longer exists, then it was this child.
            Err(Errno::EINVAL) => {
                if procfs::ProcessStat::of(first.as_raw()).is_none() {
                    reaped.first = Some(Ending::Signal(Signal::SIGKILL));
                }
                continue;
            }
            Err(_) => {
                reaped.empty = true;
                return reaped;
            }
        };
        if pid == first {
            reaped.first = Some(ending);
        }
    }
}

/// Kills the process group of `first` and all descendants of the supervisor, which is the current process.
pub fn kill_all(first: Pid) {
    let us = i32::try_from(std::process::id()).unwrap_or_default();
    let descendants = procfs::descendants(us, &procfs::all());
    let descendants: Vec<Pid> = descendants.into_iter().map(Pid::from_raw).collect();
    // A group is killed at once, so that its processes cannot start new ones in the meantime.
    if is_group_of_any(first, &descendants) {
        let _ = killpg(first, Signal::SIGKILL);
    }
    for pid in descendants {
        let _ = kill(pid, Signal::SIGKILL);
    }
}

/// Returns `true` if one of `processes` is in the process group `group`. Otherwise, the task's group may have ended, and
/// its ID may belong to a new group of other programs, which must not be killed.
fn is_group_of_any(group: Pid, processes: &[Pid]) -> bool {
    processes.iter().any(|pid| getpgid(Some(*pid)) == Ok(group))
}

/// Kills and reaps all processes of a task or command: the process group of `first` and all descendants of this
/// process. Calls `meanwhile` to wait between the attempts. Returns `false` if some processes still exist after
/// `PROCESS_KILL_WAIT`.
pub fn kill_and_reap_all(first: Pid, mut meanwhile: impl FnMut(Duration)) -> bool {
    let begun = SystemClock.monotonic();
    loop {
        if reap(first).empty {
            return true;
        }
        if SystemClock.monotonic().since(begun) >= PROCESS_KILL_WAIT {
            return false;
        }
        kill_all(first);
        meanwhile(PROCESS_KILL_POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_without_processes_of_the_task_is_not_killed() {
        let group = getpgid(None).unwrap();
        assert!(is_group_of_any(group, &[Pid::this()]));
        assert!(!is_group_of_any(group, &[]));
    }
}
