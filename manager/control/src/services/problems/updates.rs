//! Updates that have not reached their end: they are paused, or the service has been rolled back.

use model::engine_api::problem::{Problem, ProblemCommand, ProblemSeverity};
use model::object::service::{UpdateState, UpdateStatus};
use model::object::stack::STACK_LABEL;
use model::object::task_error::TaskCause;
use model::object::{Service, Task};
use model::time::Timestamp;
use store::Tables;

use super::advice::{command, explain, more_memory};
use super::causes::{PAST_FAILURE_SHOWN, ServiceCause, problem, with_task};
use super::slots::ServiceSlot;
use super::words;
use crate::services::spec::revisions::last_working_revision;
use crate::services::spec::up_to_date::is_up_to_date;

/// Returns `false` if the last update was neither paused nor automatically rolled back. This check is cheaper than
/// `stopped_update`.
pub(crate) fn may_have_stopped(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|update| match update.state {
        UpdateState::Updating | UpdateState::Completed => false,
        UpdateState::Paused | UpdateState::RollbackPaused => true,
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted => was_automatic(service),
    })
}

/// Returns the problem if the last update of a service was paused or automatically rolled back. `total` is the number
/// of tasks that should run.
pub(crate) fn stopped_update(
    tables: &Tables,
    service: &Service,
    slots: &[ServiceSlot<'_>],
    total: usize,
    now: Timestamp,
) -> Option<ServiceCause> {
    let update = service.update.as_ref()?;
    let current = service.current.number;
    let uses_current = |slot: &&ServiceSlot<'_>| slot.wanted.is_some_and(|task| is_new(service, task));
    let running = slots.iter().filter(|slot| slot.runs).count();
    let updated = slots.iter().filter(uses_current).filter(|slot| slot.runs).count();
    match update.state {
        UpdateState::Paused | UpdateState::RollbackPaused => {
            let is_rollback = update.state.is_rollback();
            let name = if is_rollback { "Rollback" } else { "Update" };
            let user = update.paused_by();
            let mut failed = None;
            let by_user = user.map(|user| format!(" by {user}")).unwrap_or_default();
            let (reason, command, severity) = match user {
                // A user paused the update, and no new task has failed, so suggest to resume the update. Tasks that do
                // not run for another reason are reported as separate problems.
                Some(_) if !slots.iter().any(|slot| new_task_failed(service, update, slot)) => {
                    (by_user, resume(service), ProblemSeverity::Warning)
                }
                Some(_) | None => {
                    let is_complete = running >= total;
                    failed = last_failure(slots, |task| is_new(service, task));
                    let command = match failed.and_then(|task| task.status.error.cause()) {
                        Some(TaskCause::OutOfMemory) => more_memory(service),
                        _ if is_rollback => explain(service),
                        _ => after_failed_deployment(tables, service).unwrap_or_else(|| roll_back(service)),
                    };
                    (
                        format!("{by_user}: {}", cause(update, failed)),
                        command,
                        if is_complete { ProblemSeverity::Warning } else { ProblemSeverity::Error },
                    )
                }
            };
            let problem = Problem {
                summary: format!("{name} paused{reason}{}", why_not_rolled_back(update)),
                effect: format!(
                    "{} Running with the new specification: {updated}.",
                    words::running(running, total)
                ),
                command,
                ..with_task(tables, failed, problem(service, "update-paused", severity, update.progress_at))
            };
            Some(ServiceCause { problem, is_lasting: true, needs_action: true, is_past: false })
        }
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted
            if was_automatic(service) && now.since(update.started_at) < PAST_FAILURE_SHOWN =>
        {
            let failed = last_failure(slots, |task| task.spec > current);
            let effect = if update.state.is_in_progress() {
                "The service is returning to its previous specification."
            } else {
                "The service runs with its previous specification."
            };
            let line = format!("swarm service ps --no-trunc {}", service.name());
            let problem = problem(service, "update-rolled-back", ProblemSeverity::Warning, update.started_at);
            let problem = Problem {
                summary: format!("Update failed and was rolled back: {}", cause(update, failed)),
                effect: effect.into(),
                command: command("Inspect", line),
                ..with_task(tables, failed, problem)
            };
            Some(ServiceCause { problem, is_lasting: true, needs_action: false, is_past: true })
        }
        UpdateState::Updating
        | UpdateState::Completed
        | UpdateState::RollbackStarted
        | UpdateState::RollbackCompleted => None,
    }
}

/// Returns `true` if the task uses the current spec, or an earlier one that differs only in settings without effect on
/// tasks, such as the number of replicas.
fn is_new(service: &Service, task: &Task) -> bool {
    is_up_to_date(service, task, None)
}

/// Returns `true` if a new task of the slot has failed since the update started.
fn new_task_failed(service: &Service, update: &UpdateStatus, slot: &ServiceSlot<'_>) -> bool {
    let failure = slot.last_failure().filter(|task| task.status.applied_at >= update.started_at);
    failure.is_some_and(|task| is_new(service, task))
}

/// Returns `true` if the tasks of a slot need no problem of their own, because the problem of the update already covers
/// them. These are new tasks of an update that was paused after a failure, failed new tasks of an update that a user
/// has paused, and tasks that a rollback is about to replace.
pub(crate) fn explains(service: &Service, slot: &ServiceSlot<'_>) -> bool {
    let is_current = is_new(service, slot.wanted.unwrap_or(slot.newest));
    let Some(update) = &service.update else { return false };
    match update.state {
        UpdateState::Paused | UpdateState::RollbackPaused => {
            is_current && (update.paused_by().is_none() || new_task_failed(service, update, slot))
        }
        UpdateState::RollbackStarted => !is_current,
        UpdateState::Updating | UpdateState::Completed | UpdateState::RollbackCompleted => false,
    }
}

/// Returns `true` if the service has worked with the specification to which `service rollback` returns.
pub(crate) fn previous_worked(service: &Service) -> bool {
    let previous = service.previous.and_then(|number| service.version_at(number));
    previous.is_some_and(|version| version.worked)
}

pub(crate) fn roll_back(service: &Service) -> ProblemCommand {
    let number = service.rollback_number().map(|number| format!("--to {number} ")).unwrap_or_default();
    command("Roll back", format!("swarm service rollback {number}{}", service.name()))
}

/// Returns the problem of a waiting service or a scheduled job that a failed deployment has halted.
pub(crate) fn halted(tables: &Tables, service: &Service, slots: &[ServiceSlot<'_>]) -> Option<ServiceCause> {
    let (severity, effect) = match slots.iter().any(|slot| slot.runs) {
        _ if !service.is_halted => return None,
        _ if service.schedule.is_some() => {
            (ProblemSeverity::Error, "The job does not run until the next deployment.")
        }
        _ if service.waiting.is_none() => return None,
        true => (ProblemSeverity::Warning, "Its old tasks run until the next deployment."),
        false => (ProblemSeverity::Error, "It does not start until the next deployment."),
    };
    let problem = Problem {
        summary: "The deployment of its stack has failed".into(),
        effect: effect.into(),
        command: after_failed_deployment(tables, service).unwrap_or_else(|| explain(service)),
        ..problem(service, "update-paused", severity, service.current.at)
    };
    Some(ServiceCause { problem, is_lasting: true, needs_action: true, is_past: false })
}

/// Returns the command for the whole stack, because the rollback of one service would leave a mixture of versions.
fn after_failed_deployment(tables: &Tables, service: &Service) -> Option<ProblemCommand> {
    let stack = service.spec().labels.get(STACK_LABEL)?;
    let newest = tables.revisions_of_stack(stack).pop()?;
    (newest.result.failure().is_some() && newest.awaited.contains(&service.id)).then(|| {
        match last_working_revision(tables, newest) {
            Some(_) => command("Roll back", format!("swarm stack rollback {stack}")),
            None => command("Inspect", format!("swarm stack history {stack}")),
        }
    })
}

fn resume(service: &Service) -> ProblemCommand {
    command("Resume", format!("swarm rollout resume {}", service.name()))
}

fn why_not_rolled_back(update: &UpdateStatus) -> String {
    let obstacle = update.rollback_obstacle.as_ref();
    obstacle.map(|obstacle| format!(". Nothing was rolled back, because {obstacle}")).unwrap_or_default()
}

/// Returns `true` if the last rollback of the service was automatic. An automatic rollback clears `previous`. A
/// rollback by a user sets it to the specification that was replaced.
fn was_automatic(service: &Service) -> bool {
    service.previous.is_none()
}

fn last_failure<'a>(slots: &[ServiceSlot<'a>], is_new: impl Fn(&Task) -> bool) -> Option<&'a Task> {
    let failures = slots.iter().filter_map(|slot| slot.last_failure()).filter(|task| is_new(task));
    failures.max_by_key(|task| task.status.applied_at)
}

/// Returns why an update has stopped: the error of the failed task, or else the cause that the update has stored.
fn cause(update: &UpdateStatus, failed: Option<&Task>) -> String {
    let stored = || update.cause.as_ref().map_or_else(|| update.message.clone(), ToString::to_string);
    failed.map_or_else(stored, words::reason)
}
