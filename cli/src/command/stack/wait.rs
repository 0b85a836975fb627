//! Waits until the changed services of a stack converge. Displays one line for each service.
//!
//! Not here: when the wait for a single service ends (`service::convergence_check`).

use std::collections::BTreeSet;
use std::io::Stderr;
use std::time::Duration;

use model::engine_api::problem::ServiceState;
use model::engine_api::service::Service;
use model::engine_api::stack::StackResult;
use model::object::service::UpdateState;
use model::policy::group::main_service_name;

use crate::client::ApiClient;
use crate::command::service::convergence_check::{ConvergenceCheck, ConvergenceFailure, ServiceObservation};
use crate::command::service::flags::wait::WaitFlags;
use crate::command::service::observe;
use crate::exit::{CommandFailure, ExitReason, join_errors};
use crate::output::note;
use crate::polling::{StatePolling, unless_interrupted};
use crate::progress::WaitPurpose;
use crate::progress::service::{one_line, wait_reason, waits_for_service};
use crate::progress::show::{ProgressDisplay, ProgressLine};

/// Maximum number of services whose lines change in place on a terminal. The lines of more services might not fit, so
/// changes are then printed on new lines, as in a file.
const LINES_IN_PLACE_MAX: usize = 20;

/// Waits until the services that the deployment has changed converge, and also the unchanged services that have not
/// converged yet. Returns immediately if the user has specified `--detach`.
pub async fn wait(
    client: &ApiClient,
    flags: &WaitFlags,
    stack: &str,
    result: &StackResult,
    purpose: WaitPurpose,
) -> anyhow::Result<()> {
    wait_with_advice(client, flags, stack, result, purpose, &next_step(stack, result.revision, purpose)).await
}

/// Waits like `wait`, and prints `advice` after a service has failed.
pub async fn wait_with_advice(
    client: &ApiClient,
    flags: &WaitFlags,
    stack: &str,
    result: &StackResult,
    purpose: WaitPurpose,
    advice: &str,
) -> anyhow::Result<()> {
    let changed =
        result.changes.iter().filter(|change| change.kind == "service" && change.action != "remove");
    let unsettled = result.unsettled_services.iter().map(|service| (&service.id, &service.name, true));
    let services: Vec<AwaitedService> = changed
        .map(|change| (&change.id, &change.name, false))
        .chain(unsettled)
        .map(|(id, name, is_unchanged)| AwaitedService {
            id: id.clone(),
            name: name.clone(),
            is_unchanged,
            check: ConvergenceCheck::new(purpose),
            state: String::new(),
            reported_reason: String::new(),
        })
        .collect();
    if !flags.waits() || services.is_empty() {
        return Ok(());
    }
    let mut waiting = StackWait::new(client, flags, stack, services);
    let outcome = unless_interrupted(waiting.run(), &format!("swarm stack ps {stack}")).await?;
    match outcome {
        // Prints this error, such as a timeout, only as a note: the errors of the failed services explain more, and are
        // reported below.
        Err(error) if !waiting.failures.is_empty() => note(&error.to_string()),
        outcome => outcome?,
    }
    waiting.report_failures(advice).await
}

/// Returns the advice that is printed after a service has failed. `revision` is the number of the revision that this
/// command has created. There is no earlier revision to restore after the first one.
fn next_step(stack: &str, revision: u64, purpose: WaitPurpose) -> String {
    match purpose {
        WaitPurpose::Apply if revision > 1 => {
            format!("Restore the previous state with `swarm stack rollback {stack}`.")
        }
        WaitPurpose::Apply => {
            format!(
                "Correct the Compose file and deploy it again, or remove the stack with `swarm stack rm {stack}`."
            )
        }
        WaitPurpose::Scale | WaitPurpose::RollBack | WaitPurpose::Wait | WaitPurpose::Rebalance => {
            format!("List the other revisions with `swarm stack history {stack}`.")
        }
    }
}

/// A service that has not converged yet.
struct AwaitedService {
    id: String,
    name: String,
    /// `true` until the first observation of a service that the deployment has not changed. If such a service is
    /// already being rolled back, a completed rollback is a success.
    is_unchanged: bool,
    check: ConvergenceCheck,
    /// Last observed state as displayed text, for example `1/3 running, preparing`.
    state: String,
    /// The last displayed reason why the service has not converged. If the output is not a terminal, the state is only
    /// displayed again after this reason changes.
    reported_reason: String,
}

struct StackWait<'a> {
    client: &'a ApiClient,
    flags: &'a WaitFlags,
    stack: &'a str,
    services: Vec<AwaitedService>,
    /// Services that have converged. The managers may roll them back if another service is rolled back.
    converged: Vec<AwaitedService>,
    /// Main services of the groups in which one service waits for a user. The others cannot converge either.
    halted_groups: BTreeSet<String>,
    polling: StatePolling,
    display: ProgressDisplay<Stderr>,
    failures: Vec<(Service, ConvergenceFailure)>,
}

