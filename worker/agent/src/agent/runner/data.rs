//! Delays the creation and the start of a task until this node has its data. Every task passes through these steps,
//! regardless of the records of the managers.

use std::time::Duration;

use model::limits::LOOK_TIME_MAX;
use model::object::task_error::{TaskCause, TaskError};
use tokio::time::timeout;

use super::status::truncated_error;
use super::{TaskRunner, with_timeout};
use crate::runtime::{RunError, TaskRuntime, TaskSetup};
use crate::task::order::intent_changed;

/// Pause between two checks of data that cannot be used. A user can repair it at any time.
const CHECK_PAUSE: Duration = Duration::from_secs(2);

impl TaskRunner {
    /// Checks the data of the task. If the task must not use it, reports the reason, waits before the next attempt and
    /// returns `true`.
    pub(super) async fn waited_for_data(
        &mut self,
        runtime: &dyn TaskRuntime,
        setup: &TaskSetup,
    ) -> Result<bool, RunError> {
        let checked = with_timeout(LOOK_TIME_MAX, "check data", runtime.check_data(setup)).await;
        self.waited_for(TaskCause::UnusableData, checked).await
    }

    /// Like `waited_for_data`, for a container that this node does not manage.
    pub(super) async fn waited_for_foreign_writer(
        &mut self,
        runtime: &dyn TaskRuntime,
        setup: &TaskSetup,
    ) -> Result<bool, RunError> {
        let checked = self.check_foreign_writers(runtime, setup).await;
        self.waited_for(TaskCause::ForeignWriter, checked).await
    }

    async fn waited_for(
        &mut self,
        cause: TaskCause,
        checked: Result<(), RunError>,
    ) -> Result<bool, RunError> {
        match checked {
            Ok(()) => {
                self.clear_error(cause);
                Ok(false)
            }
            Err(RunError::Temporary(error)) if error.cause() == Some(cause) => {
                self.wait_with_error(error, CHECK_PAUSE).await;
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }

    /// Stamps the checked data, and reports it to the managers.
    pub(super) async fn take_data_into_use(
        &mut self,
        runtime: &dyn TaskRuntime,
        setup: &TaskSetup,
    ) -> Result<(), RunError> {
        let used = with_timeout(LOOK_TIME_MAX, "stamp data", runtime.take_data_into_use(setup)).await?;
        if used.as_ref() != self.status.data.as_deref() {
            self.status.data = used.map(Box::new);
            self.publish();
        }
        Ok(())
    }

    /// Reports why the task cannot start, and waits for `pause` or until its desired state changes.
    pub(super) async fn wait_with_error(&mut self, error: TaskError, pause: Duration) {
        self.set_error(error);
        let _ = timeout(pause, intent_changed(&mut self.desired_updates, self.desired.intent())).await;
    }

    pub(super) fn clear_error(&mut self, cause: TaskCause) {
        if self.status.error.cause() == Some(cause) {
            self.set_error(TaskError::default());
        }
    }

    pub(super) fn set_error(&mut self, error: TaskError) {
        let error = truncated_error(error);
        if error != self.status.error {
            self.status.error = error;
            self.publish();
        }
    }
}
