//! Runs the check that tells whether a task is the primary of its service.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending};
use model::object::TaskState;
use model::object::container::{ReadyCheck, ReadyProbe};
use model::object::task_error::TaskError;
use tokio::time::sleep;
use tracing::info;

use super::TaskRunner;
use crate::ready::{self, ReadyCheckError};

/// Pause between two checks. It adds to each failover. A command costs the engine much more than a request.
const REQUEST_PAUSE: Duration = Duration::from_millis(500);
const COMMAND_PAUSE: Duration = Duration::from_secs(1);
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);

impl TaskRunner {
    pub(super) fn primary_probe(&self) -> Option<&ReadyProbe> {
        self.desired.spec.service_labels.policy().primary_probe()
    }

    /// Returns `true` when the task has become the primary, and `false` when it has lost this role.
    pub(super) fn wait_for_other_role(&self) -> BoxFuture<'static, bool> {
        let probe = self.primary_probe().filter(|_| self.status.state == TaskState::Running);
        let (Some(probe), Some(runtime)) = (probe.cloned(), self.runtime.clone()) else {
            return pending().boxed();
        };
        let pause = if matches!(probe, ReadyProbe::Command(_)) { COMMAND_PAUSE } else { REQUEST_PAUSE };
        let check = ReadyCheck { probe, interval: pause, timeout: CHECK_TIME_MAX };
        let was_primary = self.status.primary_since.is_some();
        let shared = self.shared.clone();
        let task = self.task;
        Box::pin(async move {
            let mut addresses = None;
            loop {
                sleep(check.interval).await;
                if addresses.is_none() {
                    addresses = runtime.addresses(task).await.ok();
                }
                let Some(addresses) = &addresses else { continue };
                match ready::check(&*runtime, shared.port_owners(), task, Some(addresses), &check).await {
                    // Load or a hung engine alone must not disconnect all clients.
                    Err(ReadyCheckError::NoResponse(_)) => {}
                    result if result.is_ok() != was_primary => return result.is_ok(),
                    Ok(()) | Err(ReadyCheckError::Failed(_)) => {}
                }
            }
        })
    }

    /// The primary is always ready, because no other task could accept its connections.
    pub(super) fn set_role(&mut self, is_primary: bool) {
        info!(task.id = %self.task, is_primary, "role of task changed");
        self.status.primary_since = is_primary.then(|| self.shared.now());
        if is_primary && !self.status.ready {
            self.status.ready = true;
            self.status.error = TaskError::default();
        }
        self.publish();
    }
}
