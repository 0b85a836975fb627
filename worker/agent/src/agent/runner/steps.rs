//! Carries out the steps that call the runtime, each with a permit and a time limit.

use std::time::Duration;

use model::limits::{LOOK_TIME_MAX, REMOVE_TIME_MAX};
use model::object::service::RuntimeKind;
use tokio::sync::watch;
use tokio::time::Instant;

use super::status::{FallibleStep, truncated, truncated_error};
use super::{START_TIME_MAX, StepOutcome, TaskRunner, grace, with_timeout};
use crate::payloads::PayloadProblem;
use crate::runtime::{ObservedTask, RunError, TaskRuntime, TaskSetup};
use crate::task::next_step::TaskStep;
use crate::task::order::{DesiredTask, end_ordered, intent_changed};
use crate::task::slots::{with_permit, with_temporary_permit};
use crate::task::table::TaskTable;

/// Maximum time that a runtime can take to stop a task, in addition to the grace period of the task.
const STOP_TIME_EXTRA_MAX: Duration = Duration::from_secs(60);
/// Minimum time between two progress reports for one step of a task.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);

impl TaskRunner {
    pub(super) async fn carry_out(&mut self, step: &TaskStep) -> Result<StepOutcome, RunError> {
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

    pub(super) async fn look(&mut self, runtime: &dyn TaskRuntime) -> Result<StepOutcome, RunError> {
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
    pub(super) fn with_addresses(&self, setup: &TaskSetup) -> Result<TaskSetup, RunError> {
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
    pub(super) async fn prepare(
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
}