impl<'a> StackWait<'a> {
    fn new(
        client: &'a ApiClient,
        flags: &'a WaitFlags,
        stack: &'a str,
        services: Vec<AwaitedService>,
    ) -> Self {
        let display = match services.len() <= LINES_IN_PLACE_MAX {
            true => ProgressDisplay::on_stderr(),
            false => ProgressDisplay::new(std::io::stderr(), None),
        };
        Self {
            client,
            flags,
            stack,
            services,
            converged: Vec::new(),
            halted_groups: BTreeSet::new(),
            polling: StatePolling::new(flags.timeout()),
            display,
            failures: Vec::new(),
        }
    }

    /// Waits until all services have converged, or until a service has failed and the others make no progress.
    async fn run(&mut self) -> anyhow::Result<()> {
        loop {
            let mut is_progressing = false;
            for awaited in std::mem::take(&mut self.services) {
                match observe(self.client, &awaited.id).await {
                    Ok(observed) => {
                        self.polling.note_response();
                        is_progressing |= self.evaluate(awaited, observed);
                    }
                    Err(error) if error.exit() == ExitReason::NotFound => {
                        let text = format!("service {} was removed by another client", awaited.name);
                        return Err(CommandFailure::new(ExitReason::NotFound, text).into());
                    }
                    Err(error) if self.polling.tolerates(&error) => {
                        is_progressing = true;
                        self.services.push(awaited);
                        self.show("waiting", "no manager responds".into());
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            if self.services.is_empty() || !self.failures.is_empty() && !is_progressing {
                self.show_remaining();
                return Ok(());
            }
            if let Err(timeout) = self.polling.pause(Duration::MAX, &format!("stack {}", self.stack)).await {
                self.show_remaining();
                return Err(timeout.into());
            }
        }
    }

    /// Displays the state of a service, and keeps it in the list unless it has converged or failed. Returns `true` if
    /// the service makes progress.
    fn evaluate(&mut self, mut awaited: AwaitedService, observed: ServiceObservation) -> bool {
        let seen = &observed.seen;
        // The deployment has not changed this service, so a rollback that is already in progress returns it to the
        // requested spec. A completed rollback is therefore a success.
        let update = seen.update_status.as_ref().and_then(|update| update.state.parse().ok());
        if std::mem::take(&mut awaited.is_unchanged) && update.is_some_and(UpdateState::is_rollback) {
            awaited.check = ConvergenceCheck::new(WaitPurpose::RollBack);
        }
        let reason = wait_reason(seen);
        awaited.state = one_line(seen);
        let result = awaited.check.result(&observed, self.flags.timeout.is_some());
        // If the output is not a terminal, the state is only displayed when the reason for waiting changes or the wait
        // ends. A line for each change of the state would make logs long.
        let new_reason = reason.filter(|reason| is_other_reason(reason, &awaited.reported_reason));
        if result.is_some() || self.display.is_terminal() || new_reason.is_some() {
            let state = match &result {
                Some(Err(failure)) if failure.exit == ExitReason::RolledBack => "rolled back".into(),
                Some(Err(_)) => "failed".into(),
                Some(Ok(())) | None => awaited.state.clone(),
            };
            self.show(&awaited.name, state);
        }
        awaited.reported_reason = new_reason.unwrap_or(awaited.reported_reason);
        let labels = observed.service.spec.labels.clone().into();
        let group = main_service_name(&labels).unwrap_or_else(|| awaited.name.clone());
        if result.is_some() && !seen.has_converged() {
            self.halted_groups.insert(group.clone());
        }
        match result {
            None if self.halted_groups.contains(&group) => {
                self.show(&awaited.name, awaited.state);
                false
            }
            None => {
                let is_busy = matches!(seen.verdict.state, ServiceState::Starting | ServiceState::Updating);
                let is_progressing = is_busy && !waits_for_service(seen);
                self.services.push(awaited);
                is_progressing
            }
            Some(Ok(())) => {
                observed.print_warnings();
                self.converged.extend(self.failures.is_empty().then_some(awaited));
                false
            }
            Some(Err(failure)) => {
                let checks_again = failure.exit == ExitReason::RolledBack && !self.converged.is_empty();
                if checks_again {
                    self.services.append(&mut self.converged);
                }
                self.failures.push((observed.service, failure));
                checks_again
            }
        }
    }

    fn show(&mut self, name: &str, text: String) {
        if !self.flags.quiet {
            self.display.show(vec![ProgressLine::new(name, text)]);
        }
    }

    /// Displays the services that have not converged.
    fn show_remaining(&mut self) {
        for awaited in std::mem::take(&mut self.services) {
            self.show(&awaited.name, awaited.state);
        }
    }

    /// Prints the logs of the failed tasks, and returns all errors, followed by `next_step`.
    async fn report_failures(self, next_step: &str) -> anyhow::Result<()> {
        let is_rolled_back = self.failures.iter().all(|(_, failure)| failure.exit == ExitReason::RolledBack);
        let next_step = match is_rolled_back {
            true => "The changed services were rolled back. Correct the cause, and deploy the stack again.",
            false => next_step,
        };
        let mut errors: Vec<CommandFailure> = Vec::new();
        for (service, failure) in self.failures {
            failure.print_log(self.client, &service).await;
            errors.push(failure.into());
        }
        if let Some(last) = errors.last_mut() {
            last.text.push_str(&format!("\n{next_step}"));
        }
        join_errors(errors.into_iter().map(anyhow::Error::from).collect())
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
