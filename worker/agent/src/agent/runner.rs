//! Carries out the steps of one task on its runtime, one after the other. `next_step` decides which.
//!
//! A new desired state cancels a `Look` step, and also a `Prepare` step if the task must end. Other steps run to
//! completion, so that no work is left half done. A failing task does not delay other tasks, except while its steps
//! hold one of the permits that limit parallel steps (`slots`).
//!
//! Long because all steps share the state of the runner. `data` and `writers` contain the steps that protect data.

mod data;
mod end;
mod engine;
mod group;
mod health;
mod last_output;
mod listener;
mod primary;
mod project_files;
mod route_check;
mod running;
mod stop;
mod writers;

use std::sync::Arc;
use std::time::Duration;

use model::limits::{LOOK_TIME_MAX, REMOVE_TIME_MAX, STOP_GRACE_DEFAULT};
use model::metrics::Counter;
use model::object::service::RuntimeKind;
use model::object::task_error::TaskError;
use model::object::{TaskId, TaskState, TaskStatus};
use system::traces::TRACED;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{Instrument, debug, info, info_span, warn};

use self::health::ProbedHealth;
use crate::agent::AgentState;
use crate::payloads::{PayloadProblem, TaskPayloads, has_files, has_refreshing_files};
use crate::runtime::{ObservedTask, RunError, TaskRuntime, TaskSetup};
use crate::setup::task_setup;
use crate::task::local_restart::LocalRestarts;
use crate::task::next_step::{
    StatusChange, StepFailure, StepInput, TaskStep, TaskStopReason, after_failure, after_success, next_step,
    retry_pause,
};
use crate::task::order::{DesiredTask, end_ordered, intent_changed};
use crate::task::slots::{StepPermits, with_permit, with_temporary_permit};
use crate::task::table::TaskTable;

/// Maximum time that a runtime can take to start a task. After that, the start counts as failed and is retried.
const START_TIME_MAX: Duration = Duration::from_secs(120);
/// Maximum time that a runtime can take to stop a task, in addition to the grace period of the task.
const STOP_TIME_EXTRA_MAX: Duration = Duration::from_secs(60);
/// Minimum time between two progress reports for one step of a task.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// Length to which a node cuts the message and the error in the status of a task.
const STATUS_TEXT_BYTES_MAX: usize = 1 << 10;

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
    restarts: LocalRestarts,
    /// For a member: the local restarts of its main task before its own start.
    main_restarts: Option<u32>,
}

