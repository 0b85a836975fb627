//! Carries out the steps of one task on its runtime, one after the other. `next_step` decides which.
//!
//! A new desired state cancels a `Look` step, and also a `Prepare` step if the task must end. Other steps run to
//! completion, so that no work is left half done. A failing task does not delay other tasks, except while its steps
//! hold one of the permits that limit parallel steps (`slots`).
//!
//! `steps` calls the runtime, and `status` reports the results. `data` and `writers` contain the steps that protect data.

mod data;
mod end;
mod engine;
mod first_health;
mod group;
mod health;
mod last_output;
mod listener;
mod primary;
mod project_files;
mod route_check;
mod running;
mod status;
mod steps;
mod stop;
mod writers;

use std::sync::Arc;
use std::time::Duration;

use model::limits::{LOOK_TIME_MAX, STOP_GRACE_DEFAULT};
use model::object::service::RuntimeKind;
use model::object::task_error::TaskError;
use model::object::{TaskId, TaskState, TaskStatus};
use system::traces::TRACED;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{Instrument, info_span, warn};

use self::health::ProbedHealth;
use self::status::FallibleStep;
pub use self::status::failed_steps;
use crate::agent::AgentState;
use crate::payloads::{PayloadProblem, TaskPayloads, has_files, has_refreshing_files};
use crate::runtime::{ObservedTask, RunError, TaskRuntime, TaskSetup};
use crate::setup::task_setup;
use crate::task::local_restart::LocalRestarts;
use crate::task::next_step::{StatusChange, StepInput, TaskStep, TaskStopReason, next_step};
use crate::task::order::DesiredTask;
use crate::task::slots::StepPermits;

/// Maximum time that a runtime can take to start a task. After that, the start counts as failed and is retried.
const START_TIME_MAX: Duration = Duration::from_secs(120);

pub struct TaskRunner {
    shared: Arc<AgentState>,
    task: TaskId,
    runtime: Option<Arc<dyn TaskRuntime>>,
    slots: Arc<StepPermits>,
    desired_updates: watch::Receiver<DesiredTask>,
    desired: DesiredTask,
    setup: Result<Arc<TaskSetup>, TaskError>,
    /// Why the files with the task's secrets and configs cannot be created, or `None` if they can.
    problem: Option<PayloadProblem>,
    /// `true` if the runtime has the secrets and configs from `setup`, as far as the runner knows.
    are_files_current: bool,
    /// `true` after the task's secrets and configs were deleted, because the task has ended and no longer needs them.
    are_files_deleted: bool,
    status: TaskStatus,
    stopping: Option<TaskStopReason>,
    observed: Option<ObservedTask>,
    drained: bool,
    pre_stop_done: bool,
    /// The step that currently fails, and the number of its consecutive failures.
    failing: Option<(FallibleStep, u32)>,
    /// The last step that succeeded. If `next_step` returns the same step again, the step had no effect.
    succeeded_step: Option<FallibleStep>,
    /// Number of the last status change of the task. The journal contains this change as soon as the journal has
    /// reached this number.
    written_at: u64,
    next_check: Instant,
    /// `true` after the first successful readiness check.
    was_ready: bool,
    /// Result of the last readiness check that has returned one. It applies while the engine hangs.
    has_passed_check: bool,
    /// Time at which this runner has observed for the first time that the task is running.
    running_since: Instant,
    health: Option<ProbedHealth>,
    /// `true` if the task is known to be healthy, even if its runtime has not checked it yet.
    has_passed_first_check: bool,
    restarts: LocalRestarts,
    /// For a member: the local restarts of its main task before its own start.
    main_restarts: Option<u32>,
}

/// Result of a step that did not fail.
enum StepOutcome {
    Success,
    /// The step was cancelled because the desired state changed, or `Refresh` was skipped because a new secret or
    /// config is invalid. `next_step` must decide again.
    Dropped,
}

