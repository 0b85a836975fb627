//! Describes a failed deployment for clients: its cause, and which revision each of its services runs. Pure.

use std::collections::BTreeMap;

use control::rollouts::is_at_rest;
use control::services::{has_program, last_working_revision, sees_newer_files};
use model::engine_api::stack::StackFailure;
use model::object::{Service, StackRevision, Task, TaskState};
use store::Tables;

/// Returns `None` if the revision has not failed. The tasks only show the effects of the newest revision.
pub fn describe(tables: &Tables, revision: &StackRevision, is_newest: bool) -> Option<StackFailure> {
    let failure = revision.result.failure()?;
    let services = revision.awaited.iter().filter(|_| is_newest).filter_map(|id| tables.services.get(*id));
    let remaining = services.filter(|service| {
        has_program(tables, revision, service.spec()) && (service.is_halted || !is_at_rest(service))
    });
    Some(StackFailure {
        service_id: failure.service.to_string(),
        reason: failure.reason.clone(),
        task_id: failure.task.map(|task| task.to_string()).unwrap_or_default(),
        rollback_obstacle: failure.rollback_obstacle.clone().unwrap_or_default(),
        working_revision: last_working_revision(tables, revision).map(|working| working.number),
        versions: remaining
            .map(|service| format!("{}: {}", service.name(), versions(tables, revision, service)))
            .collect(),
    })
}

fn versions(tables: &Tables, failed: &StackRevision, service: &Service) -> String {
    if service.job.is_some() {
        let state = match service.is_halted
            || failed.result.failure().is_some_and(|failure| failure.service == service.id)
        {
            true if service.schedule.is_some() => "has no further scheduled runs",
            true => "does not start again",
            false => "has run",
        };
        return format!("the job of revision {} {state}", failed.number);
    }
    // The planner stops an unproven task, and a task that waits for another service never starts.
    let stays = |task: &Task| task.should_run() && !task.is_unproven && task.status.state != TaskState::New;
    let mut counts: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    let mut names = BTreeMap::new();
    for task in tables.tasks_of_service(service.id).filter(|task| stays(task)) {
        let name = names.entry(task.spec).or_insert_with(|| version_name(tables, failed, service, task.spec));
        let (running, wanted) = counts.entry(name.clone()).or_default();
        *running += usize::from(task.status.state == TaskState::Running);
        *wanted += 1;
    }
    let texts = Vec::from_iter(
        counts.iter().map(|(name, (running, wanted))| format!("{name} ({running}/{wanted} running)")),
    );
    if texts.is_empty() { "no tasks".into() } else { texts.join(", ") }
}

fn version_name(tables: &Tables, failed: &StackRevision, service: &Service, number: u64) -> String {
    let Some(spec) = service.spec_at(number) else { return format!("spec {number}") };
    let found = tables
        .revisions_of_stack(&failed.stack)
        .into_iter()
        .rfind(|revision| has_program(tables, revision, spec));
    let name = found.map_or(format!("spec {number}"), |revision| format!("revision {}", revision.number));
    if sees_newer_files(tables, service, spec) {
        format!("{name} with the shared files of revision {}", failed.number)
    } else {
        name
    }
}
