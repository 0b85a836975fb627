//! Runs the first health checks of a container on an engine that would wait for a whole interval.
//!
//! The task gets no connections until then, so each update of a database would be an outage of 30 seconds.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending};
use model::object::container::{ReadyCheck, ReadyProbe};
use tokio::time::{Instant, sleep};

use super::TaskRunner;
use crate::ready;
use crate::runtime::health::{HealthChecks, command};
use crate::runtime::{ObservedTask, TaskHealth};

/// With an interval up to this one, the checks of the engine are early enough.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);

impl TaskRunner {
    /// Returns when the task has passed its health check. Never returns if the runtime will report this in time.
    pub(super) fn wait_for_first_health(&self) -> BoxFuture<'static, ()> {
        let is_starting =
            matches!(self.observed, Some(ObservedTask::Running { health: TaskHealth::Starting, .. }));
        let settings = self.desired.spec.task.container.health.as_ref().filter(|settings| {
            let is_long = settings.interval.is_zero() || settings.interval > SHORT_INTERVAL;
            is_starting && is_long && !self.has_passed_first_check
        });
        let (Some(settings), Some(command), Some(runtime)) =
            (settings, settings.and_then(command), self.runtime.clone())
        else {
            return pending().boxed();
        };
        let checks = HealthChecks::new(settings, TaskHealth::Starting);
        let check = ReadyCheck {
            probe: ReadyProbe::Command(command),
            interval: Duration::ZERO,
            timeout: checks.timeout(),
        };
        let (shared, task, started_at) = (self.shared.clone(), self.task, Instant::now());
        Box::pin(async move {
            if !runtime.delays_first_health_check().await {
                return pending().await;
            }
            while ready::check(&*runtime, shared.port_owners(), task, None, &check).await.is_err() {
                sleep(checks.pause(started_at.elapsed())).await;
            }
        })
    }
}
