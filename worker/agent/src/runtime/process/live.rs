//! State of process tasks that the daemon keeps in memory: the callers that wait for changes, and the progress of
//! health checks.
//!
//! This state is rebuilt after a restart of the daemon. Each running task has one watcher, which waits for the exit of
//! its supervisor and runs its health checks.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use anyhow::anyhow;
use model::object::TaskId;
use model::object::container::HealthCheck;
use tokio::net::unix::pipe::Receiver;
use tokio::sync::watch;

use super::folder::{HealthRecord, ProcessLaunch, RunningRecord, TaskFolder};
use super::{ProcessRuntimeState, command, task_state};
use crate::runtime::health::{self, HealthCheckResult, HealthChecks};
use crate::runtime::{CommandResult, RunError, TaskHealth, blocking};

pub struct LiveTask {
    /// Counter that changes whenever the state of the task may have changed.
    changes: watch::Sender<u64>,
    /// Health of the task as last observed by its watcher. `None` if the task has no watcher.
    watched: Mutex<Option<TaskHealth>>,
    /// Process IDs of the helpers that run commands of clients in the task.
    commands: Mutex<BTreeSet<i32>>,
}

impl Default for LiveTask {
    fn default() -> Self {
        Self { changes: watch::channel(0).0, watched: Mutex::new(None), commands: Mutex::default() }
    }
}

impl LiveTask {
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    pub fn notify(&self) {
        self.changes.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Returns the process IDs of the helpers that run commands of clients in the task.
    pub fn commands(&self) -> BTreeSet<i32> {
        self.commands.lock().expect("no holder panics").clone()
    }

    /// Adds the process ID of a command's helper to the list. The ID is removed when the returned value is dropped.
    pub fn add_command(self: &Arc<Self>, helper: i32) -> ListedCommand {
        self.commands.lock().expect("no holder panics").insert(helper);
        ListedCommand { task: self.clone(), helper }
    }

    fn set_health(&self, health: TaskHealth) {
        *self.watched.lock().expect("no holder panics") = Some(health);
        self.notify();
    }
}

/// Keeps the process ID of the helper, which runs a client's command in a task, in the list of this task until this
/// value is dropped.
pub struct ListedCommand {
    task: Arc<LiveTask>,
    helper: i32,
}

impl Drop for ListedCommand {
    fn drop(&mut self) {
        self.task.commands.lock().expect("no holder panics").remove(&self.helper);
    }
}

/// Returns the health of a running task. If the task has no watcher, starts one, which runs the health checks and
/// reports the end of the task.
pub fn watch(
    inner: &Arc<ProcessRuntimeState>,
    task: TaskId,
    running: &RunningRecord,
    launch: &ProcessLaunch,
) -> TaskHealth {
    let live = inner.live(task);
    let mut watched = live.watched.lock().expect("no holder panics");
    if let Some(health) = &*watched {
        return health.clone();
    }
    let folder = inner.folder(task);
    let health = match &launch.health {
        None => TaskHealth::Unchecked,
        Some(_) => match folder.health() {
            Ok(Some(HealthRecord { unhealthy: None })) => TaskHealth::Healthy,
            Ok(Some(HealthRecord { unhealthy: Some(reason) })) => TaskHealth::Unhealthy { reason },
            // The health checks have not yet determined whether the task is healthy, or the record of their result is
            // damaged. A new record is written as soon as the health is known.
            Ok(None) | Err(_) => TaskHealth::Starting,
        },
    };
    *watched = Some(health.clone());
    drop(watched);
    let watcher = ProcessTaskWatcher { inner: inner.clone(), task, live, folder, known: health.clone() };
    inner.tasks.spawn_until_stopped(watcher.run(running.clone(), launch.clone()));
    health
}

/// Waits until the task's supervisor has exited.
pub async fn wait_for_end(folder: &TaskFolder) -> Result<(), RunError> {
    let Some(pipe) = folder.watch_alive().map_err(task_state::run_error)? else { return Ok(()) };
    let broken =
        |error| RunError::Temporary(format!("cannot wait for the supervisor of a task: {error}").into());
    let pipe = Receiver::from_file(pipe).map_err(broken)?;
    loop {
        pipe.readable().await.map_err(broken)?;
        match pipe.try_read(&mut [0; 16]) {
            Ok(0) => return Ok(()),
            Ok(_) => {} // no program should write to this pipe
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(broken(error)),
        }
    }
}

struct ProcessTaskWatcher {
    inner: Arc<ProcessRuntimeState>,
    task: TaskId,
    live: Arc<LiveTask>,
    folder: TaskFolder,
    known: TaskHealth,
}

impl ProcessTaskWatcher {
    async fn run(self, running: RunningRecord, launch: ProcessLaunch) {
        let ended = async {
            if let Err(error) = wait_for_end(&self.folder).await {
                tracing::warn!(folder = %self.folder.path().display(), %error, "stopped watching a task");
            }
        };
        match &launch.health {
            None => ended.await,
            Some(check) => tokio::select! {
                () = ended => {}
                () = self.check(check, &running, &launch) => {}
            },
        }
        *self.live.watched.lock().expect("no holder panics") = None;
        self.inner.attached.remove(self.task);
        self.live.notify();
    }

    /// Runs the task's health checks. Never returns.
    async fn check(&self, check: &HealthCheck, running: &RunningRecord, launch: &ProcessLaunch) {
        let Some(line) = health::command(check) else { return std::future::pending().await };
        let mut program = launch.program.clone();
        program.command = line;
        let clock = &self.inner.clock;
        let age_at_first = task_state::age(running, clock.now());
        let first = clock.monotonic();
        let age = || age_at_first.saturating_add(clock.monotonic().since(first));
        let mut checks = HealthChecks::new(check, self.known.clone());
        let mut saved = self.known.clone();
        loop {
            let begun = age();
            let result = command::run(&self.inner.supervisor, &program, checks.timeout()).await;
            checks.record(begun, outcome(result));
            if *checks.health() != saved {
                saved = checks.health().clone();
                self.save_health(&saved).await;
                self.live.set_health(saved.clone());
            }
            tokio::time::sleep(checks.pause(age())).await;
        }
    }

    async fn save_health(&self, health: &TaskHealth) {
        let record = match health {
            TaskHealth::Unchecked | TaskHealth::Starting | TaskHealth::Exited => return,
            TaskHealth::Healthy => HealthRecord { unhealthy: None },
            TaskHealth::Unhealthy { reason } => HealthRecord { unhealthy: Some(reason.clone()) },
        };
        let folder = self.folder.clone();
        let saved = blocking(move || folder.save_health(&record).map_err(task_state::run_error)).await;
        if let Err(error) = saved {
            tracing::warn!(%error, "could not save the health of a task");
        }
    }
}

fn outcome(result: Result<CommandResult, RunError>) -> HealthCheckResult {
    match result {
        Ok(CommandResult { code: 0, .. }) => Ok(()),
        Ok(CommandResult { code, output }) => match output.trim() {
            "" => Err(anyhow!("exit code {code}")),
            output => Err(anyhow!("exit code {code}: {output}")),
        },
        Err(error) => Err(error.into()),
    }
}
