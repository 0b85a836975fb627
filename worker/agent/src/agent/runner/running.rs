//! Watches a running task, and runs its readiness checks.

use model::object::container::{ReadyCheck, ReadyProbe};
use model::object::task_error::TaskError;
use model::object::{TaskId, TaskState};
use tokio::time::Instant;
use traffic::task_port::TaskAddresses;

use super::TaskRunner;
use super::status::{FallibleStep, truncated_error};
use crate::machine::port_owner::PortOwners;
use crate::ready::{self, ReadyCheckError};
use crate::runtime::TaskRuntime;
use crate::runtime::docker::EngineHealth;
use crate::task::next_step::{TaskStep, TaskStopReason};
use crate::task::order::intent_or_payloads_changed;

impl TaskRunner {
    /// Runs the readiness checks of a running task, until its observed state, its desired state, or its secrets and
    /// configs change.
    pub(super) async fn watch(&mut self) {
        let (Some(runtime), Some(seen)) = (self.runtime.clone(), self.observed.clone()) else { return };
        let check = self.ready_check().filter(|_| self.status.state == TaskState::Running);
        let intent = self.desired.intent();
        let payloads = self.desired.payloads.clone();
        let mut changed = runtime.wait_until_changed(self.task, &seen);
        let mut compared = self.watch_files(&*runtime);
        let mut foreign = self.watch_foreign_writers(&*runtime);
        let mut impaired = std::pin::pin!(self.wait_for_impairment());
        let mut main_restarted = std::pin::pin!(self.wait_for_restart_of_main());
        self.restarts.record_running(self.shared.clock.monotonic());
        let mut listening = std::pin::pin!(self.wait_for_listener());
        let mut checked = self.wait_for_health();
        let mut first_checked = self.wait_for_first_health();
        let mut role = self.wait_for_other_role();
        let mut routed = self.wait_for_route_check();
        let known = self.shared.with_entry(self.task, |entry| entry.addresses.clone());
        let mut addresses = known.filter(|known| !known.addresses.is_empty());
        loop {
            tokio::select! {
                biased;
                () = intent_or_payloads_changed(&mut self.desired_updates, intent, &payloads) => return,
                found = &mut changed => {
                    match found {
                        Ok(found) => self.observed = Some(found),
                        // The runtime may be unavailable. Counts as a failed `Look` step, so that the next query
                        // follows after a pause.
                        Err(error) => self.failed(&TaskStep::Look, Some(FallibleStep::Look), error).await,
                    }
                    return;
                }
                current = &mut checked => {
                    if let Some(health) = &mut self.health {
                        health.current = current;
                    }
                    return;
                }
                () = &mut first_checked => {
                    self.has_passed_first_check = true;
                    return;
                }
                is_primary = &mut role => return self.set_role(is_primary),
                changes = &mut compared => {
                    self.status.changed_files = Some(changes);
                    return self.publish();
                }
                writer = &mut foreign => {
                    self.status.foreign_writer = writer.map(Box::new);
                    return self.publish();
                }
                () = &mut impaired => return,
                () = &mut main_restarted => {
                    self.stopping = Some(TaskStopReason::Unhealthy { reason: "its main task was restarted".into() });
                    return;
                }
                found = &mut routed => {
                    self.status.route = Some(found);
                    return self.publish();
                }
                open = &mut listening => {
                    self.status.open_ports = open.count;
                    self.status.listens = open.is_complete;
                    return self.publish();
                }
                verdict = next_readiness(&*runtime, self.shared.port_owners(), self.task, &mut addresses, check.as_ref(), self.next_check) => {
                    self.was_ready |= verdict.is_ok();
                    if !matches!(verdict, Err(ReadyCheckError::NoResponse(_))) {
                        self.has_passed_check = verdict.is_ok();
                    }
                    let pause = |check| ready::pause(check, self.was_ready, self.running_since.elapsed());
                    self.next_check = Instant::now() + check.as_ref().map(pause).unwrap_or_default();
                    self.set_ready(verdict);
                }
            }
        }
    }

    pub(super) fn ready_check(&self) -> Option<ReadyCheck> {
        self.desired.spec.task.ready_check(&self.desired.spec.service_labels)
    }

    fn set_ready(&mut self, verdict: Result<(), ReadyCheckError>) {
        let verdict = match verdict {
            Err(_) if self.has_passed_check && self.is_check_blocked() => Ok(()),
            Err(_) if self.status.primary_since.is_some() => Ok(()),
            verdict => verdict,
        };
        let ready = verdict.is_ok();
        let error = verdict.err().map(|error| TaskError::not_ready(&error.to_string())).unwrap_or_default();
        let error = truncated_error(error);
        if ready != self.status.ready || error != self.status.error {
            self.status.ready = ready;
            self.status.error = error;
            self.publish();
        }
    }

    /// Returns `true` if the readiness check is a command that a hung engine cannot run. Its failure then has no meaning.
    fn is_check_blocked(&self) -> bool {
        self.is_container()
            && self.ready_check().is_some_and(|check| matches!(check.probe, ReadyProbe::Command(_)))
            && *self.shared.engine_health.borrow() == EngineHealth::Hung
    }
}

/// Runs the task's readiness check, not earlier than `not_before`. Never returns if the task has no such check.
async fn next_readiness(
    runtime: &dyn TaskRuntime,
    owners: &PortOwners,
    task: TaskId,
    addresses: &mut Option<TaskAddresses>,
    check: Option<&ReadyCheck>,
    not_before: Instant,
) -> Result<(), ReadyCheckError> {
    let Some(check) = check else { return std::future::pending().await };
    tokio::time::sleep_until(not_before).await;
    // The addresses are kept, so that a task stays ready while its engine does not respond.
    if addresses.is_none() {
        *addresses = runtime.addresses(task).await.ok();
    }
    ready::check(runtime, owners, task, addresses.as_ref(), check).await
}
