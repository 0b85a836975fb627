//! Decides the next step for one task from its desired state, its reported status and its observed state on this node.
//!
//! Pure. `runner` carries out the step and calls [`next_step`] again. After a restart of the daemon, a step may be
//! repeated, so the observed state takes precedence over any record of earlier steps. The exception is starting: a task
//! that was started once is only started again by `runner::end`, if no leader responds.
//!
//! Not here: time limits and the number of parallel steps (`runner`), readiness checks (`ready`).

use std::time::Duration;

use model::backoff::Backoff;
use model::limits::{STEP_RETRY_MAX, STEP_RETRY_MIN};
use model::object::task::ContainerStatus;
use model::object::task_error::TaskError;
use model::object::{TaskState, TaskStatus};
use serde::{Deserialize, Serialize};

use crate::runtime::{ObservedTask, RunError, TaskExit, TaskHealth};

/// Everything that determines the next step of a task.
#[derive(Clone, Copy, Debug)]
pub struct StepInput<'a> {
    /// State that the managers want the task to reach.
    pub desired: TaskState,
    /// The managers have unassigned the task from this node, so it must be stopped, removed and forgotten.
    pub is_unassigned: bool,
    /// Current status of the task, as reported to the managers.
    pub status: &'a TaskStatus,
    /// State of the task as last observed on its runtime. `None` if the runtime was not queried yet, or a step has
    /// changed the task since.
    pub observed: Option<&'a ObservedTask>,
    /// Why this node is stopping the task. `None` unless a stop has begun.
    pub stopping: Option<&'a TaskStopReason>,
    /// Before the task is stopped, its connections through the routing mesh must get time to finish.
    pub needs_drain: bool,
    /// The pre-stop command of the task has not run yet, and must run before the stop signal.
    pub needs_pre_stop: bool,
    /// Why this node cannot run the task at all, such as an invalid template in its spec.
    pub refusal: Option<&'a str>,
    /// This node has no runtime for this kind of task.
    pub no_runtime: bool,
    /// The spec of the task was restored from disk and lacks its registry credentials, which are never written to disk.
    pub lacks_credentials: bool,
    /// Why a secret or config of the task is missing on this node, for the task's status. `None` if nothing is missing.
    pub missing_payload: Option<&'a TaskError>,
    /// The task's secrets and configs may be outdated and must be refreshed.
    pub refresh_due: bool,
    /// The spec defines a readiness check. A task without a readiness check is ready as soon as it is running.
    pub has_ready_check: bool,
    /// Result of the health check over HTTP or TCP, which the runtime does not know. `None` without such a check.
    pub probed_health: Option<&'a TaskHealth>,
    /// `true` if the agent has run the health check before the runtime, and it has passed.
    pub has_passed_first_check: bool,
}

/// Why this node is stopping a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskStopReason {
    /// The managers requested the stop.
    Requested,
    Unhealthy {
        reason: String,
    },
}

/// One step for a task, which the runner carries out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskStep {
    /// Query the runtime for the current state of the task.
    Look,
    /// Change the status of the task and report it to the managers.
    Report(Box<StatusChange>),
    Prepare,
    Start,
    /// Replace outdated secrets and configs of the running task.
    Refresh,
    /// Wait until the running task changes, and run its readiness checks meanwhile.
    Watch,
    /// Record that this node is stopping the task, and why. The task gets no new connections from here on.
    BeginStop(TaskStopReason),
    /// Wait until the task's open connections have finished, at most for the grace period.
    Drain,
    PreStop,
    Stop,
    Remove,
    /// Delete this node's record of the task, because nothing else of it is left.
    Forget,
    /// Do nothing until the agent sends a new desired state, spec or payload for the task.
    Wait,
}

/// The fields of a task's status that a report changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusChange {
    pub state: TaskState,
    /// Message for the user. If empty, the state's own description is shown.
    pub message: String,
    pub error: TaskError,
    pub ready: bool,
    /// Container of the task. `None` keeps the previously reported container.
    pub container: Option<ContainerStatus>,
    pub ports: Option<Vec<model::object::ports::PortConfig>>,
}

/// What to do after a step of a task has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepFailure {
    /// Keep the task's state and retry the step. The error is shown in the task's status until a retry succeeds.
    Retry {
        error: TaskError,
    },
    Report(Box<StatusChange>),
}

pub fn next_step(facts: &StepInput<'_>) -> TaskStep {
    if facts.is_unassigned {
        return remove_unassigned(facts);
    }
    let state = facts.status.state;
    if state.is_final() {
        return TaskStep::Wait;
    }
    if facts.desired >= TaskState::Shutdown {
        return shut_down(facts);
    }
    if state < TaskState::Accepted {
        return match facts.refusal {
            Some(reason) => TaskStep::report(StatusChange::failed(TaskState::Rejected, reason.into())),
            None => TaskStep::report(StatusChange::to_state(TaskState::Accepted)),
        };
    }
    if facts.refusal.is_some() {
        // The task was accepted earlier, so the reason for the refusal may be temporary. Wait instead of rejecting the
        // task.
        return TaskStep::Wait;
    }
    match facts.observed {
        None => TaskStep::Look,
        Some(ObservedTask::Absent) => absent(facts),
        Some(ObservedTask::Prepared) => prepared(facts),
        Some(ObservedTask::Running { container, ports, health }) => running(facts, container, ports, health),
        Some(ObservedTask::Ended(exit)) => ended(facts, exit),
    }
}

