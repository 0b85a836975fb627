//! Delays the start of a task while another task may write to the same data.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::limits::LOOK_TIME_MAX;
use model::object::TaskState;
use model::object::lease::leased_data;
use model::object::task::ForeignWriter;
use model::object::task_error::{TaskCause, TaskError};
use model::policy::data::WRITERS_LABEL;
use model::wire::lease::LEASE_TIME;
use tracing::{info, warn};

use super::{TaskRunner, with_timeout};
use crate::lease::{Leases, RENEWAL_PAUSE};
use crate::runtime::{RunError, TaskRuntime, TaskSetup};
use crate::task::next_step::StatusChange;
use crate::task::order::intent_changed;
use crate::task::writers::OtherWriter;

impl TaskRunner {
    /// Waits until another task has stopped that must not write to the same local data at the same time. Two databases on
    /// the same files would destroy them. Returns `false` without waiting if there is no such task.
    pub(super) async fn waited_for_writer(&mut self) -> bool {
        let Some(OtherWriter { status: mut other, reason }) = self.shared.claim_data(self.task) else {
            // Keep the `WaitingForData` error of a task that needs a lease, because waiting for the
            // lease reports the same cause.
            if !self.needs_lease() {
                self.clear_error(TaskCause::WaitingForData);
            }
            return false;
        };
        info!(task.id = %self.task, "waiting until another task has stopped writing to the same data");
        self.set_error(TaskError::new(TaskCause::WaitingForData, reason));
        let intent = self.desired.intent();
        tokio::select! {
            _ = other.wait_for(|status| status.state.is_final()) => {}
            () = intent_changed(&mut self.desired_updates, intent) => {}
        }
        true
    }

    /// Returns an error while a container that this node does not manage seems to be a server on the data of the task.
    pub(super) async fn check_foreign_writers(
        &mut self,
        runtime: &dyn TaskRuntime,
        setup: &TaskSetup,
    ) -> Result<(), RunError> {
        let found = with_timeout(LOOK_TIME_MAX, "look", runtime.find_foreign_writer(setup)).await?;
        self.status.foreign_writer = found.clone().map(Box::new);
        let Some(writer @ ForeignWriter { container, data, is_server }) = &found else { return Ok(()) };
        if !is_server {
            warn!(task.id = %self.task, container, %data, "another container can write to the data of a task");
            return Ok(());
        }
        let text = format!(
            "the container {container} on {} already writes to the {data}. Stop it there with `{}`. To take over a Compose \
             project, remove this stack and use `swarm stack import`. If the container only reads, mount the data there \
             with `:ro`. If both can safely write to the same files, add the label {WRITERS_LABEL}=many",
            setup.node_hostname,
            writer.stop_command()
        );
        Err(RunError::Temporary(TaskError::new(TaskCause::ForeignWriter, text)))
    }

    /// Returns when another writer has started or ended next to the running task.
    pub(super) fn watch_foreign_writers<'a>(
        &self,
        runtime: &'a dyn TaskRuntime,
    ) -> BoxFuture<'a, Option<ForeignWriter>> {
        let Some(setup) = self.setup.clone().ok().filter(|setup| !setup.data.is_empty()) else {
            return Box::pin(std::future::pending());
        };
        let known = self.status.foreign_writer.as_deref().cloned();
        Box::pin(async move {
            let mut seen = None;
            loop {
                runtime.wait_for_other_containers(&mut seen).await;
                match runtime.find_foreign_writer(&setup).await {
                    Ok(found) if found != known => return found,
                    Ok(_) => {}
                    Err(_) => seen = None,
                }
            }
        })
    }

    /// Requests the lease of the task's data. If the task does not get it, reports the reason, waits before the next
    /// attempt and returns `true`.
    pub(super) async fn waited_for_lease(&mut self, runtime: &dyn TaskRuntime) -> Result<bool, RunError> {
        if !self.needs_lease() {
            return Ok(false);
        }
        let leases = self.leases().ok_or_else(|| RunError::Temporary("the node is starting".into()))?;
        let group = with_timeout(LOOK_TIME_MAX, "look", runtime.process_group(self.task)).await?;
        let Err(reason) = leases.acquire(self.task, &group).await else {
            self.clear_error(TaskCause::WaitingForData);
            return Ok(false);
        };
        let error = TaskError::new(TaskCause::WaitingForData, format!("{reason:#}"));
        self.wait_with_error(error, RENEWAL_PAUSE).await;
        Ok(true)
    }

    /// Starts the task, unless its lease was not renewed while the task was waiting for its turn.
    pub(super) async fn start_with_lease(
        &self,
        runtime: &dyn TaskRuntime,
        setup: &TaskSetup,
    ) -> Result<(), RunError> {
        if self.leases().is_some_and(|leases| leases.expires_within(self.task, LEASE_TIME / 2)) {
            return Err(RunError::Temporary("the lease of its data was not renewed".into()));
        }
        runtime.start(setup).await
    }

    /// Returns the error of a change. Adds the reason if the task was killed because of its lease.
    pub(super) fn with_expired_lease(&self, change: &StatusChange) -> TaskError {
        let error = change.error.clone();
        if change.state == TaskState::Failed
            && self.leases().is_some_and(|leases| leases.expires_within(self.task, Duration::ZERO))
        {
            error.describe(|text| {
                format!("{text}: killed, because the node could not renew the lease of its data")
            })
        } else {
            error
        }
    }

    /// Returns the leases of the node if the task needs one.
    pub(super) fn leases(&self) -> Option<Arc<Leases>> {
        self.shared.leases.get().filter(|_| self.needs_lease()).cloned()
    }

    fn needs_lease(&self) -> bool {
        !leased_data(&self.desired.spec.task.container, &self.desired.spec.service_labels).is_empty()
    }
}
