//! Decides when the wait for a service ends, and with which result.
//!
//! The server decides whether the service works. Not here: requests for the verdict, the display, and signals.
//! `convergence` waits for a single service, and `command::stack::wait` for all services of a stack.

use std::fmt;
use std::time::Duration;

use model::engine_api::problem::{Problem, ServiceState};
use model::engine_api::service::{Explanation, Service};
use model::limits::CONVERGE_STALLED_MAX;
use model::object::service::UpdateState;
use model::time::{Clock, Monotonic};
use system::clock::SystemClock;

use crate::client::{ApiClient, escape};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::{note, problem};
use crate::progress::WaitPurpose;
use crate::progress::service::failed_update;

/// Number of lines that a command prints from the log of a failed task.
const FAILED_TASK_LOG_LINES_MAX: u32 = 10;
/// Maximum time that a command waits for the log of a failed task.
const FAILED_TASK_LOG_WAIT: Duration = Duration::from_secs(3);

/// State of a service at one point in time.
pub struct ServiceObservation {
    pub service: Service,
    pub seen: Explanation,
}

impl ServiceObservation {
    /// Prints the problems that do not keep the service from converging, such as a port that a firewall blocks.
    pub fn print_warnings(&self) {
        self.service
            .warnings
            .iter()
            .for_each(|warning| note(&format!("warning: {}", problem::printable(warning))));
    }
}

pub struct ConvergenceCheck {
    purpose: WaitPurpose,
    /// The last observation without its times, and the time since which it has not changed.
    last: Option<(String, Monotonic)>,
}

/// Why a service has not converged.
#[derive(Clone, Debug)]
pub struct ConvergenceFailure {
    pub exit: ExitReason,
    pub reason: String,
    /// The cause according to the server, with the command that helps.
    pub cause: Option<Box<Problem>>,
}

impl ConvergenceCheck {
    pub fn new(purpose: WaitPurpose) -> Self {
        Self { purpose, last: None }
    }

    /// Returns the result of the wait, or `None` if the wait must continue. If `is_patient`, the wait also continues
    /// while tasks cannot start: the user may be about to solve the problem, for example by adding a node.
    pub fn result(
        &mut self,
        ServiceObservation { service, seen }: &ServiceObservation,
        is_patient: bool,
    ) -> Option<Result<(), ConvergenceFailure>> {
        let Explanation { name, verdict, service_status: status, .. } = seen;
        let update = seen.update_status.as_ref();
        let cause = verdict.causes.first();
        let (kind, goal) = if seen.completions > 0 { ("job", "complete") } else { ("service", "converge") };
        match verdict.state {
            _ if seen.has_converged() => Some(self.rollback(seen).map_or(Ok(()), Err)),
            // A step can take longer than any other wait, and a manual step only ends with another command.
            ServiceState::Updating if seen.rollout.as_ref().is_some_and(|rollout| rollout.can_promote) => {
                let is_at_rest = seen.rollout.as_ref().is_some_and(|rollout| rollout.is_at_rest);
                (is_at_rest && self.purpose != WaitPurpose::Wait).then_some(Ok(()))
            }
            ServiceState::Paused
                if self.purpose == WaitPurpose::Scale
                    && update.is_some_and(|update| !update.paused_by.is_empty()) =>
            {
                (status.running_tasks == status.desired_tasks).then_some(Ok(()))
            }
            ServiceState::Paused => {
                let reason = format!(
                    "service {name}: {}",
                    cause.map(|cause| &*cause.summary).unwrap_or("Update paused")
                );
                Some(Err(ConvergenceFailure::new(ExitReason::Failed, reason, cause)))
            }
            ServiceState::Starting
            | ServiceState::Updating
            | ServiceState::Failing
            | ServiceState::Degraded
                if verdict.needs_action
                    && !(is_patient && cause.is_some_and(|cause| cause.kind == "task-pending")) =>
            {
                let summary = cause.map(|cause| cause.summary.trim_end_matches('.')).unwrap_or_default();
                let reason = format!("{kind} {name} cannot {goal}: {summary}");
                Some(Err(ConvergenceFailure::new(ExitReason::Failed, reason, cause)))
            }
            _ => {
                let delay =
                    service.spec.update_config.as_ref().map_or(0, |config| config.delay.unsigned_abs());
                let stalled_max = CONVERGE_STALLED_MAX.saturating_add(Duration::from_nanos(delay));
                (self.unchanged_for(seen) >= stalled_max && !is_patient).then(|| {
                    let reason = format!("{kind} {name} made no progress for {stalled_max:?}");
                    Err(ConvergenceFailure::new(ExitReason::TimedOut, reason, cause))
                })
            }
        }
    }

