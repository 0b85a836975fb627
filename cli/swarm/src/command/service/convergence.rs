//! Waits until a service converges: requests its state repeatedly, displays the progress, and returns the result.
//!
//! Not here: the display (`crate::progress`), and the result (`convergence_check`). The server decides whether the service
//! works.

use std::time::Duration;

use model::engine_api::problem::ServiceState;
use model::engine_api::service::{Explanation, Service};
use model::limits::CONVERGE_POLL_MIN;
use model::object::service::UpdateState;

use super::convergence_check::{ConvergenceCheck, ServiceObservation};
use super::explain;
use super::flags::wait::WaitFlags;
use crate::client::{ApiClient, ClientError, escape};
use crate::exit::CommandFailure;
use crate::output::{note, problem};
use crate::polling::{StatePolling, unless_interrupted};
use crate::progress::service::{lines, result_lines};
use crate::progress::show::{ProgressDisplay, ProgressLine};
use crate::progress::{ROWS_MAX, WaitPurpose};

/// Waits until the service with this ID converges. Returns immediately if the user has specified `--detach`.
///
/// The progress is printed to standard error, so that scripts can read the result from standard output.
pub async fn wait(
    client: &ApiClient,
    flags: &WaitFlags,
    id: &str,
    purpose: WaitPurpose,
) -> anyhow::Result<()> {
    if !flags.waits() {
        return Ok(());
    }
    let mut waiting = ConvergenceWait::new(client, flags, id, purpose);
    unless_interrupted(waiting.run(), &format!("swarm service ps {id}")).await?
}

/// State of the wait for one service.
struct ConvergenceWait<'a> {
    client: &'a ApiClient,
    flags: &'a WaitFlags,
    id: &'a str,
    check: ConvergenceCheck,
    polling: StatePolling,
    display: ProgressDisplay<std::io::Stderr>,
    /// `true` if all tasks are running, and the wait only verifies that they are stable.
    verifying: bool,
    /// `true` if the message about a rollback has been printed, so that it is not repeated.
    rollback_reported: bool,
}

impl<'a> ConvergenceWait<'a> {
    fn new(client: &'a ApiClient, flags: &'a WaitFlags, id: &'a str, purpose: WaitPurpose) -> Self {
        Self {
            client,
            flags,
            id,
            check: ConvergenceCheck::new(purpose),
            polling: StatePolling::new(flags.timeout()),
            display: ProgressDisplay::on_stderr(),
            verifying: false,
            rollback_reported: false,
        }
    }

    async fn run(&mut self) -> anyhow::Result<()> {
        loop {
            let mut pause_max = Duration::MAX;
            match observe(self.client, self.id).await {
                Ok(observed) => {
                    self.polling.note_response();
                    self.show(&observed.seen);
                    // If the user has set a timeout, the wait continues until then, even if the service makes no
                    // progress.
                    if let Some(result) = self.check.result(&observed, self.flags.timeout.is_some()) {
                        match &result {
                            Ok(()) => {
                                observed.print_warnings();
                                report_pause(&observed.seen);
                            }
                            Err(failure) => failure.print_log(self.client, &observed.service).await,
                        }
                        return Ok(result.map_err(CommandFailure::from)?);
                    }
                    if observed.seen.verdict.stable_in_ms > 0 {
                        let left = Duration::from_millis(observed.seen.verdict.stable_in_ms);
                        pause_max = left.max(CONVERGE_POLL_MIN);
                    }
                }
                Err(error) if self.polling.tolerates(&error) => {
                    self.show_lines(vec![ProgressLine::new("waiting", "no manager responds")]);
                }
                Err(error) => return Err(error.into()),
            }
            self.polling.pause(pause_max, &format!("service {}", self.id)).await?;
        }
    }

    fn show(&mut self, seen: &Explanation) {
        let rollback =
            seen.update_status.as_ref().filter(|status| status.state == Some(UpdateState::RollbackStarted));
        if let Some(status) = rollback
            && !self.rollback_reported
        {
            self.rollback_reported = true;
            self.show_lines(vec![ProgressLine::new("rollback", status.message.clone())]);
            self.display.close("rollback");
        }
        self.show_lines(lines(seen));
        let is_stabilizing = seen.verdict.stable_in_ms > 0;
        let status = &seen.service_status;
        let is_incomplete =
            status.running_tasks < status.desired_tasks && !is_stabilizing && !seen.has_converged();
        if std::mem::replace(&mut self.verifying, is_stabilizing) && is_incomplete {
            self.show_lines(vec![ProgressLine::new("verify", "Detected task failure")]);
        }
        self.show_lines(result_lines(seen));
    }

    fn show_lines(&mut self, lines: Vec<ProgressLine>) {
        if !self.flags.quiet {
            self.display.show(lines);
        }
    }
}

/// Requests the verdict about the service with this name or ID, and the states of its tasks.
pub async fn observe(client: &ApiClient, id: &str) -> Result<ServiceObservation, ClientError> {
    let service: Service = client.get(&format!("/services/{}", escape(id))).await?;
    let seen = explain::request(client, &service.id, Some(ROWS_MAX)).await?;
    Ok(ServiceObservation { service, seen })
}

/// Prints how to continue the update of the service if it is paused, or if its rollout waits.
fn report_pause(seen: &Explanation) {
    if let Some(rollout) = seen.rollout.as_ref().filter(|rollout| rollout.is_at_rest) {
        let name = &seen.name;
        note(&if rollout.is_worse {
            format!("The new tasks are worse than the old ones. Return with `swarm rollout abort {name}`.")
        } else {
            format!(
                "Continue with `swarm rollout promote {name}`, or return with `swarm rollout abort {name}`."
            )
        });
    }
    if let Some(cause) = seen.verdict.causes.first().filter(|_| seen.verdict.state == ServiceState::Paused) {
        note(&format!("service {}: {}\n{}", seen.name, cause.summary, problem::details(cause).trim_end()));
    }
}
