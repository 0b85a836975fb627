//! The steps before the stop signal: waits for the connections of the task, and runs its pre-stop command.

use model::object::ports::PublishMode;
use model::wire::mesh::RoutedEndpoint;
use tracing::{debug, info};

use super::{TaskRunner, grace};

impl TaskRunner {
    /// The only task of an internal service, such as a database, stops at once. Its clients would otherwise wait longer for
    /// its successor.
    pub(super) fn needs_drain(&self) -> bool {
        let service = self.desired.assigned.service;
        let is_published = || self.desired.spec.ports.iter().any(|port| port.mode == PublishMode::Ingress);
        let is_routed = || self.shared.http.borrow().has_routes_of(service);
        self.stopping.is_some() && !self.drained && (is_published() || is_routed() || self.has_substitute())
    }

    /// Waits until the task's connections through the routing mesh no longer need it, for at most the grace period.
    pub(super) async fn drain(&mut self) {
        self.drained = true;
        self.observed = None;
        let open = self.shared.traffic().drain(self.task, self.grace(), self.has_substitute()).await;
        if open > 0 {
            info!(task.id = %self.task, open, "stopping task with open connections");
        }
    }

    /// Returns `true` if another task of the service accepts new connections. A standby only does so after the primary has stopped.
    fn has_substitute(&self) -> bool {
        if self.primary_probe().is_some() {
            return false;
        }
        let table = self.shared.table();
        let known = table.assigned.mesh().service(self.desired.assigned.service);
        let serves = |other: &RoutedEndpoint| other.task != self.task && other.is_serving();
        known.is_some_and(|known| known.endpoints.iter().any(serves))
    }

    /// Runs the pre-stop command of the task. The command may fail, and it may end the task itself.
    pub(super) async fn run_pre_stop(&mut self) {
        self.pre_stop_done = true;
        self.observed = None;
        let (Some(runtime), Ok(setup)) = (&self.runtime, &self.setup) else { return };
        let limit = grace(setup);
        let command = &setup.spec.container.extra.pre_stop;
        let ran = tokio::time::timeout(limit, runtime.exec(self.task, command, limit)).await;
        match ran {
            Ok(Ok(result)) => {
                debug!(task.id = %self.task, code = result.code, "pre-stop command finished")
            }
            Ok(Err(error)) => info!(task.id = %self.task, %error, "pre-stop command failed"),
            Err(_) => info!(task.id = %self.task, "pre-stop command timed out"),
        }
    }
}
