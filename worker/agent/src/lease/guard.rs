//! The process that kills a task when its lease expires, and the file from which it reads the end of the lease.
//!
//! The guard needs neither the daemon nor the Docker Engine. Its standard input is the file, which is locked for as long
//! as the guard runs. The file is overwritten in place, so that a full disk does not end the lease.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use model::wire::lease::LEASE_TIME;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::machine::procfs;
use crate::runtime::process;

/// First argument of the program when it runs as a guard.
pub const ENTRY: &str = "lease-guard";
const CHECK_PERIOD: Duration = Duration::from_millis(200);
/// How long a guard continues to kill after the end of the lease, because a busy engine can start a container late.
const KILL_TIME: Duration = Duration::from_secs(300);
/// End of a lease whose task has ended.
const RELEASED: u64 = u64::MAX;
/// Shorter names of process groups could match the processes of other programs.
const GROUP_BYTES_MIN: usize = 20;

/// Contains the end of a lease as `uptime` in milliseconds, followed by the name of the task's process group.
pub(super) struct LeaseFile(pub PathBuf);

impl LeaseFile {
    pub fn create(&self, end: Duration, group: &str) -> io::Result<()> {
        let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(&self.0)?;
        file.write_all_at(&[&(end.as_millis() as u64).to_le_bytes(), group.as_bytes()].concat(), 0)
    }

    /// Moves the end of the lease, unless the lease has expired.
    pub fn extend(&self, end: Duration) -> io::Result<()> {
        if self.remaining()?.is_zero() { Ok(()) } else { self.write_end(end.as_millis() as u64) }
    }

    pub fn release(&self) -> io::Result<()> {
        self.write_end(RELEASED)?;
        fs::remove_file(&self.0)
    }

    pub fn remaining(&self) -> io::Result<Duration> {
        remaining(read(&File::open(&self.0)?)?.0)
    }

    /// Starts a guard, unless one is running.
    pub fn start_guard(&self) -> io::Result<()> {
        let Some(file) = self.lock()? else { return Ok(()) };
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command.arg0("swarm").arg(ENTRY).arg(&self.0).current_dir("/").env_clear();
        command.stdin(file).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)
    }

    pub fn remove_if_unguarded(&self) {
        if let Ok(Some(_)) = self.lock() {
            let _ = fs::remove_file(&self.0); // the next renewal tries again
        }
    }

    fn lock(&self) -> io::Result<Option<File>> {
        let file = File::open(&self.0)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn write_end(&self, end: u64) -> io::Result<()> {
        File::options().write(true).open(&self.0)?.write_all_at(&end.to_le_bytes(), 0)
    }
}

pub fn main() -> ExitCode {
    process::close_inherited_files();
    // Signals for the daemon's process group must not reach the guard, and the kernel must not select it if memory is short.
    let _ = nix::unistd::setsid();
    let _ = fs::write("/proc/self/oom_score_adj", "-1000");
    let file = io::stdin().as_fd().try_clone_to_owned().map(File::from);
    if file.and_then(|file| guard(&file)).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn guard(file: &File) -> io::Result<()> {
    let mut killed_for = Duration::ZERO;
    while killed_for < KILL_TIME {
        let (end, group) = read(file)?;
        if end == RELEASED {
            break;
        }
        if remaining(end).unwrap_or_default().is_zero() {
            kill_group(&group);
            killed_for += CHECK_PERIOD;
        } else {
            killed_for = Duration::ZERO;
        }
        std::thread::sleep(CHECK_PERIOD);
    }
    Ok(())
}

/// Kills the processes in a control group with this name, and those below the supervisor of a task with this ID. The
/// supervisor continues, and records the end of its task.
fn kill_group(group: &str) {
    let all = procfs::all();
    let text = |pid: i32, file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let supervisor = format!("swarm\0{}\0task\0", process::ENTRY);
    for (pid, _) in all.iter().filter(|(_, stat)| !stat.ended) {
        let arguments = text(*pid, "cmdline");
        let victims = match arguments.strip_prefix(&supervisor) {
            Some(folder) if folder.contains(group) => procfs::descendants(*pid, &all),
            _ if text(*pid, "cgroup").contains(group) => vec![*pid],
            _ => continue,
        };
        for victim in victims {
            let _ = kill(Pid::from_raw(victim), Signal::SIGKILL); // the process may have ended in the meantime
        }
    }
}

fn read(file: &File) -> io::Result<(u64, String)> {
    let mut bytes = [0; 128];
    let length = file.read_at(&mut bytes, 0)?;
    match bytes[..length].split_first_chunk() {
        Some((end, group)) if group.len() >= GROUP_BYTES_MIN => {
            Ok((u64::from_le_bytes(*end), String::from_utf8_lossy(group).into()))
        }
        _ => Err(io::Error::other("the file of the lease is damaged")),
    }
}

fn remaining(end: u64) -> io::Result<Duration> {
    let remaining = Duration::from_millis(end).saturating_sub(uptime()?);
    // A later end was written before the machine restarted.
    Ok(if remaining > LEASE_TIME { Duration::ZERO } else { remaining })
}

/// Returns the time since the start of the machine. Unlike `Clock::monotonic`, it is the same for all processes, and
/// continues while the machine is suspended.
pub(super) fn uptime() -> io::Result<Duration> {
    let text = fs::read_to_string("/proc/uptime")?;
    let hundredths = text.split(' ').next().and_then(|seconds| seconds.replace('.', "").parse::<u64>().ok());
    hundredths
        .map(|time| Duration::from_millis(time * 10))
        .ok_or_else(|| io::Error::other("invalid /proc/uptime"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_lease_is_not_extended_and_release_ends_the_guard() {
        let folder = tempfile::tempdir().unwrap();
        let (file, group) = (LeaseFile(folder.path().join("task")), "no-process-is-in-this-group");
        let now = uptime().unwrap();
        for (end, is_valid) in [(now + LEASE_TIME, true), (now + 100 * LEASE_TIME, false), (now, false)] {
            file.create(end, group).unwrap();
            file.extend(now + LEASE_TIME).unwrap();
            assert_eq!(!file.remaining().unwrap().is_zero(), is_valid, "{end:?}");
        }
        let locked = file.lock().unwrap().unwrap();
        file.remove_if_unguarded();
        file.release().unwrap();
        guard(&locked).unwrap();
    }
}
