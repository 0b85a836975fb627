//! Waits for the result of a deployment, which the cluster decides. Displays one line for each service.
//!
//! Not here: the report about a failure (`failure`).

use std::io::Stderr;
use std::time::Duration;

use model::engine_api::stack::{RevisionState, StackResult, StackRevision};
use model::object::service::UpdateState;

use super::{failure, revisions};
use crate::client::{ApiClient, ClientError};
use crate::command::service::convergence_check::{ConvergenceCheck, ConvergenceFailure, ServiceObservation};
use crate::command::service::flags::wait::WaitFlags;
use crate::command::service::observe;
use crate::exit::{CommandFailure, ExitReason, join_errors};
use crate::polling::{StatePolling, unless_interrupted};
use crate::progress::WaitPurpose;
use crate::progress::service::{one_line, wait_reason};
use crate::progress::show::{ProgressDisplay, ProgressLine};

/// Maximum number of services whose lines change in place on a terminal. The lines of more services might not fit, so
/// changes are then printed on new lines, as in a file.
const LINES_IN_PLACE_MAX: usize = 20;

/// Waits until the deployment has a result, and until the unchanged services have converged. Returns immediately if the
/// user has specified `--detach`. `advice` replaces the next step after a failure.
pub async fn wait(
    client: &ApiClient,
    flags: &WaitFlags,
    stack: &str,
    result: &StackResult,
    advice: Option<&str>,
) -> anyhow::Result<()> {
    if !flags.waits() || result.revision == 0 {
        return Ok(());
    }
    let mut waiting = StackWait::new(client, flags, stack, result);
    let revision = unless_interrupted(waiting.run(), &format!("swarm stack history {stack}")).await??;
    let mut errors = Vec::new();
    for (observed, failure) in waiting.failures {
        failure.print_log(client, &observed.service).await;
        errors.push(CommandFailure::from(failure));
    }
    if let Some(failure) = &revision.failure {
        errors.push(failure::report(client, stack, &revision, failure, errors.is_empty(), advice).await);
    } else if let Some(last) = errors.last_mut() {
        last.text +=
            &format!("\nRevision {} is deployed, and has not changed this service.", revision.number);
    }
    join_errors(errors.into_iter().map(anyhow::Error::from).collect())
}

/// A service whose line can still change.
struct AwaitedService {
    id: String,
    name: String,
    /// `false` for an unchanged service that does not affect the result of the deployment.
    is_deployed: bool,
    check: ConvergenceCheck,
    /// The last displayed reason why the service has not converged.
    reported_reason: String,
    /// The last observed state, which is displayed after a timeout.
    state: String,
}

struct StackWait<'a> {
    client: &'a ApiClient,
    flags: &'a WaitFlags,
    stack: &'a str,
    revision: u64,
    services: Vec<AwaitedService>,
    /// Services that have converged before the deployment had a result. A failure can still roll them back.
    converged: Vec<AwaitedService>,
    display: ProgressDisplay<Stderr>,
    /// Failures of unchanged services, and of rollbacks.
    failures: Vec<(ServiceObservation, ConvergenceFailure)>,
}

impl<'a> StackWait<'a> {
    fn new(client: &'a ApiClient, flags: &'a WaitFlags, stack: &'a str, result: &StackResult) -> Self {
        let changed =
            result.changes.iter().filter(|change| change.kind == "service" && change.action != "remove");
        let unsettled =
            result.unsettled_services.iter().map(|service| (&service.id, &service.name, service.awaited));
        let services: Vec<_> = changed
            .map(|change| (&change.id, &change.name, true))
            .chain(unsettled)
            .map(|(id, name, is_deployed)| AwaitedService {
                id: id.clone(),
                name: name.clone(),
                is_deployed,
                // The check of a service must accept a rollback, because the result of the deployment
                // already reports it.
                check: ConvergenceCheck::new(WaitPurpose::RollBack),
                reported_reason: String::new(),
                state: String::new(),
            })
            .collect();
        let display = if services.len() <= LINES_IN_PLACE_MAX {
            ProgressDisplay::on_stderr()
        } else {
            ProgressDisplay::new(std::io::stderr(), None)
        };
        Self {
            client,
            flags,
            stack,
            revision: result.revision,
            services,
            converged: Vec::new(),
            display,
            failures: Vec::new(),
        }
    }

    /// Returns the revision with its result.
    async fn run(&mut self) -> anyhow::Result<StackRevision> {
        let mut polling = StatePolling::new(self.flags.timeout());
        loop {
            let mut has_failed = false;
            match self.look().await {
                Ok(revision) if revision.state != RevisionState::Deploying && self.services.is_empty() => {
                    return Ok(revision);
                }
                Ok(revision) => {
                    has_failed = revision.failure.is_some();
                    polling.note_response();
                }
                Err(error)
                    if error.downcast_ref::<ClientError>().is_some_and(|error| polling.tolerates(error)) =>
                {
                    self.show("waiting", "no manager responds".into());
                }
                Err(error) => return Err(error),
            }
            if let Err(timeout) = polling.pause(Duration::MAX, &format!("stack {}", self.stack)).await {
                for awaited in std::mem::take(&mut self.services) {
                    self.show(&awaited.name, awaited.state);
                }
                return Err(self.continues(
                    timeout,
                    if has_failed { "rollback of the failed deployment" } else { "deployment" },
                ));
            }
        }
    }

