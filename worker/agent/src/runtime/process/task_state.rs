//! Determines the state of a process task from its folder and the running processes alone, so that a restart of the
//! daemon does not change the result.

use std::time::Duration;

use model::error_chain::Report;
use model::limits::{PROCESS_KILL_POLL, PROCESS_KILL_WAIT};
use model::object::task::ContainerStatus;
use model::time::Timestamp;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use system::disk::DiskError;

use super::folder::{ExitRecord, ProcessLaunch, RunningRecord, TaskFolder};
use super::setup;
use crate::machine::procfs;
use crate::runtime::RunError;

/// Exit code of a task whose real exit code is unknown, because the machine stopped or a record is damaged.
const CODE_UNKNOWN: i64 = 255;
/// Exit code of a task whose supervisor was killed. The daemon then kills the remaining processes of the task, so this
/// is the code of a process that SIGKILL has ended.
const CODE_KILLED: i64 = 137;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessTaskState {
    Absent,
    Prepared,
    Running(RunningRecord, Box<ProcessLaunch>),
    Ended(ExitRecord),
}

/// Returns the state of the task with this folder. If the supervisor exited without recording the end of the task,
/// kills the remaining processes and writes the missing exit record.
pub fn look(folder: &TaskFolder, task: &str, now: Timestamp) -> Result<ProcessTaskState, RunError> {
    if !folder.path().is_dir() {
        return Ok(ProcessTaskState::Absent);
    }
    if let Some(ended) = exit(folder)? {
        return Ok(ProcessTaskState::Ended(ended));
    }
    // Check for a supervisor before reading the records, because the supervisor writes the last record just before it
    // exits.
    let alive = folder.watch_alive().map_err(run_error)?.is_some();
    let running = folder.running();
    if alive {
        let Some(running) = running.map_err(run_error)? else { return Ok(ProcessTaskState::Prepared) };
        let Some(mut launch) = folder.launch().map_err(run_error)? else {
            return Ok(ProcessTaskState::Absent);
        };
        super::variables::add_to(&mut launch, running.supervisor.pid).map_err(|error| {
            RunError::Temporary(format!("cannot read the task's variables: {error}").into())
        })?;
        return Ok(ProcessTaskState::Running(running, Box::new(launch)));
    }
    if let Some(ended) = exit(folder)? {
        return Ok(ProcessTaskState::Ended(ended)); // written after the first check above
    }
    match running {
        Ok(None) if folder.launch().map_err(run_error)?.is_some() => Ok(ProcessTaskState::Prepared),
        Ok(None) => Ok(ProcessTaskState::Absent),
        Ok(Some(running)) => record_lost_end(folder, task, Some(&running), now).map(ProcessTaskState::Ended),
        Err(_) => record_lost_end(folder, task, None, now).map(ProcessTaskState::Ended),
    }
}

/// Returns the exit record of a task. A damaged record also means that the task has ended, but not how.
fn exit(folder: &TaskFolder) -> Result<Option<ExitRecord>, RunError> {
    match folder.exit() {
        Ok(record) => Ok(record),
        Err(error @ DiskError::Damaged { .. }) => Ok(Some(ExitRecord {
            pid: folder.running().ok().flatten().map_or(0, |running| running.process.pid),
            code: CODE_UNKNOWN,
            reason: format!("the exit code is unknown: {}", Report(&error)).into(),
            at: Timestamp::default(),
        })),
        Err(error) => Err(run_error(error)),
    }
}

/// Writes the exit record that the supervisor could not write, after killing the remaining processes of the task.
fn record_lost_end(
    folder: &TaskFolder,
    task: &str,
    running: Option<&RunningRecord>,
    now: Timestamp,
) -> Result<ExitRecord, RunError> {
    let pid = running.map_or(0, |running| running.process.pid);
    let record = |code, reason: &str| ExitRecord { pid, code, reason: reason.into(), at: now };
    let record = if running.is_some_and(|running| running.boot != procfs::boot()) {
        record(CODE_UNKNOWN, "the machine was restarted")
    } else if kill_strays(folder, task, running) {
        record(CODE_KILLED, "the task's supervisor was killed, so the task was killed, too")
    } else {
        record(
            CODE_KILLED,
            "the task's supervisor was killed, and some processes of the task could not be killed",
        )
    };
    if let Ok(Some(launch)) = folder.launch() {
        launch.groups.iter().for_each(|group| group.remove());
    }
    folder.save_exit(&record).map_err(run_error)?;
    Ok(record)
}

/// Kills the remaining processes of a task without a supervisor. They belong to its control groups or its session, or
/// have the task's ID in their environment. Returns `false` if some could not be killed.
fn kill_strays(folder: &TaskFolder, task: &str, running: Option<&RunningRecord>) -> bool {
    let groups = folder.launch().ok().flatten().map(|launch| launch.groups).unwrap_or_default();
    let (name, value) = setup::marker(task);
    let variable = format!("{name}={value}");
    let pauses = PROCESS_KILL_WAIT.as_millis() / PROCESS_KILL_POLL.as_millis().max(1);
    // A process has no environment for a moment while it starts another program, so two searches in a row must find
    // nothing.
    let mut found_nothing = false;
    for _ in 0..pauses {
        // The session ID belongs to the task as long as the task's first process is alive. After that, the ID can be
        // reused.
        let session = running.map(|running| running.process).filter(|process| process.is_alive());
        let members: Vec<i32> = groups.iter().flat_map(|group| group.members()).collect();
        let is_ours = |pid: i32, stat: &procfs::ProcessStat| {
            session.is_some_and(|session| session.pid == stat.session)
                || members.contains(&pid)
                || procfs::has_variable(pid, &variable)
        };
        let strays = procfs::all().into_iter().filter(|(pid, stat)| !stat.ended && is_ours(*pid, stat));
        let strays: Vec<i32> = strays.map(|(pid, _)| pid).collect();
        if strays.is_empty() && found_nothing {
            return true;
        }
        found_nothing = strays.is_empty();
        for pid in strays {
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
        std::thread::sleep(PROCESS_KILL_POLL);
    }
    false
}

/// Describes a process task in the form of a container status, which the managers expect.
pub fn container_status(pid: i32, exit_code: Option<i64>) -> ContainerStatus {
    ContainerStatus { id: format!("process-{pid}"), pid: pid.into(), exit_code }
}

/// Converts a disk error: a damaged record cannot be repaired by a retry, but any other error may be temporary.
pub fn run_error(error: DiskError) -> RunError {
    match error {
        DiskError::Damaged { .. } => RunError::Fatal((&error).into()),
        DiskError::Io { .. } => RunError::Temporary((&error).into()),
    }
}

/// Returns how long a task has been running.
pub fn age(running: &RunningRecord, now: Timestamp) -> Duration {
    now.since(running.at)
}

pub fn ran_before_reboot(folder: &TaskFolder) -> bool {
    folder.running().ok().flatten().is_some_and(|running| running.boot != procfs::boot())
}