/// Steps that can fail. The metrics count the failures of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FallibleStep {
    Look,
    Prepare,
    Start,
    Refresh,
    Stop,
    Remove,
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

    async fn carry_out(&mut self, step: &TaskStep) -> Result<StepOutcome, RunError> {
        let Some(runtime) = self.runtime.clone() else {
            return Err(RunError::Temporary("no runtime for this kind of task".into()));
        };
        if let (TaskStep::Refresh, Some(PayloadProblem::Refused(reason))) = (step, &self.problem) {
            // The new secret or config is invalid. The running task keeps the current files until a valid version
            // arrives.
            self.status.error = truncated_error(reason.clone().into());
            self.failing = Some((FallibleStep::Refresh, 1));
            self.are_files_current = true;
            self.publish();
            return Ok(StepOutcome::Dropped);
        }
        if let (TaskStep::Prepare | TaskStep::Start, Some(PayloadProblem::Refused(reason))) =
            (step, &self.problem)
        {
            return Err(RunError::Fatal(reason.clone().into()));
        }
        match (step, self.setup.clone()) {
            (TaskStep::Look, _) => self.look(&*runtime).await,
            (TaskStep::Prepare, _) if self.waited_for_main(TaskTable::has_container).await => {
                Ok(StepOutcome::Dropped)
            }
            (TaskStep::Start, _) if self.waited_for_main(TaskTable::has_namespaces).await => {
                Ok(StepOutcome::Dropped)
            }
            (TaskStep::Prepare, Ok(setup)) if self.waited_for_data(&*runtime, &setup).await? => {
                Ok(StepOutcome::Dropped)
            }
            (TaskStep::Prepare, Ok(setup)) => self.prepare(&*runtime, &self.with_addresses(&setup)?).await,
            (TaskStep::Start, Ok(_)) if self.waited_for_writer().await => Ok(StepOutcome::Dropped),
            (TaskStep::Start, Ok(setup)) => {
                if self.waited_for_data(&*runtime, &setup).await?
                    || self.waited_for_foreign_writer(&*runtime, &setup).await?
                    || self.waited_for_lease(&*runtime).await?
                {
                    return Ok(StepOutcome::Dropped);
                }

                self.take_data_into_use(&*runtime, &setup).await?;
                // Wait until the journal contains the task's state `Starting`. Otherwise, the daemon could start the task
                // a second time after a restart.
                self.shared.wait_until_written(self.written_at).await.map_err(RunError::Temporary)?;
                let slots = self.slots.clone();
                let start = with_timeout(START_TIME_MAX, "start", self.start_with_lease(&*runtime, &setup));
                if let Err(error) = slots.with_start_permit(setup.sandbox.as_deref(), start).await {
                    return Err(self.excuse_start_without_main(&*runtime, error).await);
                }
                self.observed = None;
                Ok(StepOutcome::Success)
            }
            (TaskStep::Refresh, Ok(setup)) => {
                let slots = self.slots.clone();
                let refresh = with_timeout(START_TIME_MAX, "refresh", runtime.refresh_files(&setup));
                with_permit(&slots.look, refresh).await?;
                self.are_files_current = true;
                Ok(StepOutcome::Success)
            }
            (TaskStep::Stop, Ok(setup)) => {
                self.wait_for_turn_to_stop().await;
                let slots = self.slots.clone();
                let limit = grace(&setup).saturating_add(STOP_TIME_EXTRA_MAX);
                let stop = with_timeout(limit, "stop", runtime.stop(&setup));
                with_temporary_permit(&slots.stop, stop).await.map(|()| self.observed = None)?;
                Ok(StepOutcome::Success)
            }
            // Without a valid setup, the stop signal and the grace period are unknown. The task is then removed without
            // a regular stop.
            (TaskStep::Remove, _) | (TaskStep::Stop, Err(_)) => {
                if self.status.container.is_some() {
                    let DesiredTask { assigned, spec, .. } = &self.desired;
                    Box::pin(self.shared.saved_logs.save(&*runtime, assigned, &spec.task)).await;
                }
                let slots = self.slots.clone();
                let remove = with_timeout(REMOVE_TIME_MAX, "remove", runtime.remove(self.task));
                with_temporary_permit(&slots.stop, remove).await?;
                self.observed = Some(ObservedTask::Absent);
                Ok(StepOutcome::Success)
            }
            (TaskStep::Prepare | TaskStep::Start | TaskStep::Refresh, Err(error)) => {
                Err(RunError::Fatal(error))
            }
            (
                TaskStep::Report(_)
                | TaskStep::Watch
                | TaskStep::BeginStop(_)
                | TaskStep::Drain
                | TaskStep::PreStop
                | TaskStep::Forget
                | TaskStep::Wait,
                _,
            ) => Ok(StepOutcome::Dropped),
        }
    }

    async fn look(&mut self, runtime: &dyn TaskRuntime) -> Result<StepOutcome, RunError> {
        let slots = self.slots.clone();
        let intent = self.desired.intent();
        let looking = with_permit(&slots.look, with_timeout(LOOK_TIME_MAX, "look", runtime.look(self.task)));
        tokio::select! {
            seen = looking => {
                self.observed = Some(seen?);
                Ok(StepOutcome::Success)
            }
            () = intent_changed(&mut self.desired_updates, intent) => Ok(StepOutcome::Dropped),
        }
    }

    /// Adds the task's cluster addresses to its setup. A container waits for them, because it cannot get them later.
    fn with_addresses(&self, setup: &TaskSetup) -> Result<TaskSetup, RunError> {
        let addresses = self.shared.cluster_addresses(self.task);
        let is_container = setup.spec.runtime == RuntimeKind::Container;
        if addresses.is_none() && is_container && setup.spec.cluster_networks().next().is_some() {
            return Err(RunError::Temporary("waiting for a manager to send the task's addresses".into()));
        }
        Ok(TaskSetup { addresses: addresses.unwrap_or_default(), ..setup.clone() })
    }

    /// Prepares the task and reports the progress. Stops immediately if the task must end. A change of the desired
    /// state from `Ready` to `Running`, as during an update, does not interrupt the preparation, because that would
    /// cancel the transfer of an image.
    async fn prepare(
        &mut self,
        runtime: &dyn TaskRuntime,
        setup: &TaskSetup,
    ) -> Result<StepOutcome, RunError> {
        let (sender, mut progress) = watch::channel(String::new());
        let report_progress = |text: String| drop(sender.send_replace(text));
        let slots = self.slots.clone();
        let preparing = with_permit(
            &slots.prepare,
            with_temporary_permit(&slots.start, runtime.prepare(setup, &report_progress)),
        );
        let mut preparing = std::pin::pin!(preparing);
        let mut not_before = Instant::now();
        loop {
            let text = async {
                tokio::time::sleep_until(not_before).await;
                match progress.changed().await {
                    Ok(()) => progress.borrow_and_update().clone(),
                    Err(_) => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = end_ordered(&mut self.desired_updates) => return Ok(StepOutcome::Dropped),
                prepared = &mut preparing => {
                    prepared?;
                    self.observed = Some(ObservedTask::Prepared);
                    return Ok(StepOutcome::Success);
                }
                text = text => {
                    not_before = Instant::now() + PROGRESS_PERIOD;
                    self.status.message = truncated(text);
                    self.publish();
                }
            }
        }
    }

    fn grace(&self) -> Duration {
        self.setup.as_ref().map_or(STOP_GRACE_DEFAULT, |setup| grace(setup))
    }

    fn succeeded(&mut self, step: &TaskStep, kind: Option<FallibleStep>) {
        self.succeeded_step = kind.filter(|kind| *kind != FallibleStep::Look);
        if let Some(change) = after_success(step, self.status.state) {
            self.report(&change);
        }
        if let (Some((failing, _)), Some(kind)) = (self.failing, kind)
            && failing == kind
        {
            self.failing = None;
            if !self.status.error.is_empty() && !self.status.state.is_final() {
                self.status.error = TaskError::default();
                self.publish();
            }
        }
    }

    /// Handles a failed step: reports the task as failed, or shows the error in its status and waits before a retry.
    async fn failed(&mut self, step: &TaskStep, kind: Option<FallibleStep>, error: RunError) {
        if let Some(kind) = kind {
            FAILURES[kind as usize].add(1);
        }
        let failure = after_failure(step, error, &self.facts());
        self.observed = None;
        let error = match failure {
            StepFailure::Report(change) => return self.report(&change),
            StepFailure::Retry { error } => error,
        };
        let before = self.failing.filter(|(failing, _)| Some(*failing) == kind).map_or(0, |(_, times)| times);
        let times = before.saturating_add(1);
        self.failing = kind.map(|kind| (kind, times));
        debug!(task.id = %self.task, %error, times, "task step failed, retrying");
        self.wait_with_error(error, self.shared.with_jitter(retry_pause(times))).await;
    }

    fn report(&mut self, change: &StatusChange) {
        let before = self.status.state;
        // A task's state never goes back. If the observed state is an earlier one, the reported state remains.
        if before.advance(change.state).is_err() {
            return debug!(task.id = %self.task, from = %before, to = %change.state, "ignored earlier task state");
        }
        self.succeeded_step = None;
        let error = self.with_expired_lease(change);
        let status = &mut self.status;
        status.state = change.state;
        status.message = truncated(change.message.clone());
        status.error = truncated_error(error);
        status.ready = change.ready;
        if let Some(container) = &change.container {
            status.container = Some(Box::new(container.clone()));
        }
        if let Some(ports) = &change.ports {
            status.ports = (!ports.is_empty()).then(|| ports.clone().into_boxed_slice());
        }
        if status.state == TaskState::Running && before != TaskState::Running {
            self.next_check = Instant::now();
            self.running_since = Instant::now();
        }
        let error = &*self.status.error;
        info!(task.id = %self.task, from = %before, to = %change.state, error, "task state changed");
        self.publish();
    }

    fn publish(&mut self) {
        self.status.at = self.shared.now();
        // A task that stops, ends or restarts loses its role.
        self.status.primary_since.take_if(|_| !self.status.ready);
        self.written_at = self.shared.record_status(self.task, &self.status, self.stopping.as_ref());
    }
}