/// Returns the next step for a task that is no longer assigned to this node. The task is stopped and removed
/// completely, without any report.
fn remove_unassigned(facts: &StepInput<'_>) -> TaskStep {
    match facts.observed {
        None if facts.no_runtime => TaskStep::Forget,
        None => TaskStep::Look,
        Some(ObservedTask::Absent) => TaskStep::Forget,
        Some(ObservedTask::Prepared | ObservedTask::Ended(_)) => TaskStep::Remove,
        Some(ObservedTask::Running { .. }) => stop(facts, TaskStopReason::Requested),
    }
}

fn shut_down(facts: &StepInput<'_>) -> TaskStep {
    match facts.observed {
        // This node cannot run the task and has never accepted it, so no container can exist.
        None if facts.refusal.is_some() && facts.status.state < TaskState::Accepted => {
            TaskStep::report(StatusChange::to_state(TaskState::Shutdown))
        }
        None => TaskStep::Look,
        Some(ObservedTask::Absent | ObservedTask::Prepared) => {
            TaskStep::report(StatusChange::to_state(TaskState::Shutdown))
        }
        Some(ObservedTask::Running { .. }) => stop(facts, TaskStopReason::Requested),
        Some(ObservedTask::Ended(exit)) => ended(facts, exit),
    }
}

fn absent(facts: &StepInput<'_>) -> TaskStep {
    match facts.status.state {
        TaskState::Accepted => accepted(facts),
        TaskState::Preparing => prepare(facts),
        // The container was removed before the task started, so it can safely be created again.
        TaskState::Ready if facts.desired > TaskState::Ready => prepare(facts),
        TaskState::Ready => TaskStep::Wait,
        TaskState::Starting => TaskStep::report(StatusChange::failed(
            TaskState::Failed,
            "starting container failed: it no longer exists on this node".into(),
        )),
        _ => TaskStep::report(StatusChange::failed(
            TaskState::Failed,
            "task: it was removed from this node by another program".into(),
        )),
    }
}

fn prepared(facts: &StepInput<'_>) -> TaskStep {
    match facts.status.state {
        TaskState::Accepted => accepted(facts),
        // The task already exists in the runtime, but its preparation may have been interrupted. `Prepare` continues
        // where the last attempt stopped, and succeeds if nothing is left to do.
        TaskState::Preparing => prepare(facts),
        TaskState::Ready if facts.desired <= TaskState::Ready => TaskStep::Wait,
        TaskState::Ready => TaskStep::report(StatusChange::to_state(TaskState::Starting)),
        TaskState::Starting => wait_for_payloads(facts).unwrap_or(TaskStep::Start),
        _ => TaskStep::report(StatusChange::failed(
            TaskState::Failed,
            "task: it ended, and another program created it again on this node".into(),
        )),
    }
}

/// Returns the next step for a task that this node has accepted but not started to prepare.
fn accepted(facts: &StepInput<'_>) -> TaskStep {
    if facts.desired <= TaskState::Accepted {
        TaskStep::Wait
    } else {
        TaskStep::report(StatusChange::to_state(TaskState::Preparing))
    }
}

fn prepare(facts: &StepInput<'_>) -> TaskStep {
    // Without registry credentials, an image pull could fail permanently. Wait for the next session, which delivers
    // them.
    if facts.lacks_credentials {
        TaskStep::Wait
    } else {
        wait_for_payloads(facts).unwrap_or(TaskStep::Prepare)
    }
}

/// Returns the step to take if a secret or config of the task is missing: report it once, then wait until a manager
/// sends it. Returns `None` if the task has all of them.
fn wait_for_payloads(facts: &StepInput<'_>) -> Option<TaskStep> {
    let missing = facts.missing_payload?;
    let change = StatusChange { error: missing.clone(), ..StatusChange::to_state(facts.status.state) };
    Some(if facts.status.error == *missing { TaskStep::Wait } else { TaskStep::report(change) })
}