    /// Returns a failure if the service works, but with its previous spec.
    fn rollback(&self, seen: &Explanation) -> Option<ConvergenceFailure> {
        let update = seen.update_status.as_ref()?;
        let cause = failed_update(seen);
        let is_failure = match self.purpose {
            WaitPurpose::Apply | WaitPurpose::Scale => update.state == Some(UpdateState::RollbackCompleted),
            WaitPurpose::Wait => cause.is_some(),
            WaitPurpose::RollBack | WaitPurpose::Rebalance => false,
        };
        let reason = cause.map_or(&*update.message, |cause| &*cause.summary);
        let reason = format!("service {}: {reason}", seen.name);
        is_failure.then(|| ConvergenceFailure::new(ExitReason::RolledBack, reason, cause))
    }

    fn unchanged_for(&mut self, seen: &Explanation) -> Duration {
        let tasks: Vec<_> = seen.tasks.iter().map(|task| (&task.id, &task.state, &task.cause)).collect();
        let looks = format!("{:?} {:?} {tasks:?}", seen.service_status, seen.update_status);
        let now = SystemClock.monotonic();
        match &self.last {
            Some((before, since)) if *before == looks => now.since(*since),
            _ => {
                self.last = Some((looks, now));
                Duration::ZERO
            }
        }
    }
}

impl ConvergenceFailure {
    fn new(exit: ExitReason, reason: String, cause: Option<&Problem>) -> Self {
        Self { exit, reason, cause: cause.cloned().map(Box::new) }
    }

    /// Prints the last log lines of the failed task, if its program has run and the log is still available.
    pub async fn print_log(&self, client: &ApiClient, service: &Service) {
        const KINDS: [&str; 6] = [
            "crash-loop",
            "task-failed",
            "health-check-failing",
            "out-of-memory",
            "update-paused",
            "update-rolled-back",
        ];
        let cause =
            self.cause.as_ref().filter(|cause| KINDS.contains(&&*cause.kind) && !cause.task_id.is_empty());
        if let Some(cause) = cause {
            print_last_lines(client, service, &cause.task_id).await;
        }
    }
}

/// Prints the last log lines of a task to standard error, if they are available.
pub async fn print_last_lines(client: &ApiClient, service: &Service, task: &str) {
    let container = service.spec.task_template.container_spec.as_ref();
    let tty = container.is_some_and(|container| container.tty == Some(true));
    let path = format!(
        "/tasks/{}/logs?details=0&stdout=1&stderr=1&tail={FAILED_TASK_LOG_LINES_MAX}&timestamps=0",
        escape(task)
    );
    let read = super::log_reader::read_all(client, &path, tty);
    let Ok(Ok(written)) = tokio::time::timeout(FAILED_TASK_LOG_WAIT, read).await else { return };
    let text = String::from_utf8_lossy(&written);
    if text.trim().is_empty() {
        return;
    }
    note(&format!("Last lines of task {task}:"));
    for line in text.lines() {
        note(&format!("    {line}"));
    }
}

impl fmt::Display for ConvergenceFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&problem::printable(&self.reason))?;
        let next = self.cause.as_deref().map(problem::details).unwrap_or_default();
        if next.is_empty() { Ok(()) } else { write!(f, "\n{}", next.trim_end()) }
    }
}

