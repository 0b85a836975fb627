//! Turns the results of steps into the status of a task, and counts the failed steps.

use model::metrics::Counter;
use model::object::TaskState;
use model::object::task_error::TaskError;
use tokio::time::Instant;
use tracing::{debug, info};

use super::TaskRunner;
use crate::runtime::RunError;
use crate::task::hidden_options::hide_options;
use crate::task::next_step::{
    StatusChange, StepFailure, TaskStep, after_failure, after_success, retry_pause,
};

/// Length to which a node cuts the message and the error in the status of a task.
const STATUS_TEXT_BYTES_MAX: usize = 1 << 10;

/// Steps that can fail. The metrics count the failures of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FallibleStep {
    Look,
    Prepare,
    Start,
    Refresh,
    Stop,
    Remove,
}

impl TaskRunner {
    pub(super) fn succeeded(&mut self, step: &TaskStep, kind: Option<FallibleStep>) {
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
    pub(super) async fn failed(&mut self, step: &TaskStep, kind: Option<FallibleStep>, error: RunError) {
        if let Some(kind) = kind {
            FAILURES[kind as usize].add(1);
        }
        let error = error.describe(|text| hide_options(text, &self.desired.spec.task));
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

    pub(super) fn report(&mut self, change: &StatusChange) {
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

    pub(super) fn publish(&mut self) {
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

    pub(super) fn of(step: &TaskStep) -> Option<Self> {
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

    pub(super) fn word(self) -> &'static str {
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

/// Truncates a text for a task's status to `STATUS_TEXT_BYTES_MAX`.
pub(super) fn truncated_error(error: TaskError) -> TaskError {
    error.map_texts(|text| truncated(text).into())
}

pub(super) fn truncated(mut text: String) -> Box<str> {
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
