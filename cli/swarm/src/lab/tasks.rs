//! Stops the process tasks of a lab. Tasks keep running when their daemon stops, but must end with the lab.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use model::limits::LAB_STOP_TIME_MAX;
use model::time::Clock;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use system::clock::SystemClock;

use super::process::CHECK_PERIOD;

/// Stops all process tasks of a lab through their supervisors, and waits until the supervisors have ended. Kills
/// supervisors that do not end in time.
pub async fn end_processes(folder: &Path) -> anyhow::Result<()> {
    end_processes_within(folder, LAB_STOP_TIME_MAX).await
}

/// Stops the supervisors as `end_processes` does. They can take at most `time_max` to end after each signal.
async fn end_processes_within(folder: &Path, time_max: Duration) -> anyhow::Result<()> {
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let start = SystemClock.monotonic();
        while SystemClock.monotonic().since(start) <= time_max {
            let supervisors =
                supervisors_within(folder).context("cannot list the processes of this machine")?;
            if supervisors.is_empty() {
                return Ok(());
            }
            for pid in supervisors {
                let _ = kill(Pid::from_raw(pid), signal); // the supervisor may have ended by now
            }
            tokio::time::sleep(CHECK_PERIOD).await;
        }
    }
    anyhow::bail!("cannot stop the tasks of the lab")
}

/// Returns the process IDs of the supervisors of all process tasks whose directory is inside `folder`.
fn supervisors_within(folder: &Path) -> std::io::Result<Vec<i32>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let arguments = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        if task_folder_in(&arguments).is_some_and(|task| task.starts_with(folder)) {
            found.push(pid);
        }
    }
    Ok(found)
}

/// Returns the task's directory from the command line of a supervisor: `swarm task-supervisor task FOLDER`.
fn task_folder_in(arguments: &[u8]) -> Option<PathBuf> {
    let mut arguments = arguments.split(|byte| *byte == 0).skip(1);
    let is_supervisor = arguments.next()? == b"task-supervisor" && arguments.next()? == b"task";
    let folder = arguments.next()?;
    is_supervisor.then(|| PathBuf::from(OsStr::from_bytes(folder)))
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Stdio};

    use super::*;

    #[tokio::test]
    async fn supervisors_that_ignore_sigterm_are_killed() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let script = "trap '' TERM\necho ready\nwhile :; do read -r line || :; done\n";
        fs::write(folder.path().join("task-supervisor"), script).expect("write the script");
        let mut supervisor = Command::new("sh")
            .args(["task-supervisor", "task"])
            .arg(folder.path())
            .current_dir(folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("start a shell");
        let mut ready = [0; 5];
        supervisor.stdout.take().expect("piped").read_exact(&mut ready).expect("the script starts");
        end_processes_within(folder.path(), Duration::from_secs(1)).await.expect("the supervisor ends");
        let status = supervisor.wait().expect("the shell has ended");
        assert_eq!(status.signal(), Some(Signal::SIGKILL as i32));
    }

    #[test]
    fn only_supervisors_of_tasks_are_found() {
        #[rustfmt::skip]
        let cases: [(&[u8], Option<&str>); 4] = [
            (b"swarm\0task-supervisor\0task\0/lab/n/processes/x\0", Some("/lab/n/processes/x")),
            (b"swarm\0task-supervisor\0program\0",                  None),
            (b"swarm\0daemon\0--state-dir\0/lab/n\0",               None),
            (b"",                                                   None),
        ];
        for (arguments, expected) in cases {
            assert_eq!(task_folder_in(arguments).as_deref(), expected.map(Path::new));
        }
    }
}