impl From<ConvergenceFailure> for CommandFailure {
    fn from(failure: ConvergenceFailure) -> Self {
        Self::new(failure.exit, failure.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::fixture::{cause, explanation, update};

    /// Returns the exit code and the message, `waits`, or `ok`.
    fn result(purpose: WaitPurpose, seen: Explanation, is_patient: bool) -> String {
        let observed = ServiceObservation { service: Service::default(), seen };
        match ConvergenceCheck::new(purpose).result(&observed, is_patient) {
            None => "waits".into(),
            Some(Ok(())) => "ok".into(),
            Some(Err(failure)) => format!("{} {failure}", failure.exit.code()),
        }
    }

    #[test]
    fn verdict_ends_the_wait() {
        let with = |state, needs_action, kind: &str| {
            let mut seen = explanation(state, 1, &["1 running"]);
            seen.verdict.needs_action = needs_action;
            seen.verdict.causes = vec![cause(kind, "1 of 1 task is broken")];
            seen
        };
        let broken = "1 service web cannot converge: 1 of 1 task is broken";
        #[rustfmt::skip]
        let cases = [ // state, needs an action, kind of the cause, user has set a timeout, expected
            (ServiceState::Works,    false, "",             false, "ok"),
            (ServiceState::Stopped,  false, "",             false, "ok"),
            (ServiceState::Finished, false, "",             false, "ok"),
            (ServiceState::Starting, false, "",             false, "waits"),
            (ServiceState::Updating, false, "crash-loop",   false, "waits"),
            (ServiceState::Updating, true,  "task-pending", false, broken),
            (ServiceState::Failing,  false, "crash-loop",   false, "waits"),
            (ServiceState::Failing,  true,  "crash-loop",   true,  broken),
            (ServiceState::Degraded, true,  "task-pending", false, broken),
            (ServiceState::Degraded, true,  "task-pending", true,  "waits"),
            (ServiceState::Paused,   true,  "",             false, "1 service web: 1 of 1 task is broken"),
            (ServiceState::Unknown,  false, "",             false, "waits"),
        ];
        for (state, needs_action, kind, is_patient, expected) in cases {
            let found = result(WaitPurpose::Apply, with(state, needs_action, kind), is_patient);
            assert_eq!(found, expected, "{state} {kind}");
        }
        let mut job = with(ServiceState::Failing, true, "crash-loop");
        job.completions = 1;
        assert_eq!(
            result(
                WaitPurpose::Apply,
                Explanation { completions: 1, ..explanation(ServiceState::Works, 1, &[]) },
                false
            ),
            "waits"
        );
        assert_eq!(
            result(WaitPurpose::Apply, job, false),
            "1 job web cannot complete: 1 of 1 task is broken"
        );
    }

    #[test]
    fn a_completed_rollback_is_a_success_if_it_was_requested() {
        let failed = "2 service web: Update failed and was rolled back: exit 1";
        #[rustfmt::skip]
        let cases = [ // purpose of the command, requested by a user, expected
            (WaitPurpose::Apply,     true,  "2 service web: the message"),
            (WaitPurpose::Apply,     false, failed),
            (WaitPurpose::Wait,      true,  "ok"),
            (WaitPurpose::Wait,      false, failed),
            (WaitPurpose::RollBack,  true,  "ok"),
            (WaitPurpose::Rebalance, true,  "ok"),
            (WaitPurpose::Rebalance, false, "ok"),
        ];
        for (purpose, is_requested, expected) in cases {
            let mut seen = explanation(ServiceState::Works, 1, &["1 running"]);
            seen.update_status = update("rollback_completed");
            if !is_requested {
                let summary = "Update failed and was rolled back: exit 1";
                seen.verdict.causes = vec![cause("update-rolled-back", summary)];
            }
            assert_eq!(result(purpose, seen, false), expected, "{purpose:?}, requested: {is_requested}");
        }
    }

    #[test]
    fn scaling_succeeds_while_a_user_has_paused_the_update() {
        let mut seen = explanation(ServiceState::Paused, 1, &["1 running"]);
        seen.update_status = update("paused");
        seen.update_status.as_mut().expect("the service is being updated").paused_by = "alice".into();
        assert_eq!(result(WaitPurpose::Scale, seen.clone(), false), "ok");
        seen.service_status.running_tasks = 0;
        assert_eq!(result(WaitPurpose::Scale, seen, false), "waits");
    }
}