    /// Reads the revision, and updates the line of each service.
    async fn look(&mut self) -> anyhow::Result<StackRevision> {
        let stack = self.stack;
        let number = self.revision;
        let revision =
            revisions(self.client, stack).await?.into_iter().find(|revision| revision.number == number);
        let Some(revision) = revision.filter(|revision| revision.state != RevisionState::Unfinished) else {
            anyhow::bail!(
                "another deployment or command has changed stack {stack} before revision {number} was complete. Compare \
                 the stack with `swarm stack diff`"
            );
        };
        if revision.state != RevisionState::Deploying {
            self.services.append(&mut self.converged);
        }
        let mut observations = Vec::new();
        for awaited in &self.services {
            observations.push(observe(self.client, &awaited.id).await.map_err(|error| {
                match error.exit() {
                    ExitReason::NotFound => CommandFailure::new(
                        ExitReason::NotFound,
                        format!("service {} was removed by another client", awaited.name),
                    )
                    .into(),
                    _ => anyhow::Error::from(error),
                }
            })?);
        }
        for (awaited, observed) in std::mem::take(&mut self.services).into_iter().zip(observations) {
            self.evaluate(&revision, awaited, observed)?;
        }
        Ok(revision)
    }

    /// Displays the state of a service, and keeps it in the list if the command must still wait for it.
    fn evaluate(
        &mut self,
        revision: &StackRevision,
        mut awaited: AwaitedService,
        observed: ServiceObservation,
    ) -> anyhow::Result<()> {
        let update = observed.seen.update_status.as_ref();
        let is_rollback = update.and_then(|update| update.state).is_some_and(UpdateState::is_rollback);
        let is_paused_by_user = update.is_some_and(|update| !update.paused_by.is_empty());
        let result = awaited.check.result(&observed, self.flags.timeout.is_some());
        match (&revision.failure, result) {
            (_, Some(Err(failure)))
                if awaited.is_deployed && (is_paused_by_user || failure.exit == ExitReason::TimedOut) =>
            {
                return Err(self.continues(failure.into(), "deployment"));
            }
            (_, Some(Ok(()))) if revision.state == RevisionState::Deploying => {
                if self.display.is_terminal() {
                    self.show(&awaited.name, one_line(&observed.seen));
                }
                self.converged.push(awaited);
            }
            _ if revision.state == RevisionState::Deploying => self.keep_waiting(awaited, &observed),
            (Some(failure), _)
                if failure.service_id == awaited.id && (!is_rollback || revision.restored.is_some()) =>
            {
                self.show(&awaited.name, "failed".into());
            }
            (Some(_), _) if !is_rollback || !awaited.is_deployed => {}
            (Some(_), Some(Ok(()))) => self.show(&awaited.name, "rolled back".into()),
            (None, result) if awaited.is_deployed || matches!(result, Some(Ok(()))) => {
                self.show(&awaited.name, one_line(&observed.seen));
                observed.print_warnings();
            }
            (_, Some(Err(failure))) => {
                self.show(&awaited.name, "failed".into());
                self.failures.push((observed, failure));
            }
            _ => self.keep_waiting(awaited, &observed),
        }
        Ok(())
    }

    /// If the output is not a terminal, only displays a new reason for waiting. A line for each state would make logs long.
    fn keep_waiting(&mut self, mut awaited: AwaitedService, observed: &ServiceObservation) {
        let new_reason =
            wait_reason(&observed.seen).filter(|reason| is_other_reason(reason, &awaited.reported_reason));
        awaited.state = one_line(&observed.seen);
        if self.display.is_terminal() || new_reason.is_some() {
            self.show(&awaited.name, one_line(&observed.seen));
        }
        awaited.reported_reason = new_reason.unwrap_or(awaited.reported_reason);
        self.services.push(awaited);
    }

    /// Returns the error for a wait that ends before the operation.
    fn continues(&self, mut error: CommandFailure, operation: &str) -> anyhow::Error {
        error.text +=
            &format!("\nThe {operation} continues. `swarm stack history {}` shows its result.", self.stack);
        error.into()
    }

    fn show(&mut self, name: &str, text: String) {
        if !self.flags.quiet {
            self.display.show(vec![ProgressLine::new(name, text)]);
        }
    }
}

/// Returns `true` if two reasons differ in more than their numbers, such as the number of unsuitable nodes.
fn is_other_reason(left: &str, right: &str) -> bool {
    let words = |text: &str| -> Vec<String> {
        text.split(' ').filter(|word| word.parse::<u64>().is_err()).map(str::to_owned).collect()
    };
    words(left) != words(right)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_that_differ_only_in_numbers_are_equal() {
        assert!(!is_other_reason("insufficient resources on 3 nodes", "insufficient resources on 5 nodes"));
        assert!(is_other_reason("waiting for db1 to be healthy", "waiting for db2 to be healthy"));
        assert!(is_other_reason("", "no suitable node"));
    }
}
