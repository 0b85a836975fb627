//! Handles the end of a task: finds out whether the program has ended by itself, and restarts it if no leader responds.
//!
//! A reported end is final, and a session can outlive its leader by seconds. The node therefore first reports that the task
//! is not ready. If the managers acknowledge this, they have a leader and a quorum, and get the end.

use std::time::Duration;

use model::limits::LOOK_TIME_MAX;
use model::object::TaskState;
use model::object::task_error::{TaskCause, TaskError};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::group::wait_until;
use super::health::ProbedHealth;
use super::status::FallibleStep;
use super::{START_TIME_MAX, TaskRunner, with_timeout};
use crate::describe::mounted_network_folders;
use crate::runtime::{ObservedTask, RunError, TaskRuntime};
use crate::task::local_restart::{TaskEnd, needs_leader};
use crate::task::next_step::{StatusChange, TaskStep};
use crate::task::order::intent_changed;

/// Time in which a leader must respond, even if the restart delay is shorter. An election takes less.
const ACKNOWLEDGEMENT_WAIT: Duration = Duration::from_secs(3);

impl TaskRunner {
    /// Reports a final state, unless this node takes care of the restart.
    pub(super) async fn end(&mut self, mut change: StatusChange) {
        if let (Some(runtime), Some(ObservedTask::Ended(exit))) = (self.runtime.clone(), &self.observed) {
            if self.stopping.is_none() {
                let is_job = self.desired.assigned.job_iteration.is_some();
                match with_timeout(LOOK_TIME_MAX, "look", runtime.was_interrupted(self.task, is_job)).await {
                    Ok(true) => {
                        change.state = TaskState::Failed;
                        change.error = TaskError::interrupted(exit.code);
                    }
                    Ok(false) => {}
                    Err(error) => {
                        self.report_exit(&change);
                        return self.failed(&TaskStep::Look, Some(FallibleStep::Look), error).await;
                    }
                }
            }
            if self.followed_main(&*runtime, &change).await
                || self.waited_for_leader(&*runtime, &change).await
            {
                self.observed = None;
                return;
            }
        }
        self.compare_files_of_ended_task().await;
        self.keep_last_output(&change).await;
        self.report(&change);
    }

    /// Restarts a member after this node has restarted its main task. As in a new group, its own policy does not apply.
    async fn followed_main(&mut self, runtime: &dyn TaskRuntime, change: &StatusChange) -> bool {
        if !self.was_main_restarted() || needs_leader(&self.desired, mounted_network_folders) {
            return false;
        }
        self.report_exit(change);
        self.restart(runtime).await.is_ok()
    }

    /// Returns `false` if the managers decide about the restart. Otherwise, tries to restart the task after its delay.
    async fn waited_for_leader(&mut self, runtime: &dyn TaskRuntime, change: &StatusChange) -> bool {
        let end = match change.error.cause() {
            None => TaskEnd::Completed,
            Some(TaskCause::Interrupted) => TaskEnd::Interrupted,
            Some(_) => TaskEnd::Failed,
        };
        let policy = self.desired.spec.task.restart.clone().unwrap_or_default();
        let delay = self.restarts.delay(&policy, end, self.shared.clock.monotonic());
        let Some(delay) = delay.filter(|_| !needs_leader(&self.desired, mounted_network_folders)) else {
            return false;
        };

        self.report_exit(change);
        let task = self.task;
        tokio::select! {
            biased;
            () = wait_until(&self.shared, |table| table.outbox.is_acknowledged(task)) => return false,
            () = intent_changed(&mut self.desired_updates, self.desired.intent()) => return false,
            () = sleep(delay.max(ACKNOWLEDGEMENT_WAIT)) => {}
        }
        match self.restart(runtime).await {
            Ok(()) => {
                info!(task.id = %task, error = &*change.error, "task restarted without a leader");
                self.restarts.record_restart(end, self.shared.clock.monotonic());
            }
            Err(error) => warn!(task.id = %task, %error, "could not restart a task without a leader"),
        }
        true
    }

    /// Takes the task out of the routing mesh, without changing its state.
    fn report_exit(&mut self, change: &StatusChange) {
        self.status.ready = false;
        self.status.container = change.container.clone().map(Box::new);
        self.publish();
    }

    async fn restart(&mut self, runtime: &dyn TaskRuntime) -> Result<(), RunError> {
        let setup = self.setup.clone().map_err(RunError::Fatal)?;
        // A missing secret or config only prevents the restart of a process. A container keeps these files, even if a
        // restarted daemon no longer has them.
        if self.problem.is_some() && !self.is_container() {
            return Err(RunError::Temporary("a secret or config is missing".into()));
        }
        with_timeout(LOOK_TIME_MAX, "check data", runtime.check_data(&setup)).await?;
        self.check_foreign_writers(runtime, &setup).await?;

        self.stopping = None;
        self.pre_stop_done = false;
        self.main_restarts = None;
        self.health = ProbedHealth::of(&self.desired, TaskState::Starting);
        self.has_passed_first_check = false;
        self.running_since = Instant::now();
        let setup = self.with_addresses(&setup).map_or(setup, Into::into);
        let restart = with_timeout(START_TIME_MAX, "restart", runtime.restart(&setup));
        self.slots.with_start_permit(setup.sandbox.as_deref(), restart).await?;
        self.shared.with_entry(self.task, |entry| {
            entry.local_restarts += 1;
            entry.addresses = Default::default();
        });
        self.publish();
        Ok(())
    }
}
