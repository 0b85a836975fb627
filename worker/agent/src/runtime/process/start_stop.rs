//! Starts the supervisor of a task, and orders it to stop.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use model::limits::{PROCESS_KILL_POLL, PROCESS_KILL_WAIT, PROCESS_START_TIME_MAX, STATE_FILE_BYTES_MAX};
use model::object::TaskId;
use nix::sys::signal::Signal;
use tokio::io::AsyncReadExt;

use super::folder::TaskFolder;
use super::supervisor::{self, SupervisorResponse};
use super::task_state::{self, ProcessTaskState};
use super::{ENTRY, ProcessRuntimeState, live, variables};
use crate::runtime::{RunError, TaskSetup, blocking};

impl ProcessRuntimeState {
    pub(super) async fn start(self: &Arc<Self>, setup: &TaskSetup) -> Result<(), RunError> {
        let task = setup.task;
        match self.look(task).await? {
            ProcessTaskState::Prepared => {}
            ProcessTaskState::Running(..) | ProcessTaskState::Ended(_) => return Ok(()),
            ProcessTaskState::Absent => return Err(RunError::Fatal("the task was not prepared".into())),
        }
        let folder = self.folder(task);
        let inner = self.clone();
        let copy = folder.clone();
        let launch = blocking(move || {
            let launch = copy.launch().map_err(task_state::run_error)?;
            launch.iter().for_each(|launch| inner.attached.announce(task, launch));
            Ok(launch)
        })
        .await?;
        if let Some(launch) = &launch {
            self.attached.wait_until_served(launch).await;
        }
        let result = match start_supervisor(&self.supervisor, &folder, setup).await {
            Ok(SupervisorResponse::Started) => Ok(()),
            Ok(SupervisorResponse::Taken) => self.wait_for_start(task).await,
            Ok(SupervisorResponse::Forbidden) => {
                Err(RunError::Fatal("the task was stopped before it started".into()))
            }
            Ok(SupervisorResponse::Failed(reason)) => {
                Err(RunError::Fatal(format!("starting process failed: {reason}").into()))
            }
            Ok(SupervisorResponse::Busy(reason)) => {
                Err(RunError::Temporary(format!("starting process failed: {reason}").into()))
            }
            Err(error) => Err(error),
        };
        if result.is_err() {
            self.attached.remove(task);
        }
        self.notify(task);
        result
    }

    /// Waits for the result of an earlier start attempt, whose caller has stopped waiting.
    async fn wait_for_start(self: &Arc<Self>, task: TaskId) -> Result<(), RunError> {
        let looks = PROCESS_START_TIME_MAX.as_millis() / PROCESS_KILL_POLL.as_millis().max(1);
        for _ in 0..looks {
            if self.look(task).await? != ProcessTaskState::Prepared {
                return Ok(());
            }
            tokio::time::sleep(PROCESS_KILL_POLL).await;
        }
        Err(RunError::Temporary("an earlier attempt to start the task is still in progress".into()))
    }

    pub(super) async fn stop(
        self: &Arc<Self>,
        task: TaskId,
        signal: Signal,
        grace: Duration,
    ) -> Result<(), RunError> {
        let folder = self.folder(task);
        let order = supervisor::stop_order(signal, grace);
        let there = {
            let folder = folder.clone();
            blocking(move || {
                if !folder.path().is_dir() {
                    return Ok(false);
                }
                folder.forbid_start().and_then(|()| folder.send_order(&order)).map_err(task_state::run_error)
            })
            .await?
        };
        if there {
            let limit = grace.saturating_add(PROCESS_KILL_WAIT).saturating_add(PROCESS_KILL_WAIT);
            tokio::time::timeout(limit, live::wait_for_end(&folder))
                .await
                .map_err(|_| RunError::Temporary("the task's supervisor does not exit".into()))??;
        }
        // If the supervisor was killed, the task's other processes may still run. `look` kills them. If it fails because
        // of a damaged record, the stop still counts as successful, because a retry would fail, too.
        match self.look(task).await {
            Err(error @ RunError::Temporary(_)) => Err(error),
            Ok(_) | Err(RunError::Fatal(_)) => Ok(()),
        }
    }
}

/// Starts the supervisor of a task and returns its response, which tells whether the task has started.
async fn start_supervisor(
    supervisor: &Path,
    folder: &TaskFolder,
    setup: &TaskSetup,
) -> Result<SupervisorResponse, RunError> {
    let mut child = tokio::process::Command::new(supervisor)
        .arg0("swarm")
        .args([ENTRY.as_ref(), "task".as_ref(), folder.path().as_os_str()])
        .env_clear()
        .envs(variables::for_supervisor(&setup.variables))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(|error| RunError::Temporary(format!("cannot start a supervisor: {error}").into()))?;
    let mut text = Vec::new();
    let answer = child.stdout.take().expect("stdout is piped");
    let read = async { answer.take(STATE_FILE_BYTES_MAX as u64).read_to_end(&mut text).await };
    match tokio::time::timeout(PROCESS_START_TIME_MAX * 2, read).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => {
            return Err(RunError::Temporary(format!("cannot read from a supervisor: {error}").into()));
        }
        Err(_) => return Err(RunError::Temporary("the task's supervisor does not respond".into())),
    }
    // Do not wait for the exit of the supervisor, which runs for as long as the task. Tokio reaps the supervisor later.
    serde_json::from_slice(&text)
        .map_err(|_| RunError::Temporary("the task's supervisor exited before the task started".into()))
}