impl TaskRunner {
    pub fn new(
        shared: Arc<AgentState>,
        orders: watch::Receiver<DesiredTask>,
        status: TaskStatus,
        stopping: Option<TaskStopReason>,
    ) -> Self {
        let order = orders.borrow().clone();
        let kind = order.spec.task.runtime;
        let was_ready = status.ready;
        let mut runner = Self {
            task: order.assigned.id,
            runtime: shared.runtime(kind),
            slots: shared.slots(kind),
            setup: Err(TaskError::default()),
            problem: None,
            are_files_current: false,
            are_files_deleted: false,
            health: ProbedHealth::of(&order, status.state),
            has_passed_first_check: status.ready,
            desired_updates: orders,
            desired: order,
            status,
            stopping,
            observed: None,
            drained: false,
            pre_stop_done: false,
            failing: None,
            succeeded_step: None,
            written_at: 0,
            next_check: Instant::now(),
            was_ready,
            has_passed_check: was_ready,
            running_since: Instant::now(),
            restarts: LocalRestarts::default(),
            main_restarts: None,
            shared,
        };
        runner.set_up();
        runner
    }

    /// Carries out steps until nothing is left of the task on this node, or until the agent drops the task's entry.
    pub async fn run(mut self) {
        while self.desired_updates.has_changed().is_ok() {
            self.update_desired();
            // A worker responds to some requests of its tasks without a manager, so it must end their access itself.
            if let Some(runtime) = self.runtime.as_ref().filter(|_| self.desired.must_end()) {
                runtime.end_api_access(self.task);
            }
            if self.status.state.is_final() && !self.are_files_deleted {
                self.release().await;
            }
            self.update_impairment();
            let step = next_step(&self.facts());
            match &step {
                TaskStep::Forget => {
                    self.release().await;
                    return self.shared.forget(self.task);
                }
                TaskStep::Wait => {
                    if self.desired_updates.changed().await.is_err() {
                        return;
                    }
                    continue;
                }
                TaskStep::Report(change) if change.state.is_final() => {
                    Box::pin(self.end(StatusChange::clone(change))).await;
                    continue;
                }
                TaskStep::Report(change) => {
                    self.report(change);
                    continue;
                }
                TaskStep::BeginStop(why) => {
                    self.stopping = Some(why.clone());
                    self.status.ready = false;
                    self.publish();
                    continue;
                }
                TaskStep::Watch => {
                    self.watch().await;
                    continue;
                }
                TaskStep::Drain => {
                    self.drain().await;
                    continue;
                }
                TaskStep::PreStop => {
                    self.run_pre_stop().await;
                    continue;
                }
                TaskStep::Look
                | TaskStep::Prepare
                | TaskStep::Start
                | TaskStep::Refresh
                | TaskStep::Stop
                | TaskStep::Remove => {}
            }
            let kind = FallibleStep::of(&step);
            let result = match kind {
                // The same step succeeded before but is still due. Treating this as a failure avoids a busy loop.
                Some(kind) if self.succeeded_step.take() == Some(kind) => {
                    Err(RunError::Temporary(format!("{} had no effect", kind.word()).into()))
                }
                _ => {
                    let span = info_span!(
                        target: TRACED,
                        "step",
                        otel.name = kind.map(FallibleStep::word),
                        swarm.task.id = %self.task,
                        swarm.service.name = self.desired.spec.service_name,
                    );
                    self.carry_out(&step).instrument(span).await
                }
            };
            match result {
                Ok(StepOutcome::Success) => self.succeeded(&step, kind),
                Ok(StepOutcome::Dropped) => self.observed = None,
                Err(error) => self.failed(&step, kind, error).await,
            }
        }
    }

    fn is_container(&self) -> bool {
        self.desired.spec.task.runtime == RuntimeKind::Container
    }