/// Returns the number of failed steps on this node for each kind of step.
pub fn failed_steps() -> impl Iterator<Item = (&'static str, u64)> {
    FallibleStep::ALL.iter().zip(&FAILURES).map(|(kind, count)| (kind.word(), count.get()))
}

static FAILURES: [Counter; FallibleStep::ALL.len()] = [const { Counter::new() }; FallibleStep::ALL.len()];

impl FallibleStep {
    /// All kinds in the order of their declaration, which is also the order of `FAILURES`.
    const ALL: [FallibleStep; 6] = [
        FallibleStep::Look,
        FallibleStep::Prepare,
        FallibleStep::Start,
        FallibleStep::Refresh,
        FallibleStep::Stop,
        FallibleStep::Remove,
    ];

    fn of(step: &TaskStep) -> Option<Self> {
        match step {
            TaskStep::Look => Some(FallibleStep::Look),
            TaskStep::Prepare => Some(FallibleStep::Prepare),
            TaskStep::Start => Some(FallibleStep::Start),
            TaskStep::Refresh => Some(FallibleStep::Refresh),
            TaskStep::Stop => Some(FallibleStep::Stop),
            TaskStep::Remove => Some(FallibleStep::Remove),
            TaskStep::Report(_)
            | TaskStep::Watch
            | TaskStep::BeginStop(_)
            | TaskStep::Drain
            | TaskStep::PreStop
            | TaskStep::Forget
            | TaskStep::Wait => None,
        }
    }

    fn word(self) -> &'static str {
        match self {
            FallibleStep::Look => "looking",
            FallibleStep::Prepare => "preparing",
            FallibleStep::Start => "starting",
            FallibleStep::Refresh => "refreshing",
            FallibleStep::Stop => "stopping",
            FallibleStep::Remove => "removing",
        }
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

/// Truncates a text for a task's status to `STATUS_TEXT_BYTES_MAX`.
fn truncated_error(error: TaskError) -> TaskError {
    error.map_texts(|text| truncated(text).into())
}

fn truncated(mut text: String) -> Box<str> {
    if text.len() > STATUS_TEXT_BYTES_MAX {
        let mut end = STATUS_TEXT_BYTES_MAX;
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        text.push('…');
    }
    text.into()
}