fn running(
    facts: &StepInput<'_>,
    container: &ContainerStatus,
    ports: &[model::object::ports::PortConfig],
    health: &TaskHealth,
) -> TaskStep {
    if let Some(stopping) = facts.stopping {
        return stop(facts, stopping.clone());
    }
    let health = match health {
        TaskHealth::Unchecked => facts.probed_health.unwrap_or(health),
        TaskHealth::Starting if facts.has_passed_first_check => &TaskHealth::Healthy,
        _ => health,
    };
    let known = |state| {
        facts.status.state >= state
            && facts.status.container.as_deref() == Some(container)
            && facts.status.ports.as_deref().unwrap_or_default() == ports
    };
    let report_state = |state| {
        let already = facts.status.state == TaskState::Running;
        TaskStep::report(StatusChange {
            ready: if facts.has_ready_check || *health == TaskHealth::Starting {
                already && facts.status.ready
            } else {
                true
            },
            container: Some(container.clone()),
            ports: Some(ports.to_vec()),
            ..StatusChange::to_state(state)
        })
    };

    match health {
        TaskHealth::Exited if facts.status.ready => {
            TaskStep::report(StatusChange::to_state(facts.status.state))
        }
        TaskHealth::Exited => TaskStep::Watch,
        TaskHealth::Unhealthy { reason } => stop(facts, TaskStopReason::Unhealthy { reason: reason.clone() }),
        TaskHealth::Starting if known(TaskState::Starting) && facts.refresh_due => TaskStep::Refresh,
        TaskHealth::Unchecked | TaskHealth::Healthy if known(TaskState::Running) && facts.refresh_due => {
            TaskStep::Refresh
        }
        TaskHealth::Starting if known(TaskState::Starting) => TaskStep::Watch,
        // The container was restarted, so its process ID or ports differ from the reported ones, and its health check
        // has started again. Report the new values, but keep the state `Running`, because states never go back.
        TaskHealth::Starting if facts.status.state == TaskState::Running => report_state(TaskState::Running),
        TaskHealth::Starting => report_state(TaskState::Starting),
        // A task that this node has restarted has passed its health check again.
        TaskHealth::Healthy if !facts.status.ready && !facts.has_ready_check => {
            report_state(TaskState::Running)
        }
        TaskHealth::Unchecked | TaskHealth::Healthy if known(TaskState::Running) => TaskStep::Watch,
        TaskHealth::Unchecked | TaskHealth::Healthy => report_state(TaskState::Running),
    }
}

/// Returns the next step for stopping a running task. The steps have this order: refuse new connections, wait for open
/// connections, run the pre-stop command, send the stop signal.
fn stop(facts: &StepInput<'_>, why: TaskStopReason) -> TaskStep {
    match facts.stopping {
        None => TaskStep::BeginStop(why),
        // Wait for open connections only if the managers have requested the stop. Those of an unhealthy task are
        // unlikely to finish.
        Some(TaskStopReason::Requested) if facts.needs_drain => TaskStep::Drain,
        Some(_) if facts.needs_pre_stop => TaskStep::PreStop,
        Some(_) => TaskStep::Stop,
    }
}

fn ended(facts: &StepInput<'_>, exit: &TaskExit) -> TaskStep {
    let code = exit.code;
    let container = ContainerStatus { exit_code: Some(code), ..exit.container.clone() };
    let change = match facts.stopping {
        Some(TaskStopReason::Requested) if facts.desired >= TaskState::Shutdown => {
            StatusChange::to_state(TaskState::Shutdown)
        }
        Some(TaskStopReason::Unhealthy { reason }) => {
            StatusChange::failed(TaskState::Failed, TaskError::unhealthy(code, reason))
        }
        _ if code == 0 => StatusChange::to_state(TaskState::Complete),
        _ => StatusChange::failed(TaskState::Failed, TaskError::exited(code, &exit.reason)),
    };
    TaskStep::report(StatusChange { container: Some(container), ..change })
}

/// Returns the status change after a successful step. Only `Prepare` has one: it makes the task `Ready`. The result of
/// any other step is observed on the runtime.
pub fn after_success(step: &TaskStep, state: TaskState) -> Option<StatusChange> {
    let prepared = *step == TaskStep::Prepare && state == TaskState::Preparing;
    prepared.then(|| StatusChange::to_state(TaskState::Ready))
}

/// Decides whether to retry a failed step or to report the task as failed or rejected.
pub fn after_failure(step: &TaskStep, error: RunError, facts: &StepInput<'_>) -> StepFailure {
    let state = facts.status.state;
    let error = match error {
        RunError::Temporary(error) => return StepFailure::Retry { error },
        RunError::Fatal(error) => error,
    };
    let given_up = || {
        if state < TaskState::Starting {
            StepFailure::Report(Box::new(StatusChange::failed(TaskState::Rejected, error.clone())))
        } else {
            let error = error.clone().describe(|text| format!("starting container failed: {text}"));
            StepFailure::Report(Box::new(StatusChange::failed(TaskState::Failed, error)))
        }
    };
    match step {
        TaskStep::Prepare | TaskStep::Start if !facts.is_unassigned => given_up(),
        // The task may still be running. Reporting it as ended would release resources that it still uses.
        _ => StepFailure::Retry { error },
    }
}

/// Returns the delay before the next retry, after `failures` consecutive failures.
pub fn retry_pause(failures: u32) -> Duration {
    Backoff::new(STEP_RETRY_MIN, STEP_RETRY_MAX).pause_after(failures.saturating_sub(1))
}

impl TaskStep {
    fn report(change: StatusChange) -> Self {
        TaskStep::Report(Box::new(change))
    }
}

impl StatusChange {
    fn to_state(state: TaskState) -> Self {
        Self {
            state,
            message: String::new(),
            error: TaskError::default(),
            ready: false,
            container: None,
            ports: None,
        }
    }

    fn failed(state: TaskState, error: TaskError) -> Self {
        Self { error, ..Self::to_state(state) }
    }
}

#[cfg(test)]
mod tests;