    fn facts(&self) -> StepInput<'_> {
        let container = &self.desired.spec.task.container;
        let refusal = match (&self.runtime, &self.setup, &self.problem) {
            (None, ..) => Some("no runtime for this kind of task"),
            (Some(_), Err(error), _) => Some(&**error),
            // This node rejects a new task with an invalid secret or config. For a task that it has already accepted,
            // the step that needs the secret or config fails instead.
            (Some(_), Ok(_), Some(PayloadProblem::Refused(reason)))
                if self.status.state < TaskState::Accepted =>
            {
                Some(reason.as_str())
            }
            (Some(_), Ok(_), _) => None,
        };
        let missing = match &self.problem {
            Some(PayloadProblem::Missing(reason)) => Some(reason),
            Some(PayloadProblem::Refused(_)) | None => None,
        };
        StepInput {
            desired: self.desired.assigned.desired,
            is_unassigned: self.desired.is_unassigned,
            status: &self.status,
            observed: self.observed.as_ref(),
            stopping: self.stopping.as_ref(),
            needs_drain: self.needs_drain(),
            needs_pre_stop: !container.extra.pre_stop.is_empty() && !self.pre_stop_done && self.setup.is_ok(),
            refusal,
            no_runtime: self.runtime.is_none(),
            lacks_credentials: self.desired.lacks_credentials,
            missing_payload: missing,
            refresh_due: !self.are_files_current && missing.is_none() && has_refreshing_files(container),
            has_ready_check: self.ready_check().is_some(),
            has_passed_first_check: self.has_passed_first_check,
            probed_health: self.health.as_ref().map(|health| &health.current),
        }
    }

    fn update_desired(&mut self) {
        // Compare the values, because `has_changed()` would miss changes that `intent_changed` has already marked as
        // seen.
        let order = self.desired_updates.borrow_and_update().clone();
        if order.is_same(&self.desired) {
            return;
        }
        let is_renewed = !Arc::ptr_eq(&order.spec, &self.desired.spec)
            || order.payloads != self.desired.payloads
            || order.assigned.data != self.desired.assigned.data;
        if order.intent() != self.desired.intent() {
            self.failing = None;
            self.succeeded_step = None;
        }
        self.desired = order;
        if is_renewed {
            // The spec, secrets or configs of the task have changed, so `Refresh` can be due again. Forget the last
            // successful step. Otherwise, the second `Refresh` would be reported as 'had no effect'.
            self.succeeded_step = None;
            self.set_up();
        }
    }

    fn set_up(&mut self) {
        self.are_files_current = false;
        let nothing = TaskPayloads::default();
        let is_over = self.are_files_deleted || self.status.state.is_final();
        let payloads = if is_over { &nothing } else { &self.desired.payloads };
        match task_setup(&self.desired.assigned, &self.desired.spec, payloads, self.shared.local_node()) {
            Ok((setup, problem)) => (self.setup, self.problem) = (Ok(Arc::new(setup)), problem),
            Err(error) => (self.setup, self.problem) = (Err(error.to_string().into()), None),
        }
    }

    /// Releases the task's lease, and deletes its secrets and configs from the runtime and from memory. If the runtime is
    /// unavailable, they are deleted when the task is removed.
    async fn release(&mut self) {
        self.are_files_deleted = true;
        self.set_up();
        if let Some(leases) = self.leases() {
            leases.release(self.task).await;
        }
        let Some(runtime) = &self.runtime else { return };
        if !has_files(&self.desired.spec.task.container) {
            return;
        }
        let released = with_timeout(LOOK_TIME_MAX, "release", runtime.delete_files(self.task)).await;
        if let Err(error) = released {
            warn!(task.id = %self.task, %error, "could not delete secrets and configs of an ended task");
        }
    }

    fn grace(&self) -> Duration {
        self.setup.as_ref().map_or(STOP_GRACE_DEFAULT, |setup| grace(setup))
    }
}

async fn with_timeout<T>(
    limit: Duration,
    what: &str,
    work: impl Future<Output = Result<T, RunError>>,
) -> Result<T, RunError> {
    match tokio::time::timeout(limit, work).await {
        Ok(done) => done,
        Err(_) => Err(RunError::Temporary(
            format!("{what}: the runtime timed out after {} s", limit.as_secs()).into(),
        )),
    }
}

fn grace(setup: &TaskSetup) -> Duration {
    setup.spec.container.stop_grace_period.unwrap_or(STOP_GRACE_DEFAULT)
}
