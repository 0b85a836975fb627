//! Rolls back the services of one deployment of a stack together.
//!
//! Pure. Each service is written in a proposal of its own, so the other services derive their rollback from the stored
//! state of the failed one. A service leaves the deployment as soon as it gets another spec, unless it was only scaled.
//! A deployment that has replaced an unfinished one includes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::container::MountKind;
use model::object::service::{ServiceSpecVersion, UpdateCause};
use model::object::stack::{DeployedSpec, STACK_LABEL};
use model::object::task::TaskMilestone;
use model::object::{LocalData, Service, ServiceSpec, StackRevision, Task, TaskState};
use model::policy::data::{LostDataPolicy, lost_data_policy};

use super::context::ServiceContext;
use super::pass::PlanningPass;
use super::revisions::{RestoredRevision, is_version, undone_revisions};
use super::up_to_date::has_same_program;
use super::{failure, place};
use crate::store::Tables;

/// Returns the services that prevent a rollback of a deployed service to the spec `target`. This includes the services of
/// earlier deployments that the rollback would also undo.
pub(super) fn irreversible(tables: &Tables, service: &Service, target: u64) -> Vec<String> {
    let undone = revisions_of(tables, service);
    let Some(first) = undone.first() else { return Vec::new() };
    let is_undone = |revision: &&Arc<StackRevision>| {
        revision.number >= first.number
            || revision
                .deployed
                .iter()
                .any(|deployed| deployed.service == service.id && deployed.number > target)
    };
    let undone = tables.revisions_of_stack(&first.stack).into_iter().filter(is_undone);
    let members = undone
        .flat_map(|revision| members(tables, revision))
        .filter(|member| is_irreversible(tables, member));
    // A service can be a member of several revisions.
    let names: BTreeSet<_> = members.map(|member| member.name().to_owned()).collect();
    names.into_iter().collect()
}

/// Makes the planner check the other services of the deployment, because `service` is being rolled back.
pub(super) fn recheck_members(pass: &mut PlanningPass, service: &Service) {
    let members: Vec<_> = members_with(pass.tables(), service).iter().map(|member| member.id).collect();
    pass.whole_services.extend(members);
}

/// Returns the services that are rolled back together with `service`.
pub(super) fn members_with<'a>(tables: &'a Tables, service: &Service) -> Vec<&'a Arc<Service>> {
    revisions_of(tables, service).into_iter().flat_map(|revision| members(tables, revision)).collect()
}

/// Returns the revision that an automatic rollback of `service` restores. If no deployment has started the update, this is
/// the newest revision.
pub(super) fn restored_revision<'a>(tables: &'a Tables, service: &Service) -> Option<RestoredRevision<'a>> {
    let mut revisions = tables.revisions_of_stack(service.spec().labels.get(STACK_LABEL)?).into_iter();
    let Some(first) = revisions_of(tables, service).into_iter().next() else {
        return Some(RestoredRevision { revision: revisions.next_back()?, replaced_at: None });
    };
    let deployed_at = first.deployed.iter().map(|deployed| deployed.at).min();
    Some(RestoredRevision {
        revision: revisions.rfind(|revision| revision.number < first.number)?,
        replaced_at: Some(deployed_at.unwrap_or(first.meta.created_at)),
    })
}

/// Rolls a service back if another service of its deployment has failed and was rolled back.
pub(super) fn follow_rollback(pass: &mut PlanningPass, context: &mut ServiceContext) {
    let (tables, service) = (pass.tables(), &context.service);
    if service.previous.is_none() {
        return; // the deployment has created the service
    }
    let undone = revisions_of(tables, service);
    let Some(newest) = undone.last() else { return };
    // A rollback from before the newest deployment has no effect on it.
    let is_recent = |failed: &&Arc<Service>| failed.current.at >= newest.meta.created_at;
    let failed_in = |revision: &&Arc<StackRevision>| {
        let mut failed = revision.deployed.iter().filter_map(|deployed| failed_service(tables, deployed));
        failed.find(|failed| revision.id == newest.id || is_recent(failed))
    };
    let Some(failed) = undone.iter().find_map(failed_in) else { return };
    let cause = UpdateCause::OtherService(failed.name().into());
    if !is_irreversible(tables, service)
        && let Some(number) = failure::rollback_target(tables, service)
    {
        let text = failure::roll_back(pass, context, number, cause);
        pass.because(context.service.id, None, text);
    }
}

/// Records whether a task that is about to be deleted may have changed data, because a later rollback depends on this.
pub(super) fn record_deleted_task(pass: &mut PlanningPass, context: &mut ServiceContext, task: &Task) {
    let service = &context.service;
    if task.spec > service.last_spec_of_deleted_writers
        && !service.removed
        && service.spec().labels.contains_key(STACK_LABEL)
        && may_have_written(pass.tables(), service, task)
    {
        context.edit(pass, |service| service.last_spec_of_deleted_writers = task.spec);
    }
}

