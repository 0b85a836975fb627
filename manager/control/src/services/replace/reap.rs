//! Deletes what is no longer needed: finished tasks beyond the history limit, removed tasks and services, and specs
//! that no task uses.
//!
//! Pure. The newest task of each slot is always kept, because it shows the state of the slot.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{ClusterSpec, Service, Task, TaskSlot, TaskState};

use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;
use crate::services::rollback::deployment;

/// Maximum number of specs that are stored for one service: the current spec and earlier ones. If there are more, the
/// oldest specs that only finished tasks use are deleted.
const SPEC_VERSIONS_MAX: usize = 64;
/// Number of newest spec versions of a service that are kept even if no task uses them.
const SPEC_VERSIONS_KEPT: usize = 5;

/// Deletes the tasks of one slot that are no longer needed. A removed service is deleted together with its last task.
pub(crate) fn slot(pass: &mut PlanningPass, context: &mut ServiceContext, slot: TaskSlot) {
    let tasks = pass.tasks_of_slot(context.service.id, slot);
    let (forgotten, rest): (Vec<_>, Vec<_>) = tasks.into_iter().partition(is_forgotten);
    for task in &forgotten {
        delete_task(pass, context, task);
    }
    // The newest task is always kept, so only a slot with several tasks can exceed the history limit.
    if rest.len() > 1
        && let Some(kept) = kept_per_slot(pass, &context.service)
    {
        let ended = rest.iter().skip(1).filter(|task| !task.should_run() && task.status.state.is_final());
        ended.skip(kept).for_each(|task| delete_task(pass, context, task));
    }
    if context.service.removed && !forgotten.is_empty() {
        service(pass, context);
    }
}

/// Deletes a removed service if it has no tasks left. Until then, its spec is needed to stop them.
pub(crate) fn service(pass: &mut PlanningPass, context: &ServiceContext) {
    if context.service.removed && pass.tables().tasks_of_service(context.service.id).next().is_none() {
        pass.draft.remove_service(context.service.id);
    }
}

fn delete_task(pass: &mut PlanningPass, context: &mut ServiceContext, task: &Task) {
    deployment::record_deleted_task(pass, context, task);
    pass.draft.remove_task(task.id);
}

fn is_forgotten(task: &Arc<Task>) -> bool {
    task.desired == TaskState::Remove
        && (task.status.state.is_final() || task.status.state < TaskState::Assigned)
}

/// Returns how many finished tasks to keep per slot in addition to the newest task, or `None` to keep all of them.
fn kept_per_slot(pass: &PlanningPass, service: &Service) -> Option<usize> {
    let attempts = service.spec().task.restart.as_ref().map_or(0, |policy| policy.attempts_max());
    let limit = match pass.tables().cluster() {
        Some(cluster) => cluster.spec.task_history_limit,
        None => ClusterSpec::default().task_history_limit,
    };
    match attempts {
        0 => usize::try_from(limit).ok(),
        attempts => Some(usize::try_from(attempts).unwrap_or(usize::MAX).saturating_add(1)),
    }
}

/// Deletes earlier specs that no task uses, except for the newest ones and those to which a rollback can return.
pub(crate) fn specs(pass: &mut PlanningPass, context: &mut ServiceContext) {
    let service = &context.service;
    if service.earlier.len() <= SPEC_VERSIONS_KEPT {
        return;
    }
    let mut used = BTreeSet::new();
    let mut used_by_live = BTreeSet::new();
    for task in pass.tables().tasks_of_service(service.id) {
        used.insert(task.spec);
        if !task.status.state.is_final() {
            used_by_live.insert(task.spec);
        }
    }
    let newest: BTreeSet<u64> = service.earlier.keys().rev().take(SPEC_VERSIONS_KEPT - 1).copied().collect();
    let target = service.last_working_version().map(|version| version.number);
    let keep = |number: u64, used: &BTreeSet<u64>| {
        used.contains(&number)
            || newest.contains(&number)
            || service.previous == Some(number)
            || target == Some(number)
    };
    let mut drop: Vec<u64> = service.earlier.keys().copied().filter(|number| !keep(*number, &used)).collect();
    let excess = (service.earlier.len() - drop.len() + 1).saturating_sub(SPEC_VERSIONS_MAX);
    // If too many specs remain, also delete the oldest specs that only finished tasks use. A finished task can be
    // displayed without its spec, but stopping a running task requires the spec.
    let shown = service
        .earlier
        .keys()
        .copied()
        .filter(|number| keep(*number, &used) && !keep(*number, &used_by_live));
    drop.extend(shown.take(excess));
    if !drop.is_empty() {
        context.edit(pass, |service| {
            service.earlier.retain(|number, _| !drop.contains(number));
        });
    }
}