/// Returns the number of the first spec that a rollback of the deployment undoes, if the deployment has set the current spec.
pub(super) fn first_undone_spec(tables: &Tables, service: &Service) -> Option<u64> {
    let mut deployed = revisions_of(tables, service).into_iter().flat_map(|revision| &revision.deployed);
    deployed.find(|deployed| deployed.service == service.id).map(|deployed| deployed.number)
}

/// Returns the revisions that a rollback undoes together, if one of them has set the current spec of the service.
fn revisions_of<'a>(tables: &'a Tables, service: &Service) -> Vec<&'a Arc<StackRevision>> {
    let stack = service.spec().labels.get(STACK_LABEL);
    let undone = stack.map(|stack| undone_revisions(tables, stack)).unwrap_or_default();
    let mut deployed = undone.iter().flat_map(|revision| &revision.deployed);
    let has_set_spec =
        deployed.any(|deployed| deployed.service == service.id && is_member(service, deployed));
    if has_set_spec { undone } else { Vec::new() }
}

/// Returns the services that still have their spec from this deployment.
fn members<'a>(tables: &'a Tables, revision: &'a StackRevision) -> impl Iterator<Item = &'a Arc<Service>> {
    revision.deployed.iter().filter_map(|deployed| {
        let member = tables.services.get(deployed.service);
        member.filter(|member| !member.removed && is_member(member, deployed))
    })
}

fn is_member(service: &Service, deployed: &DeployedSpec) -> bool {
    let was_rolled_back = || {
        service.earlier.values().any(|version| version.number < deployed.number && version.at > deployed.at)
    };
    is_version(&service.current, deployed)
        || is_scaled(service, &service.current, deployed) && !was_rolled_back()
}

/// Returns `true` if `version` follows the deployed spec, and only has another number of replicas.
fn is_scaled(service: &Service, version: &ServiceSpecVersion, deployed: &DeployedSpec) -> bool {
    let original = service.version_at(deployed.number).filter(|original| is_version(original, deployed));
    original.filter(|_| version.number > deployed.number).is_some_and(|original| {
        *version.spec == ServiceSpec { mode: version.spec.mode, ..ServiceSpec::clone(&original.spec) }
    })
}

/// Returns the service if the update to this spec has failed, was rolled back automatically, and was the last update.
fn failed_service<'a>(tables: &'a Tables, deployed: &DeployedSpec) -> Option<&'a Arc<Service>> {
    let service = tables.services.get(deployed.service)?;
    let update = service.update.as_ref().filter(|update| update.state.is_rollback())?;
    let has_failed = matches!(
        update.cause,
        Some(UpdateCause::FailedTask { .. } | UpdateCause::NoProgress { .. } | UpdateCause::Rollout(_))
    );
    let is_last = service.current.number < deployed.number
        && service
            .earlier
            .values()
            .next_back()
            .is_some_and(|newest| is_version(newest, deployed) || is_scaled(service, newest, deployed));
    (has_failed && is_last && service.previous.is_none()).then_some(service)
}

/// Returns `true` if the current spec may have migrated data, which the old program could then destroy.
fn is_irreversible(tables: &Tables, service: &Service) -> bool {
    if let Some(status) = &service.schedule {
        let mut started = status.runs.iter().filter(|run| run.state.has_started());
        return started.any(|run| run.ended_at.is_none_or(|end| end >= service.current.at));
    }
    if service.job.is_some() {
        return true; // a job starts without a further decision
    }
    let Some(target) =
        failure::rollback_target(tables, service).and_then(|number| service.version_at(number))
    else {
        return false;
    };
    let writers = tables.tasks_of_service(service.id).filter(|task| may_have_written(tables, service, task));
    writers.map(|task| task.spec).chain([service.last_spec_of_deleted_writers]).any(|number| {
        let is_newer = number > target.number || number == service.current.number;
        is_newer && service.spec_at(number).is_none_or(|spec| !has_same_program(&target.spec, spec))
    })
}

fn may_have_written(tables: &Tables, service: &Service, task: &Task) -> bool {
    may_have_started(task)
        && service
            .spec_at(task.spec)
            .is_some_and(|spec| has_data(spec) || place::has_anonymous_volumes(tables, service))
}

/// Returns `true` if tasks write to a volume or folder that is not a cache.
fn has_data(spec: &ServiceSpec) -> bool {
    spec.task.container.mounts.iter().filter(|mount| !mount.read_only).any(|mount| match LocalData::of_mount(
        mount,
    ) {
        Some(data) => lost_data_policy(spec, &data) == LostDataPolicy::Wait,
        None => mount.kind == MountKind::Volume && !mount.source.is_empty(),
    })
}

/// A node reports the start of a task with a delay, so each task counts that its node is allowed to start.
fn may_have_started(task: &Task) -> bool {
    let has_started =
        task.reached_at(TaskMilestone::Started).is_some() || task.status.state == TaskState::Failed;
    has_started || (task.desired == TaskState::Running && task.is_on_node())
}
